"""`instrument` exports when each scheduled job last ran and is next due, and counts its runs."""

import asyncio
import math
import threading
import time
from contextlib import asynccontextmanager, closing
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from unittest.mock import patch

import pytest
from kombu.exceptions import OperationalError
from prometheus_client import CollectorRegistry, generate_latest

import incumbent
from incumbent.contrib import job_leader, scheduler_report
from incumbent.contrib.apscheduler import BlockingScheduler, dispatch
from incumbent.contrib.job_metrics import JOB_LABELS_MAX
from incumbent.contrib.prometheus import instrument
from incumbent.contrib.pytest import election_engine
from incumbent.contrib.tick_record import LastTick
from incumbent.leadership.events import EventKind
from incumbent.leadership.reports import job_runs
from incumbent.leadership.reports.instruments import report_campaign
from incumbent.leadership.reports.job_runs import OTHER_JOBS, JobsReport
from incumbent.leadership.reports.scheduled import RunOutcome
from incumbent.recipes import Schedule, schedule
from incumbent.server.labels import NAMES_MAX
from tests.contrib.beats import beats
from tests.contrib.differential import until
from tests.contrib.schedulers import leading, new, note, ran
from tests.contrib.test_listed_jobs import jobs_at
from tests.contrib.test_prometheus import event, registry, value
from tests.releases import processes

__all__ = ["beats", "election_engine", "new", "registry"]

HOUR = 3600


class Job:
    """Reads one job's metrics."""

    def __init__(self, registry, election, job_id=""):
        self._registry = registry
        self._election = election
        self._job_id = job_id

    def _value(self, name, **labels):
        return value(self._registry, name, self._election, job_id=self._job_id, **labels)

    def next_run(self, role="leader"):
        return self._value("job_next_run_time_seconds", role=role)

    def last_run(self):
        return self._value("job_last_run_time_seconds")

    def slow_time(self):
        return self._value("job_slow_time_seconds")

    def failing(self):
        return self._value("job_failing")

    def runs(self):
        counts = {str(outcome): self._value("job_runs_total", outcome=outcome) for outcome in RunOutcome}
        return {outcome: count for outcome, count in counts.items() if count}


@pytest.fixture(autouse=True)
def prompt_reports(monkeypatch):
    monkeypatch.setattr(scheduler_report, "REFRESH_S", 0)
    monkeypatch.setattr(schedule, "LOOK_S_MAX", 0.01)


class Hourly:
    """Runs an hourly schedule on a wall clock that the test sets. The test also ends each run."""

    def __init__(self, url):
        self.now = 10.5 * HOUR
        self.results = asyncio.Queue()
        self._url = url

    async def _work(self, *_):
        if error := await self.results.get():
            raise error

    @asynccontextmanager
    async def running(self, **options):
        async with incumbent.connect(self._url, ttl=600) as cluster:
            timing = {} if options.keys() & {"at", "every"} else {"every": HOUR}
            hourly = Schedule(cluster, "s", wall=lambda: self.now, fenced=True, **timing, **options)
            task = asyncio.create_task(hourly.run(self._work))
            try:
                yield task
            finally:
                task.cancel()
                await asyncio.gather(task, return_exceptions=True)


@pytest.fixture
def hourly(tmp_path):
    return Hourly(tmp_path)


@pytest.fixture
def job(registry):
    return Job(registry, "schedule/s")


@pytest.mark.parametrize("at_least_once", [False, True])
async def test_a_schedule_expects_the_following_tick_during_a_run(hourly, job, at_least_once):
    async with hourly.running(at_least_once=at_least_once):
        await processes.until(job.next_run)
        assert (job.last_run(), job.next_run(), job.runs()) == (None, 11 * HOUR, {})
        hourly.now = 11 * HOUR
        await processes.until(job.last_run)
        assert (job.last_run(), job.next_run(), job.runs()) == (11 * HOUR, 12 * HOUR, {})
        hourly.now = 13 * HOUR
        await asyncio.sleep(0.05)
        assert job.next_run() == 12 * HOUR
        hourly.results.put_nowait(None)
        await processes.until(lambda: job.last_run() == 13 * HOUR)
        assert (job.next_run(), job.runs()) == (14 * HOUR, {"succeeded": 1})
    assert job.runs() == {"succeeded": 1, "interrupted": 1}
    assert job.next_run() == job.next_run("former_leader") == 0


@dataclass(frozen=True)
class ReadOnlyError(Exception):
    """Reporting must pass it on unchanged."""


