"""`instrument` adds the metrics of all campaigns to an application's registry."""

import asyncio
import os
import subprocess
import sys
from contextlib import ExitStack, closing, suppress
from datetime import UTC

import pytest
from prometheus_client import CollectorRegistry, values
from prometheus_client.mmap_dict import MmapedDict
from prometheus_client.multiprocess import MultiProcessCollector

import incumbent
from incumbent.contrib import fastapi, prometheus
from incumbent.contrib.apscheduler import BackgroundScheduler
from incumbent.contrib.pytest import election_engine
from incumbent.errors import EngineUnavailable
from incumbent.leadership.events import EventKind, TermEvent
from incumbent.leadership.reasons import Reason
from incumbent.leadership.reports.instruments import INSTRUMENTS, report_campaign
from incumbent.recipes import Lock
from incumbent.server import certificate
from incumbent.server.labels import NAMES_MAX
from tests.contrib import differential
from tests.contrib.beats import beats, broker_down
from tests.releases.processes import until

__all__ = ["beats", "election_engine"]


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
        assert value(registry, "terms_ended_total", "jobs", reason="renew_timeout") == 0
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


@pytest.mark.parametrize(
    ("one_off", "raised", "idle", "failed"),
    [(True, None, 1, 0), (False, None, 0, 0), (True, ValueError, 0, 1), (True, asyncio.CancelledError, 0, 0)],
)
async def test_only_a_one_off_job_that_succeeded_is_idle_until_its_next_campaign(
    registry, tmp_path, one_off, raised, idle, failed
):
    async with incumbent.connect(tmp_path) as cluster:
        with suppress(raised or ()):
            async with cluster.election("e", one_off=one_off).campaign():
                if raised:
                    raise raised
    assert (value(registry, "idle", "e"), value(registry, "terms_failed_total", "e")) == (idle, failed)
    report_campaign("e", "a").close()
    assert value(registry, "idle", "e") == 0


def test_a_resigned_term_is_neither_idle_nor_failed(registry):
    report = report_campaign("e", "a")
    report.tell(event(EventKind.ELECTED))
    report.tell(event(EventKind.RELEASED, reason=Reason.RESIGNED))
    report.close()
    assert (value(registry, "idle", "e"), value(registry, "terms_failed_total", "e")) == (0, 0)


def test_many_names_give_a_bounded_number_of_labels(registry):
    for number in range(NAMES_MAX + 50):
        report_campaign(f"lock/{number}", "a").close()
        report_campaign(f"order-{number}", "a")
    # That gauge has no labels, and has a value while an earlier test's certificate is still in memory.
    families = [family for family in registry.collect() if family.name != certificate.NAME]
    labels = {sample.labels["election"] for family in families for sample in family.samples}
    assert len(labels) == NAMES_MAX + 2
    assert labels > {"lock/*", "(other)", "order-0"}
    assert value(registry, "campaigns", "(other)") >= 50


@pytest.mark.slow
def test_apscheduler(registry, election_engine):
    scheduler = BackgroundScheduler(election_engine.url, "jobs", ttl=600, timezone=UTC)
    scheduler.start()
    try:
        differential.until(lambda: value(registry, "leads", "jobs"))
    finally:
        scheduler.shutdown()
    differential.until(lambda: value(registry, "campaigns", "jobs") == 0)
    assert (value(registry, "leads", "jobs"), value(registry, "terms_total", "jobs")) == (0, 1)


@pytest.mark.slow
def test_celery_beat_is_exported_even_while_it_cannot_campaign(registry, beats):
    app = beats.app()
    with broker_down(app):
        beats.start(app)
        assert value(registry, "leads", "celery-beat") == value(registry, "campaigns", "celery-beat") == 0
    beats.run()
    assert value(registry, "leads", "celery-beat") == 1


async def test_a_lifespan_is_exported_even_while_the_engine_is_unreachable(registry, tmp_path, monkeypatch):
    def unreachable(*_, **__):
        raise EngineUnavailable("on purpose")

    lifespan = fastapi.leader_lifespan(tmp_path, "web", lambda _: asyncio.Future())
    monkeypatch.setattr(fastapi, "connect_async", unreachable)
    async with lifespan(None):
        assert value(registry, "leads", "web") == 0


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


@pytest.mark.parametrize("is_same_pid", [False, True])
def test_a_new_worker_forgets_the_lock_of_a_killed_one(tmp_path, monkeypatch, is_same_pid):
    monkeypatch.setenv("PROMETHEUS_MULTIPROC_DIR", str(tmp_path))
    states = {7: prometheus.ProcessState.UNKNOWN, 8: prometheus.ProcessState.UNKNOWN}
    monkeypatch.setattr(prometheus, "process_state", states.get)
    monkeypatch.setattr(values, "MmapedDict", lambda path: files.enter_context(closing(MmapedDict(path))))
    scraped = CollectorRegistry()
    MultiProcessCollector(scraped)

    def worker(pid):
        monkeypatch.setattr(values, "ValueClass", values.MultiProcessValue(lambda: pid))
        return closing(prometheus.instrument(CollectorRegistry()))

    with ExitStack() as files:
        with worker(7):
            report_campaign("lock/a", "a").tell(event(EventKind.ELECTED))
        assert value(scraped, "leads", "lock/*") == 1
        assert value(scraped, "terms_ended_total", "lock/*", reason="expired") == 0
        assert value(scraped, "terms_failed_total", "lock/*") == 0
        if not is_same_pid:
            states[7] = prometheus.ProcessState.DEAD
        with worker(7 if is_same_pid else 8):
            report_campaign("lock/b", "b").close()
        assert value(scraped, "leads", "lock/*") == value(scraped, "campaigns", "lock/*") == 0
        assert value(scraped, "terms_total", "lock/*") == 1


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
    starts = set()
    for terms in (1, 2):
        with subprocess.Popen(command, env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as worker:
            try:
                assert worker.stdout.readline() == b"leads\n"
                assert value(registry, "leads", "jobs") == 1
                assert value(registry, "terms_total", "jobs") == terms
                starts.add(value(registry, "start_time_seconds", "jobs"))
            finally:
                worker.kill()
    assert len(starts - {None}) == 1, "a new worker is not a restart of the server"
