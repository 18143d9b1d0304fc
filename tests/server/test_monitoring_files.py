"""The alert rules and the Grafana dashboard in examples/monitoring work with a real Prometheus."""

import asyncio
import json
import subprocess
from contextlib import AsyncExitStack, closing
from http import HTTPStatus
from pathlib import Path

import pytest
import yaml
from prometheus_client import CollectorRegistry, generate_latest

import incumbent
from incumbent.contrib.prometheus import instrument
from incumbent.recipes import Lock, Schedule
from incumbent.server import certificate, terms, voter
from incumbent.server.board import Board
from incumbent.server.http import TEXT, StatusServer
from tests.engines.cluster.service import steady_cluster
from tests.servers.prometheus import fired_alerts, program, prometheus

pytestmark = [pytest.mark.slow, pytest.mark.long, pytest.mark.timeout(240)]

FILES = Path(__file__).parents[2] / "examples" / "monitoring"
RULES = [
    rule for group in yaml.safe_load((FILES / "alerts.yml").read_text())["groups"] for rule in group["rules"]
]
FSYNC = "incumbent_voter_fsync_duration_seconds_bucket"
STARTED = "incumbent_start_time_seconds"


def elections(job, instances, *, led, handovers):
    return {
        f'incumbent_voter_{name}_total{{job="{job}",instance="{instance}"}}': values
        for name, values in (("terms_led", led), ("handovers", handovers))
        for instance in instances
    }


def next_run(election, instance="a", role="leader"):
    return f'incumbent_job_next_run_time_seconds{{election="{election}",instance="{instance}",role="{role}"}}'


def slow_time(election, instance="a"):
    return f'incumbent_job_slow_time_seconds{{election="{election}",instance="{instance}"}}'


def leads(election, instance="a"):
    return f'incumbent_leads{{election="{election}",instance="{instance}"}}'