async def test_a_schedule_that_has_failed_still_expects_its_next_run(hourly, job):
    async with hourly.running(on_error="raise") as task:
        await processes.until(job.next_run)
        hourly.now = 11 * HOUR
        hourly.results.put_nowait(ReadOnlyError())
        with pytest.raises(ReadOnlyError):
            await task
    assert (job.next_run(), job.next_run("former_leader"), job.runs()) == (0, 12 * HOUR, {"failed": 1})


async def test_repeating_a_run_that_never_finishes_does_not_postpone_the_next_one(hourly, job):
    async with hourly.running(at_least_once=True):
        await processes.until(job.next_run)
    for hour in (11, 12, 13):
        hourly.now = hour * HOUR
        async with hourly.running(at_least_once=True):
            await processes.until(lambda: job.last_run() == hourly.now)
            assert job.next_run() == 12 * HOUR


@pytest.mark.parametrize(("before", "after"), [(24 * HOUR, HOUR), (HOUR, 20 * HOUR)])
async def test_the_first_run_after_a_change_of_schedule_is_not_late(hourly, job, before, after):
    async with hourly.running(every=before, at_least_once=True):
        await processes.until(job.next_run)
    hourly.now = 20 * HOUR
    async with hourly.running(every=after, at_least_once=True):
        await processes.until(job.last_run)
        assert job.next_run() == 20 * HOUR + after


async def test_a_punctual_run_after_a_skipped_one_is_not_late(hourly, job):
    async with hourly.running(at_least_once=True):
        await processes.until(job.next_run)
    hourly.now = 11.5 * HOUR
    async with hourly.running(at_least_once=True, missed="skip"):
        await processes.until(lambda: job.next_run() == 12 * HOUR)
        await asyncio.sleep(0.05)
        hourly.now = 12 * HOUR
        await processes.until(job.last_run)
        assert job.next_run() == 13 * HOUR


async def test_a_schedule_without_further_ticks_expects_no_run(hourly, job):
    async with hourly.running(at=lambda after: 11 * HOUR if after < 11 * HOUR else math.inf):
        await processes.until(job.next_run)
        hourly.now = 11 * HOUR
        await processes.until(job.last_run)
        assert job.next_run() == 0


async def test_a_new_leader_exports_the_recorded_last_run(hourly, job):
    async with hourly.running():
        await processes.until(job.next_run)
        hourly.now = 11 * HOUR
        await processes.until(job.last_run)
    fresh = CollectorRegistry()
    job = Job(fresh, "schedule/s")
    with closing(instrument(fresh)):
        async with hourly.running():
            await processes.until(job.next_run)
            assert (job.last_run(), job.next_run(), job.runs()) == (11 * HOUR, 12 * HOUR, {})


