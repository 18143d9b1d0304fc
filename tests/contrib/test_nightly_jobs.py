"""Two workers run each daily job. Every view, and the shipped alert, agree with what has happened to its run."""

import json
import re
import subprocess
import sys
import time
from contextlib import ExitStack, contextmanager
from dataclasses import asdict
from pathlib import Path

import pytest

import incumbent
from tests.contrib.differential import until
from tests.dashboard.pages import accessibility_faults, expect, notice, opened, section, show
from tests.dashboard.processes import served
from tests.incidents.alerts import RULES
from tests.net.ports import free_addresses
from tests.servers import browser as browsers
from tests.servers.every import EVERY
from tests.servers.prometheus import prometheus

pytestmark = [pytest.mark.slow, pytest.mark.linux, pytest.mark.timeout(240)]

PROGRAM = Path(__file__).parent / "programs" / "nightly_worker.py"
START_S = 40
"""For six workers and their guardians. Beside the other steps of the release check, they have needed 30 s."""
JOBS = {
    # the outcome, what the commands print, and the dashboard's label
    "succeeds": ("succeeded", r"succeeded after \d\.\d s", "Succeeded"),
    "raises": ("failed", r"failed with OSError after \d\.\d s", "Failed"),
    "hangs": ("unknown", "has no recorded end", "End unknown"),
    "killed": ("unknown", "has no recorded end", "End unknown"),
    "deployed": ("succeeded", r"succeeded after \d\.\d s", "Succeeded"),
    "cut-off": ("unknown", "has no recorded end", "End unknown"),
}
FLAGGED = {f"schedule/{name}" for name, (outcome, *_) in JOBS.items() if outcome != "succeeded"}


@contextmanager
def night(url, addresses=None):
    """Let each job's run happen. Afterwards, each has a leader again."""
    due = round(time.time()) + START_S
    with ExitStack() as stack, incumbent.Client(url, ttl=5) as client:

        def start(name, worker):
            port = addresses[f"{name} {worker}"][1] if addresses else 0
            command = [sys.executable, PROGRAM, url, name, str(due), str(port)]
            process = stack.enter_context(
                subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
            )
            stack.callback(process.kill)
            return process

        def wait_for_records():
            until(
                lambda: all(client.election(f"schedule/{name}").operations.jobs() for name in JOBS), START_S
            )

        leaders = {name: start(name, "first") for name in JOBS}
        wait_for_records()
        assert time.time() < due, "the machine is too busy"
        followers = {name: start(name, "second") for name in JOBS}
        for process in leaders.values():
            assert process.stdout.readline() == b"began 0.0\n"
        leaders["killed"].kill()
        leaders["deployed"].terminate()
        leaders["cut-off"].terminate()
        assert [leaders[name].wait(60) for name in ("deployed", "cut-off", "hangs")] == [0, 143, 75]
        for name in ("killed", "deployed", "cut-off", "hangs"):
            election = client.election(f"schedule/{name}")
            own = f"-{followers[name].pid}-"
            until(lambda: own in getattr(election.leader(), "candidate", ""), 60)  # noqa: B023
        yield client
        for process in followers.values():
            process.kill()
            assert process.stdout.read() == b""  # no run was repeated


def printed(*words):
    done = subprocess.run(
        [sys.executable, "-m", "incumbent", *words], capture_output=True, text=True, check=True
    )
    return json.loads(done.stdout) if "--json" in words else done.stdout


def check_summaries(client):
    summaries = client.elections("schedule/")
    outcomes = {one.name.removeprefix("schedule/"): one.jobs[0].outcome for one in summaries}
    assert outcomes == {name: outcome for name, (outcome, *_) in JOBS.items()}
    assert {one.name for one in summaries if one.problem} == FLAGGED


def test_the_commands_and_the_api_show_each_outcome(tmp_path):
    url = f"local://{tmp_path}"
    with night(url) as client:
        check_summaries(client)
        listed = {one["name"]: one["jobs"] for one in printed("list", url, "--json")["elections"]}
        for name in ("succeeds", "raises", "killed"):
            election = f"schedule/{name}"
            jobs = list(map(asdict, client.election(election).operations.jobs()))
            assert listed[election] == jobs
            assert re.search(JOBS[name][1], printed("list", url, "--prefix", election))
            for command in ("status", "why"):
                assert printed(command, url, election, "--json")["jobs"] == jobs
                assert re.search(JOBS[name][1], printed(command, url, election))


@pytest.mark.long
@pytest.mark.parametrize("engine", [engine for engine in EVERY if engine != "local"])
def test_each_outcome_is_recorded_on_every_engine(engine, tmp_path):
    with EVERY[engine](tmp_path) as url, night(url) as client:
        check_summaries(client)


@pytest.mark.long
@pytest.mark.timeout(1200)
def test_the_dashboard_and_prometheus_report_each_run_that_did_not_succeed_and_no_other(tmp_path):
    url = f"local://{tmp_path}/engine"
    addresses = free_addresses(*(f"{name} {worker}" for name in JOBS for worker in ("first", "second")))
    with prometheus(tmp_path, list(addresses.values()), [RULES]) as query, night(url, addresses):
        with (
            browsers.launched(tmp_path) as browser,
            served("dashboard", url) as site,
            opened(browser, site.url) as page,
        ):
            for name, (outcome, text, label) in JOBS.items():
                show(page, site.url, f"schedule/{name}")
                jobs = page.locator(section("Scheduled work"))
                expect(jobs.locator(".pill")).to_have_text([label])
                if outcome == "succeeded":
                    expect(jobs.locator('[data-label="Last run took"]')).to_have_text(re.compile(r"\d m?s"))
                else:
                    expect(notice(page)).to_contain_text(re.compile(text))
                expect(page.locator("#view .title .pill.ok")).to_have_count(int(outcome == "succeeded"))
                expect(jobs.locator(".pill.ok")).to_have_count(int(outcome == "succeeded"))
            assert accessibility_faults(page) == []

        def fired():
            found = query('last_over_time(ALERTS{alertstate="firing"}[1h])')
            return {(one["metric"]["alertname"], one["metric"].get("election")) for one in found}

        expected = {("IncumbentJobFailing", name) for name in FLAGGED}
        until(lambda: time.sleep(1) or fired() >= expected, 720)
        assert fired() == expected