# For each alert: series with one sample a minute. After 20 minutes it must fire for "bad" and nothing else.
CASES = {
    "IncumbentNoLeader": {
        'incumbent_leads{election="bad",instance="a"}': "1x10 0x10",
        'incumbent_leads{election="bad",instance="b"}': "0x20",
        'incumbent_leads{election="failover",instance="a"}': "1x19 0",
        'incumbent_leads{election="led",instance="a"}': "1x20",
        'incumbent_leads{election="led",instance="b"}': "0x20",
        'incumbent_idle{election="bad",instance="a"}': "1x20",
        'incumbent_campaigns{election="bad",instance="b"}': "1x20",
        'incumbent_leads{election="cron"}': "0x20",
        'incumbent_idle{election="cron"}': "1x20",
        'incumbent_campaigns{election="cron"}': "0x20",
        'incumbent_leads{election="lock/*"}': "0x20",
        'incumbent_leads{election="(other)"}': "0x20",
    },
    "IncumbentSeveralLeaders": {
        'incumbent_leads{election="bad",instance="a"}': "1x20",
        'incumbent_leads{election="bad",instance="b"}': "1x20",
        'incumbent_leads{election="failover",instance="a"}': "1x20",
        'incumbent_leads{election="failover",instance="b"}': "0x19 1",
        'incumbent_leads{election="semaphore/*"}': "3x20",
    },
    "IncumbentLeadershipLostRepeatedly": {
        'incumbent_terms_ended_total{election="bad",reason="loop_stall"}': "0+1x20",
        'incumbent_terms_ended_total{election="deployed",reason="closed"}': "0+1x20",
        'incumbent_terms_ended_total{election="once",reason="expired"}': "0x10 1x10",
    },
    "IncumbentWorkFailsRepeatedly": {
        **{
            f'incumbent_terms_failed_total{{election="bad",instance="{name}"}}': "0x10 1x10" for name in "abc"
        },
        'incumbent_terms_failed_total{election="once"}': "0x10 1x10",
        'incumbent_terms_failed_total{election="lock/*"}': "0+9x20",
    },
    "IncumbentRestartsRepeatedly": {
        # A default candidate name changes with each start.
        **{
            f'{STARTED}{{election="bad",instance="a",candidate="{n}"}}': f"{'_ ' * 4 * n}{n}x2 stale"
            for n in range(6)
        },
        **{f'{STARTED}{{election="deployed",instance="{name}"}}': "1x10 2x10" for name in "abc"},
        **{f'incumbent_terms_total{{election="deployed",instance="{name}"}}': "0x10 1x10" for name in "abc"},
        **{f'incumbent_terms_ended_total{{election="deployed",instance="{name}"}}': "0x20" for name in "abc"},
        'incumbent_terms_total{election="busy"}': "1+9x20",
        'incumbent_terms_ended_total{election="busy"}': "0+9x20",
    },
    "IncumbentRenewalsLate": {
        'incumbent_jeopardy{election="bad"}': "0 1 " * 11,
        'incumbent_jeopardy{election="once"}': "0x19 1",
    },
    "IncumbentJobOverdue": {
        next_run("bad"): "600x20",
        next_run("punctual"): "60+60x20",
        next_run("daily"): "86400x20",
        next_run("removed"): "900x14 0x5",
        next_run("stale-worker"): "60x20",
        next_run("stale-worker", "b"): "60+60x20",
        # The new leader reports no jobs, because it runs 0.6.0 or they were removed.
        next_run("older-leader"): "600x9 0x10",
        next_run("older-leader", role="former_leader"): "0x9 600x10",
        leads("older-leader"): "1x9 0x10",
        leads("older-leader", "b"): "0x9 1x10",
        next_run("failover", role="former_leader"): "60x20",
        leads("failover"): "1x18 0x1",
        next_run("no-longer-deployed"): "600x9 stale",
        leads("no-longer-deployed"): "1x9 stale",
        slow_time("bad"): "0x20",
        next_run("running"): "600x20",
        slow_time("running"): "3600x20",
    },
    "IncumbentJobSlow": {
        slow_time("bad"): "0x4 600x15",
        slow_time("bad", "b"): "0x20",
        slow_time("idle"): "0x20",
        slow_time("running"): "3600x20",
        slow_time("frequent"): "60+60x20",
        slow_time("ended"): "600x15 0x4",
    },
    "IncumbentJobFailing": {
        'incumbent_job_failing{election="bad",instance="a"}': "0x4 1x5 stale",
        'incumbent_job_failing{election="bad",instance="successor"}': "0x11 1x9",
        'incumbent_job_failing{election="repaired"}': "1x15 0x5",
        'incumbent_job_failing{election="one-cut-run"}': "0x14 1x6",
        'incumbent_job_runs_total{election="repeated",outcome="failed"}': "0x4 1x15",
        'incumbent_job_runs_total{election="repeated",outcome="succeeded"}': "0x4 1x15",
        'incumbent_job_runs_total{election="rarely",outcome="failed"}': "0+1x20",
        'incumbent_job_runs_total{election="rarely",outcome="succeeded"}': "0+59x20",
    },
    "IncumbentKeysNotWorking": {
        'incumbent_share_listed_keys{election="bad"}': "3x20",
        'incumbent_share_keys{election="bad",state="owned"}': "3x9 2x10",
        'incumbent_share_listed_keys{election="moving"}': "3x20",
        'incumbent_share_keys{election="moving",state="owned"}': "3x18 2x1",
    },
    "IncumbentVoterWithoutLeader": {
        'incumbent_voter_has_leader{instance="bad"}': "1x10 0x10",
        'incumbent_voter_has_leader{instance="electing"}': "1x19 0",
    },
    "IncumbentVoterLost": {
        'incumbent_voter_reachable{instance="bad",voter="b"}': "1x20",
        'incumbent_voter_reachable{instance="bad",voter="c"}': "1x10 0x10",
        'incumbent_voter_reachable{instance="restarting",voter="c"}': "1x17 0x2",
        'incumbent_voter_reachable{instance="returned",voter="c"}': "0x18 1x1",
        'incumbent_voter_reachable{instance="removed",voter="c"}': "0x15 stale",
    },
    "IncumbentVoterElectionsFrequent": {
        **elections("bad", "abc", led="0x10 1x10", handovers="0x20"),
        **elections("failover", "a", led="0x10 1x10", handovers="0x20"),
        **elections("restarted", "abcde", led="4x8 5x2 0x9", handovers="1x8 2x2 0x9"),
        'incumbent_voter_term{job="restarted",instance="a"}': "50x8 55x11",
        'incumbent_voter_term{job="restarted",instance="replaced"}': "0x8 55x11",
    },
    "IncumbentVoterStoreNearlyFull": {
        f'incumbent_voter_{name}{{instance="{instance}"}}': values
        for instance, cells, members in (
            ("bad", "0x20", "75x20"),
            ("separate-limits", "60x20", "60x20"),
            ("burst", "0x20", "0x17 80x2"),
            ("pruned", "80x18 10x1", "0x20"),
        )
        for name, values in (("cell_bytes", cells), ("member_bytes", members), ("stored_bytes_max", "100x20"))
    },
    "IncumbentCertificateExpiresSoon": {
        f'{certificate.NAME}{{instance="bad"}}': f"{14 * 86400 + 600}x20",
        f'{certificate.NAME}{{instance="renewed"}}': f"86400x10 {15 * 86400}x10",
    },
    "IncumbentVoterDiskHangs": {
        'incumbent_voter_fsync_seconds_max{instance="bad"}': "0+60x20",
        'incumbent_voter_fsync_seconds_max{instance="good"}': "0x18 8 0",
    },
    "IncumbentVoterSlowDisk": {
        f'{FSYNC}{{instance="{instance}",le="{le}"}}': f"0+{count}x20"
        for instance, fast in (("bad", 50), ("good", 100))
        for le, count in (("0.05", fast), ("0.3", 100), ("+Inf", 100))
    },
}