async def test_a_failing_instrument_does_not_stop_a_schedule(hourly, job, caplog, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(job_runs, "JOB_INSTRUMENTS", [lambda _: 1 / 0, *job_runs.JOB_INSTRUMENTS])
        async with hourly.running():
            await processes.until(job.next_run)
            hourly.now = 11 * HOUR
            hourly.results.put_nowait(None)
            assert await processes.until(job.runs) == {"succeeded": 1}
    assert "ZeroDivisionError" in caplog.text


def job_labels(registry):
    samples = (sample for family in registry.collect() for sample in family.samples)
    return {sample.labels["job_id"] for sample in samples if "job_id" in sample.labels}


def test_jobs_beyond_the_limit_share_a_label_with_their_earliest_run(registry):
    report_campaign("e", "a").tell(event(EventKind.ELECTED))
    report = JobsReport("e")
    report.expect({f"job-{number}": 9000 - number for number in range(5000)})
    for number in range(5000):
        report.count(f"job-{number}", RunOutcome.FAILED)
    assert len(job_labels(registry)) == JOB_LABELS_MAX + 1
    assert Job(registry, "e", OTHER_JOBS).next_run() == 9000 - 4999
    assert Job(registry, "e", OTHER_JOBS).runs() == {"failed": 5000 - JOB_LABELS_MAX}


def test_elections_that_share_a_label_only_count_their_runs(registry):
    for number in range(NAMES_MAX + 1):
        report_campaign(f"e{number}", "a").close()
    report = JobsReport(f"e{NAMES_MAX}")
    report.expect({"": 1})
    report.count("", RunOutcome.SUCCEEDED)
    assert Job(registry, "(other)").runs() == {"succeeded": 1}
    assert Job(registry, "(other)").next_run("former_leader") is None


def test_an_id_that_is_not_valid_unicode_does_not_break_scrapes(registry):
    JobsReport("e").expect({"file-\udcff": 1})
    assert rb"file-\\udcff" in generate_latest(registry)


@pytest.mark.slow
@pytest.mark.parametrize("shared", [False, True])
def test_apscheduler_exports_a_job_before_and_after_its_first_run(registry, new, shared):
    job = Job(registry, "jobs", "a")
    scheduler = new(shared=shared)
    first = datetime.now(UTC) + timedelta(hours=1)
    scheduler.add_job(note, "interval", hours=2, id="a", next_run_time=first, replace_existing=True)
    leading(scheduler)
    assert until(job.next_run) == first.timestamp()
    assert job.last_run() is None

    now = datetime.now(UTC)
    scheduler.modify_job("a", next_run_time=now)
    assert until(job.runs) == {"succeeded": 1}
    until(lambda: job.next_run() == pytest.approx(now.timestamp() + 2 * HOUR, abs=0.001))
    assert until(job.last_run) == now.timestamp()


@pytest.mark.slow
def test_apscheduler_counts_failed_and_missed_runs(registry, new):
    scheduler = new()
    now = datetime.now(UTC)
    scheduler.add_job(lambda: 1 / 0, "interval", hours=1, id="fails", next_run_time=now)
    late = now - timedelta(minutes=30)
    scheduler.add_job(note, "interval", hours=1, id="late", next_run_time=late, misfire_grace_time=1)
    leading(scheduler)
    assert until(Job(registry, "jobs", "fails").runs) == {"failed": 1}
    assert until(Job(registry, "jobs", "late").runs) == {"skipped": 1}


@pytest.mark.slow
def test_a_job_that_hangs_in_apscheduler_stays_due_until_it_ends(registry, new, monkeypatch):
    monkeypatch.setattr(job_leader, "CAUGHT_UP_S", 0.05)
    job = Job(registry, "jobs", "a")
    released = threading.Event()
    scheduler = new()
    scheduler.add_job(released.wait, "interval", seconds=0.1, id="a")
    try:
        leading(scheduler)
        skipped = until(lambda: job.runs().get("skipped"))
        first_skip = time.time()
        until(lambda: job.runs()["skipped"] >= skipped + 8)
        until(lambda: job.last_run() < job.next_run() <= first_skip)
        token = scheduler.term.token
        scheduler._leader.resign("test", pause_s=0.5)
        until(lambda: (term := scheduler._leader.term) and term.token > token)
        skipped = job.runs()["skipped"]
        until(lambda: job.runs()["skipped"] >= skipped + 3)
        assert 0 < job.next_run() <= first_skip
        ended = time.time()
    finally:
        released.set()
    until(lambda: job.next_run() > ended)


@pytest.mark.slow
def test_a_job_whose_runs_may_overlap_stays_due_while_none_of_them_ends(registry, new):
    job = Job(registry, "jobs", "a")
    released = threading.Event()
    scheduler = new()
    scheduler.add_job(released.wait, "interval", seconds=0.1, id="a", max_instances=1000)
    try:
        leading(scheduler)
        first = until(job.last_run)
        until(lambda: job.last_run() > first + 1)
        assert 0 < job.next_run() < job.last_run()
        ended = time.time()
    finally:
        released.set()
    until(lambda: job.next_run() > ended)


@pytest.mark.slow
def test_a_run_that_its_executor_cannot_start_counts_as_failed(registry, new):
    scheduler = new()
    scheduler.add_executor("processpool", "processes", max_workers=1)
    unpicklable = threading.Lock()
    now = datetime.now(UTC)
    scheduler.add_job(
        print, "interval", [unpicklable], hours=1, id="a", next_run_time=now, executor="processes"
    )
    leading(scheduler)
    assert until(Job(registry, "jobs", "a").runs) == {"failed": 1}


def test_the_schedulers_thread_writes_no_metrics(registry):
    """A signal handler that interrupts it would wait for jobs that need the same locks."""
    recorded = {"a": LastTick(1, next=2)}
    report = scheduler_report.SchedulerReport("e", lambda: recorded, dict, dict, tuple, lambda _: 0)
    report.started("a", 1)
    report.dispatched("a", RunOutcome.SENT)
    assert job_labels(registry) == set()
    report.refresh()
    assert Job(registry, "e", "a").runs() == {"sent": 1}


@pytest.mark.slow
def test_a_job_that_hangs_on_a_former_leader_stays_due(registry, new):
    job = Job(registry, "jobs", "a")
    released = threading.Event()
    old = new(handover_timeout=0)
    successor = new()
    for scheduler in (old, successor):
        scheduler.add_job(released.wait, "interval", seconds=0.1, id="a")
    try:
        leading(old)
        until(job.last_run)
        old.shutdown(wait=False)
        leading(successor)
        skipped = job.runs().get("skipped", 0)
        until(lambda: job.runs().get("skipped", 0) > skipped)
        first_skip = time.time()
        until(lambda: job.runs()["skipped"] >= skipped + 8)
        until(lambda: 0 < job.next_run() <= first_skip)
    finally:
        released.set()


@pytest.mark.slow
def test_apscheduler_still_expects_its_jobs_after_its_loop_has_ended(registry, new, monkeypatch):
    job = Job(registry, "jobs", "a")
    scheduler = new(kind=BlockingScheduler)
    scheduler.add_job(note, "interval", hours=1, id="a")
    process_jobs = scheduler._process_jobs
    monkeypatch.setattr(scheduler, "_process_jobs", lambda: 1 / 0 if job.next_run() else process_jobs())
    with pytest.raises(ZeroDivisionError):
        scheduler.start()
    assert until(lambda: job.next_run("former_leader")) == scheduler.get_job("a").next_run_time.timestamp()
    scheduler.shutdown()


@pytest.mark.slow
def test_a_new_apscheduler_leader_exports_the_recorded_last_run(new, request):
    now = datetime.now(UTC)
    old = new()
    old.add_job(note, "interval", hours=1, id="a", next_run_time=now)
    leading(old)
    until(lambda: ran)
    old.shutdown()
    job = Job(request.getfixturevalue("registry"), "jobs", "a")
    successor = new()
    successor.add_job(note, "interval", hours=1, id="a")
    leading(successor)
    assert until(job.last_run) == pytest.approx(now.timestamp(), abs=0.001)
    assert job.runs() == {}


@pytest.mark.slow
@pytest.mark.parametrize("change", ["pause_job", "remove_job"])
@pytest.mark.parametrize("shared", [False, True])
def test_apscheduler_stops_expecting_a_paused_or_removed_job(registry, new, monkeypatch, shared, change):
    """With a shared store, another scheduler makes the change."""
    monkeypatch.setattr(job_leader, "CAUGHT_UP_S", 0.05)
    job = Job(registry, "jobs", "a")
    scheduler = new(shared=shared)
    scheduler.add_job(note, "interval", seconds=0.2, id="a", replace_existing=True)
    leading(scheduler)
    until(lambda: job.runs() and job.next_run())
    if shared:
        scheduler = new(shared=True)
        scheduler.start(paused=True)
    getattr(scheduler, change)("a")
    until(lambda: job.next_run() == 0)
    assert job.next_run("former_leader") == 0


@pytest.mark.slow
@pytest.mark.parametrize("shared", [False, True])
def test_one_off_jobs_use_up_no_labels(registry, new, shared):
    job = Job(registry, "jobs", OTHER_JOBS)
    scheduler = leading(new(shared=shared))
    for number in range(5):
        scheduler.add_job(note, id=f"order-{number}")
    until(lambda: len(ran) == 5 and job.runs() == {"succeeded": 5} and job.next_run() == 0)
    assert job_labels(registry) == {OTHER_JOBS}


@pytest.mark.slow
def test_celery_beat_exports_a_task_before_and_after_it_is_sent(registry, beats):
    job = Job(registry, "celery-beat", "a")
    start = time.time()
    beats.start(beats.app(beat_schedule={"a": {"task": "a", "schedule": HOUR}}))
    beats.run()
    assert until(job.next_run) == start + HOUR
    assert job.last_run() is None
    assert beats.run(HOUR) == ["a"]
    until(lambda: job.next_run() == start + 2 * HOUR)
    assert until(job.runs) == {"sent": 1}
    assert job.last_run() == start + HOUR


@pytest.mark.slow
def test_celery_beat_follows_a_deployment_that_changes_and_removes_tasks(registry, beats):
    start = time.time()
    tasks = {name: {"task": name, "schedule": HOUR} for name in ("changed", "removed")}
    old = beats.start(beats.app(beat_schedule=tasks))
    beats.run()
    assert beats.run(HOUR) == ["changed", "removed"]
    beats.start(beats.app(beat_schedule={"changed": {"task": "changed", "schedule": 5 * HOUR}}))
    beats.stop(old)
    beats.run()
    until(lambda: Job(registry, "celery-beat", "changed").next_run() == start + 6 * HOUR)
    until(lambda: Job(registry, "celery-beat", "removed").next_run() == 0)


@pytest.mark.slow
def test_an_apscheduler_job_is_failing_until_it_succeeds_or_is_removed(registry, new):
    divisor = [0]
    scheduler = new()
    for name in ("repaired", "removed"):
        scheduler.add_job(
            lambda name: 1 / (divisor[0] * (name == "repaired")), "interval", [name], seconds=0.2, id=name
        )
    repaired, removed = (Job(registry, "jobs", name) for name in ("repaired", "removed"))
    leading(scheduler)
    until(lambda: repaired.failing() and removed.failing())
    divisor[0] = 1
    until(lambda: repaired.failing() == 0)
    assert removed.failing() == 1
    scheduler.remove_job("removed")
    until(lambda: removed.failing() == 0)


@pytest.mark.slow
@pytest.mark.parametrize(
    "error", [OperationalError("OOM"), TypeError("can't be encoded")], ids=["broker", "arguments"]
)
def test_a_task_that_beat_cannot_send_is_failing_until_it_is_sent(registry, beats, election_engine, error):
    app = beats.app(beat_schedule={"a": {"task": "a", "schedule": HOUR}})
    job = Job(registry, "celery-beat", "a")
    beat = beats.start(app)
    assert beats.run() == []
    until(lambda: [each.last_run_ms for each in jobs_at(election_engine.url).values()] == [None])
    with patch.object(app, "send_task", side_effect=error):
        beats.clock.shift(HOUR)
        beat.tick()
    until(lambda: jobs_at(election_engine.url)["a"].outcome == "failed")
    assert jobs_at(election_engine.url)["a"].error == type(error).__name__
    beats.clock.shift(1)
    assert beats.run() == []
    until(job.failing)
    assert beats.run(HOUR) == ["a"]
    until(lambda: job.failing() == 0 and jobs_at(election_engine.url)["a"].error is None)
    until(lambda: job.runs() == {"failed": 1, "sent": 1})


def divide_by_zero():
    return 1 / 0


@pytest.mark.slow
@pytest.mark.parametrize("change", ["remove_job", "pause_job"])
@pytest.mark.parametrize("shared", [False, True])
def test_a_failed_daily_job_is_no_problem_once_it_is_not_scheduled(
    registry, new, election_engine, monkeypatch, shared, change
):
    monkeypatch.setattr(dispatch, "FAILED_JOBS_CHECK_S", 0)
    scheduler = leading(new(shared=shared))
    scheduler.add_job(divide_by_zero, "interval", days=1, id="a", next_run_time=datetime.now(UTC))
    job = Job(registry, "jobs", "a")
    until(job.failing)
    until(lambda: jobs_at(election_engine.url)["a"].error)
    monkeypatch.setattr(dispatch, "STARTUP_S", 0)
    getattr(scheduler, change)("a")
    until(lambda: job.failing() == 0 and jobs_at(election_engine.url)["a"].error is None)


@pytest.mark.parametrize("at_least_once", [False, True])
async def test_a_schedule_exports_when_its_current_run_becomes_slow(hourly, job, at_least_once):
    async with hourly.running(at_least_once=at_least_once):
        await processes.until(job.next_run)
        assert job.slow_time() == 0
        hourly.now = 11 * HOUR
        assert await processes.until(job.slow_time) == 12 * HOUR + 60
        hourly.results.put_nowait(None)
        await processes.until(lambda: job.slow_time() == 0)


def test_only_a_leader_exports_a_slow_time(registry):
    JobsReport("e").running({"": 5})
    assert Job(registry, "e").slow_time() == 0
    report_campaign("e", "a").tell(event(EventKind.ELECTED))
    assert Job(registry, "e").slow_time() == 5


@pytest.mark.slow
def test_apscheduler_exports_the_slow_time_of_a_late_run_as_listings_have_it(registry, new, election_engine):
    job = Job(registry, "jobs", "a")
    released = threading.Event()
    scheduler = new()
    now = datetime.now(UTC)
    late = now - timedelta(minutes=30)
    scheduler.add_job(released.wait, "interval", hours=1, id="a", next_run_time=late, misfire_grace_time=None)
    try:
        leading(scheduler)
        slow_time = until(job.slow_time)
        began = jobs_at(election_engine.url)["a"].began_ms / 1000
        assert began >= now.timestamp() - 1
        assert slow_time == pytest.approx(began + HOUR + 60, abs=1.01)
    finally:
        released.set()
    until(lambda: job.slow_time() == 0)
