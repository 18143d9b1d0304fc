"""`instrument` adds the metrics of all campaigns to an application's registry."""

import asyncio
import os
import subprocess
import sys
from contextlib import closing

import pytest
from prometheus_client import CollectorRegistry
from prometheus_client.multiprocess import MultiProcessCollector

import incumbent
from incumbent.contrib import prometheus
from incumbent.contrib.job_leader import JobLeader
from incumbent.leadership.events import EventKind, TermEvent
from incumbent.leadership.rules.lease import Reason
from incumbent.leadership.support.instruments import INSTRUMENTS, report_campaign
from incumbent.recipes import Lock
from incumbent.server.labels import NAMES_MAX
from tests.contrib import differential
from tests.releases.processes import until


@pytest.fixture
def registry():
    registry = CollectorRegistry()
    with closing(prometheus.instrument(registry)) as collector:
        assert prometheus.instrument(registry) is collector
        yield registry
    assert list(registry.collect()) == INSTRUMENTS == []


def value(registry, name, election, **labels):
    return registry.get_sample_value(f"incumbent_{name}", {"election": election, **labels})


def event(kind, deadline_ns=2**62, reason=None):
    return TermEvent(
        kind=kind,
        election="e",
        candidate="a",
        token=1,
        time_ns=0,
        pid=1,
        deadline_ns=deadline_ns,
        reason=reason,
    )


@pytest.mark.slow
async def test_a_waiting_candidate_is_exported_and_then_its_term(registry, tmp_path):
    async with incumbent.connect(tmp_path, ttl=600) as cluster:
        election = cluster.election("jobs")
        await election.operations.pause()

        async def work(_):
            return value(registry, "leads", "jobs")

        leading = asyncio.create_task(election.run(work))
        await until(lambda: value(registry, "campaigns", "jobs"))
        assert value(registry, "leads", "jobs") == value(registry, "terms_total", "jobs") == 0
        await election.operations.resume()
        assert await leading == 1
        for number in range(3):
            async with Lock(cluster, f"order-{number}").hold():
                assert value(registry, "leads", "lock/*") == 1
    assert value(registry, "leads", "jobs") == value(registry, "campaigns", "jobs") == 0
    assert value(registry, "terms_ended_total", "jobs", reason="body_ended") == 1
    assert value(registry, "campaign_duration_seconds_count", "jobs") == 1
    assert value(registry, "term_duration_seconds_count", "lock/*") == 3
    assert value(registry, "campaigns", "lock/*") == 0


def test_jeopardy_and_the_deadline(registry):
    report = report_campaign("e", "a")
    for kind, late in [("elected", 0), ("jeopardy", 1), ("jeopardy", 1), ("extended", 0), ("jeopardy", 1)]:
        report.tell(event(EventKind(kind)))
        assert (value(registry, "leads", "e"), value(registry, "jeopardy", "e")) == (1, late)
    report.tell(event(EventKind.JEOPARDY, deadline_ns=1))
    assert value(registry, "leads", "e") == 0
    report.tell(event(EventKind.LOST, reason=Reason.EXPIRED))
    assert (value(registry, "jeopardy", "e"), value(registry, "renewals_total", "e")) == (0, 1)


def test_many_names_give_a_bounded_number_of_labels(registry):
    for number in range(NAMES_MAX + 50):
        report_campaign(f"lock/{number}", "a").close()
        report_campaign(f"order-{number}", "a")
    labels = {sample.labels["election"] for family in registry.collect() for sample in family.samples}
    assert len(labels) == NAMES_MAX + 2
    assert labels > {"lock/*", "(other)", "order-0"}
    assert value(registry, "campaigns", "(other)") >= 50


@pytest.mark.slow
def test_the_schedulers_of_celery_and_apscheduler_are_covered(registry, tmp_path):
    with closing(JobLeader(tmp_path, "beat", ttl=600)) as leader:
        leader.start()
        differential.until(lambda: leader.leads)
        assert value(registry, "leads", "beat") == 1


def test_a_file_that_cannot_be_removed_does_not_hide_the_leader(registry, tmp_path, monkeypatch, caplog):
    (tmp_path / "gauge_livesum_7.db").mkdir()
    monkeypatch.setenv("PROMETHEUS_MULTIPROC_DIR", str(tmp_path))
    monkeypatch.setattr(prometheus, "process_state", lambda _: prometheus.ProcessState.DEAD)
    report = report_campaign("e", "a")
    report.tell(event(EventKind.ELECTED))
    assert value(registry, "leads", "e") == 1
    report.close()
    assert value(registry, "campaigns", "e") == 0
    assert "dead worker 7 still counts" in caplog.text


WORKER = """
import sys
import incumbent.blocking
from incumbent.contrib.prometheus import instrument

instrument()
with incumbent.blocking.connect(sys.argv[1], ttl=600) as cluster:
    with cluster.election("jobs", fenced=True).campaign():
        print("leads", flush=True)
        sys.stdin.read()
"""


@pytest.mark.slow
def test_workers_add_up_and_a_killed_leader_stops_counting(tmp_path):
    registry = CollectorRegistry()
    MultiProcessCollector(registry, str(tmp_path))
    command = [sys.executable, "-c", WORKER, f"local://{tmp_path}/engine"]
    env = os.environ | {"PROMETHEUS_MULTIPROC_DIR": str(tmp_path)}
    for terms in (1, 2):
        with subprocess.Popen(command, env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as worker:
            try:
                assert worker.stdout.readline() == b"leads\n"
                assert value(registry, "leads", "jobs") == 1
                assert value(registry, "terms_total", "jobs") == terms
            finally:
                worker.kill()