def test_each_alert_fires_for_its_fault_only(tmp_path):
    def case(alert):
        label = "instance" if "Voter" in alert or "Certificate" in alert else "election"
        if alert == "IncumbentVoterElectionsFrequent":
            label = "job"
        firing = f'count by ({label}) (ALERTS{{alertname="{alert}",alertstate="firing"}})'
        expected = [{"labels": f'{{{label}="bad"}}', "value": 1}]
        return {
            "interval": "1m",
            "input_series": [
                {"series": name, "values": values.strip()} for name, values in CASES[alert].items()
            ],
            "promql_expr_test": [{"expr": firing, "eval_time": "20m", "exp_samples": expected}],
        }

    tests = {"rule_files": [str(FILES / "alerts.yml")], "tests": [case(rule["alert"]) for rule in RULES]}
    (tmp_path / "tests.yml").write_text(json.dumps(tests))
    for words in (["check", "rules", FILES / "alerts.yml"], ["test", "rules", tmp_path / "tests.yml"]):
        done = subprocess.run([program("promtool"), *words], capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr


def test_a_job_that_fails_every_other_run_fires_although_each_scrape_follows_a_success(tmp_path):
    counters = [
        f'incumbent_job_runs_total{{election="e",outcome="{each}"}}' for each in ("failed", "succeeded")
    ]
    scrapes = [
        dict.fromkeys(counters, 30 * minute) | {'incumbent_job_failing{election="e"}': 0}
        for minute in range(20)
    ]
    assert fired_alerts(FILES / "alerts.yml", scrapes, 60, tmp_path) == {"IncumbentJobFailing"}


def test_elections_that_nobody_wins_fire_an_alert(tmp_path):
    scrapes = [{'incumbent_voter_term{job="voters"}': max(1, 30 * (minute - 15))} for minute in range(18)]
    assert fired_alerts(FILES / "alerts.yml", scrapes, 60, tmp_path) == {"IncumbentVoterElectionsFrequent"}


@pytest.mark.parametrize("gap", [range(3, 20), range(1, 20, 2)], ids=["unresponsive", "replaced repeatedly"])
def test_a_job_is_overdue_although_its_leader_is_missing_from_scrapes(tmp_path, gap):
    follower = {leads("e", "b"): 0}
    leader = {leads("e"): 1, next_run("e"): 300}
    scrapes = [follower if minute in gap else follower | leader for minute in range(20)]
    assert "IncumbentJobOverdue" in fired_alerts(FILES / "alerts.yml", scrapes, 60, tmp_path)


@pytest.mark.parametrize(
    ("is_scraped", "expected"),
    [
        pytest.param(lambda minute: True, {"IncumbentJobSlow"}, id="always"),
        pytest.param(lambda minute: minute % 2 == 0, {"IncumbentJobSlow"}, id="every other time"),
        pytest.param(lambda minute: minute < 3, {"IncumbentJobOverdue"}, id="no longer"),
    ],
)
def test_a_run_that_hangs_fires_one_alert_whether_or_not_its_leader_is_scraped(
    tmp_path, is_scraped, expected
):
    follower = {leads("e", "b"): 0}
    leader = {leads("e"): 1, next_run("e"): 300, slow_time("e"): 360}
    scrapes = [follower | leader if is_scraped(minute) else follower for minute in range(20)]
    assert fired_alerts(FILES / "alerts.yml", scrapes, 60, tmp_path) - {"IncumbentNoLeader"} == expected


def test_a_run_that_outlasts_its_interval_but_ends_in_time_fires_nothing(tmp_path):
    running = {leads("e"): 1, next_run("e"): 60, slow_time("e"): 600}
    ended = {leads("e"): 1, next_run("e"): 3600, slow_time("e"): 0}
    scrapes = [running if now <= 600 else ended for now in range(0, 1200, 15)]
    assert fired_alerts(FILES / "alerts.yml", scrapes, 15, tmp_path) == set()


@pytest.mark.parametrize(
    ("due_at", "fires"),
    [
        pytest.param(lambda now: now - 30, False, id="always a little late"),
        pytest.param(lambda now: now + 5 if now < 300 else 0, False, id="frequent job that is removed"),
        pytest.param(lambda now: 300 if now % 90 else 0, True, id="each new leader needs a moment"),
    ],
)
def test_the_overdue_alert_allows_for_delays_and_removals_but_survives_failovers(tmp_path, due_at, fires):
    scrapes = [{leads("e"): 1, next_run("e"): due_at(now)} for now in range(0, 900, 15)]
    assert ("IncumbentJobOverdue" in fired_alerts(FILES / "alerts.yml", scrapes, 15, tmp_path)) == fires


def test_one_term_between_a_targets_first_scrapes_is_no_restart_loop(tmp_path):
    begun = 'incumbent_terms_total{election="e",instance="a"}'
    ended = 'incumbent_terms_ended_total{election="e",instance="a"}'
    scrapes = [{} for _ in range(120)]
    for second in (0, 15, 32, 45, 60, 75, 90, 105):  # the third is late
        scrapes[second] = {begun: 2 if second else 1, ended: 0}
    assert fired_alerts(FILES / "alerts.yml", scrapes, 1, tmp_path) == set()


async def test_every_query_of_the_dashboard_returns_data(tmp_path):
    panels = json.loads((FILES / "grafana.json").read_text())["panels"]
    queries = [
        target["expr"].replace("$election", ".*").replace("$__rate_interval", "5m")
        for panel in panels
        for target in panel.get("targets", ())
    ]
    assert len(queries) > 10
    registry, board = CollectorRegistry(), Board()
    async with AsyncExitStack() as stack:
        voters = await stack.enter_async_context(steady_cluster(tmp_path))
        cluster = await stack.enter_async_context(incumbent.connect(tmp_path / "engine", ttl=600))
        stack.enter_context(closing(instrument(registry)))
        await stack.enter_async_context(cluster.election("led").campaign())
        async with Lock(cluster, "order-1").hold():
            pass
        schedule = asyncio.create_task(Schedule(cluster, "often", every=0.5).run(lambda *_: asyncio.sleep(0)))
        stack.push_async_callback(asyncio.wait, [schedule])
        stack.callback(schedule.cancel)
        cluster.election("never-led", listener=board)
        pages = [
            {"/metrics": lambda _: (HTTPStatus.OK, TEXT, generate_latest(registry).decode())},
            terms.pages(board),
            voter.pages(voters.voters["a"], asyncio.get_running_loop()),
        ]
        targets = [stack.enter_context(StatusServer(each, ("127.0.0.1", 0))).address for each in pages]
        query = await asyncio.to_thread(stack.enter_context, prometheus(tmp_path, targets))

        async def result(expression):
            async with asyncio.timeout(90):
                while not (found := await asyncio.to_thread(query, expression)):
                    await asyncio.sleep(0.2)
            return found

        for expression in queries:
            await result(expression)
        assert [one["metric"] for one in await result(RULES[0]["expr"])] == [{"election": "never-led"}]
