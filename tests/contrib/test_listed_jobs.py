"""Celery beat and APScheduler record the host and the next run of each job, for `incumbent list`."""

import asyncio
import queue
import sys
import threading
import time
from datetime import UTC, datetime, timedelta

import pytest
from apscheduler.events import EVENT_JOB_ERROR, EVENT_JOB_EXECUTED
from apscheduler.executors.pool import ThreadPoolExecutor
from celery.schedules import crontab, schedule

import incumbent.blocking
from incumbent.contrib.apscheduler import AsyncIOScheduler, BackgroundScheduler
from incumbent.contrib.pytest import election_engine
from incumbent.contrib.tick_record import CELL, LastTick, TickRecord
from incumbent.leadership.reports.scheduled import OVERLAP, QueueHead, read_jobs
from tests.contrib.beats import beats
from tests.contrib.differential import until

__all__ = ["beats", "election_engine"]


def jobs_at(url):
    with incumbent.blocking.connect(url) as cluster:
        return {job.name: job for one in cluster.elections() for job in one.jobs}


@pytest.mark.slow
def test_apscheduler(election_engine):
    scheduler = BackgroundScheduler(election_engine.url, "jobs", ttl=600, timezone=UTC)
    now = datetime.now(UTC).replace(microsecond=0)
    scheduler.add_job(time.time, "interval", hours=1, id="a", next_run_time=now, misfire_grace_time=None)
    scheduler.start()
    try:
        until(lambda: jobs_at(election_engine.url))
        job = jobs_at(election_engine.url)["a"]
        assert (job.host, job.overdue) == (scheduler.term.candidate, False)
        assert (job.last_run_ms, job.next_run_ms) == (now.timestamp() * 1000, (now.timestamp() + 3600) * 1000)
    finally:
        scheduler.shutdown()


@pytest.mark.slow
def test_apscheduler_lists_an_error_until_a_run_succeeds(election_engine):
    divisor = [0]
    scheduler = BackgroundScheduler(election_engine.url, "jobs", ttl=600, timezone=UTC)
    scheduler.add_job(lambda: 1 / divisor[0], "interval", seconds=1, id="a", misfire_grace_time=None)
    scheduler.start()
    try:
        until(lambda: [job.error for job in jobs_at(election_engine.url).values()] == ["ZeroDivisionError"])
        divisor[0] = 1
        until(lambda: jobs_at(election_engine.url)["a"].error is None)
    finally:
        scheduler.shutdown()


@pytest.mark.slow
def test_apscheduler_lists_a_run_that_waited_too_long_for_a_thread(election_engine):
    scheduler = BackgroundScheduler(
        election_engine.url, "jobs", ttl=600, timezone=UTC, executors={"default": ThreadPoolExecutor(1)}
    )
    now = datetime.now(UTC)
    scheduler.add_job(time.sleep, args=[3], id="slow", next_run_time=now, misfire_grace_time=None)
    scheduler.add_job(
        time.time,
        "interval",
        hours=1,
        id="a",
        next_run_time=now + timedelta(seconds=0.1),
        misfire_grace_time=1,
    )
    scheduler.start()
    try:
        until(lambda: "EVENT_JOB_MISSED" in [job.error for job in jobs_at(election_engine.url).values()])
    finally:
        scheduler.shutdown()


@pytest.mark.slow
def test_apscheduler_lists_a_job_that_hangs(election_engine):
    released = threading.Event()
    scheduler = BackgroundScheduler(election_engine.url, "jobs", ttl=600, timezone=UTC)
    scheduler.add_job(released.wait, "interval", seconds=1, id="a", misfire_grace_time=None)
    scheduler.start()
    try:
        until(
            lambda: (
                [job.error for job in jobs_at(election_engine.url).values()] == ["MaxInstancesReachedError"]
            )
        )
    finally:
        released.set()
        scheduler.shutdown()


async def is_cancelled():
    asyncio.current_task().cancel()
    await asyncio.sleep(60)


async def loses_its_term():
    raise incumbent.LeadershipLost(incumbent.Reason.RENEW_TIMEOUT)


async def takes_a_moment():
    await asyncio.sleep(0.3)


@pytest.mark.slow
async def test_apscheduler_lists_how_each_run_has_ended(election_engine):
    scheduler = AsyncIOScheduler(election_engine.url, "jobs", ttl=600, timezone=UTC)
    options = {"hours": 1, "next_run_time": datetime.now(UTC), "misfire_grace_time": None}
    for job in (is_cancelled, loses_its_term, takes_a_moment, sys.exit):
        scheduler.add_job(job, "interval", id=job.__name__, **options)
    expected = {
        "is_cancelled": ("interrupted", "cancelled"),
        "loses_its_term": ("interrupted", "renew_timeout"),
        "takes_a_moment": ("succeeded", None),
        "exit": ("failed", "SystemExit"),
    }

    def outcomes():
        return {name: (job.outcome, job.error) for name, job in jobs_at(election_engine.url).items()}

    scheduler.start()
    try:
        await asyncio.to_thread(until, lambda: outcomes() == expected)
        assert (await asyncio.to_thread(jobs_at, election_engine.url))["takes_a_moment"].duration_ms >= 290
    finally:
        scheduler.shutdown()
        await asyncio.to_thread(scheduler._leader.close)


@pytest.mark.slow
@pytest.mark.parametrize("order", [(0, 1), (1, 0)], ids=["in order", "the later one first"])
def test_the_later_of_two_overlapping_runs_decides_the_outcome(election_engine, order):
    runs = []
    ended = queue.Queue()
    scheduler = BackgroundScheduler(election_engine.url, "jobs", ttl=600, timezone=UTC)

    def job():
        runs.append(released := threading.Event())
        is_second = len(runs) == 2
        if is_second:
            scheduler.reschedule_job("a", trigger="interval", hours=1)
        released.wait(30)
        assert not is_second

    scheduler.add_job(job, "interval", seconds=1, id="a", max_instances=2, misfire_grace_time=None)
    scheduler.add_listener(ended.put, EVENT_JOB_EXECUTED | EVENT_JOB_ERROR)
    scheduler.start()
    try:
        until(lambda: len(runs) == 2)
        for number in order:
            runs[number].set()
            ended.get(timeout=30)
            time.sleep(0.3)  # until it would have been saved
            expected = "failed" if runs[1].is_set() else "running"
            until(lambda: jobs_at(election_engine.url)["a"].outcome == expected)  # noqa: B023
    finally:
        scheduler.shutdown()


@pytest.mark.slow
async def test_a_thread_of_the_asyncio_scheduler_records_its_end_during_the_shutdown(election_engine):
    began = threading.Semaphore(0)

    def job(divisor):
        began.release()
        until(lambda: not scheduler.running)
        time.sleep(0.3)
        return 1 / divisor

    scheduler = AsyncIOScheduler(election_engine.url, "jobs", ttl=600, timezone=UTC)
    options = {"hours": 1, "next_run_time": datetime.now(UTC), "misfire_grace_time": None}
    for divisor in (0, 1):
        scheduler.add_job(job, "interval", [divisor], id=str(divisor), **options)
    scheduler.start()
    await asyncio.to_thread(lambda: [began.acquire(timeout=30) for _ in range(2)])
    await asyncio.to_thread(scheduler.shutdown)
    await asyncio.to_thread(scheduler._leader.close)
    jobs = await asyncio.to_thread(jobs_at, election_engine.url)
    assert [(job.outcome, job.error) for job in jobs.values()] == [
        ("failed", "ZeroDivisionError"),
        ("succeeded", None),
    ]


def test_a_predecessors_open_run_stays_unknown_until_a_run_ends():
    def outcome():
        (job,) = read_jobs({CELL: two.dump(1 << 18)}, (), 0, QueueHead(9, "host-2"))
        return job.outcome, job.error

    one, two = TickRecord("e", tuple), TickRecord("e", tuple)
    one.begin({"a": LastTick(1.0, "", "host-1", 50.0)})
    two.load(one.dump(1 << 18))
    assert outcome() == ("unknown", "unknown")
    two.begin({"a": LastTick(50.0, "", "host-2", 99.0)})
    two.overlap("a", runs_here=False)
    assert outcome() == ("unknown", "unknown")
    two.begin({"a": LastTick(99.0, "", "host-2", 150.0)})
    assert outcome() == ("running", "unknown")
    two.end_run("a", 99.0, None, 1.0)
    assert outcome() == ("succeeded", None)


def test_a_run_that_prevents_later_ticks_stays_the_last_run():
    def listed():
        (job,) = read_jobs({CELL: record.dump(1 << 18)}, (), 25_000, QueueHead(9, "host"))
        return job.last_run_ms, job.outcome, job.error, job.duration_ms

    record = TickRecord("e", tuple)
    record.begin({"a": LastTick(1.0, "", "host", 10.0)})
    for at in (10.0, 20.0):
        record.begin({"a": LastTick(at, "", "host", at + 10)})
        record.overlap("a", runs_here=True)
    assert listed() == (1000, "running", OVERLAP, 24_000)
    record.end_run("a", 1.0, None, 24.5)
    assert listed() == (1000, "succeeded", None, 24_500)


@pytest.mark.parametrize(
    ("is_started", "expected"), [(True, (10_000, "running")), (False, (1000, "succeeded"))]
)
def test_a_run_that_ends_while_the_next_is_being_recorded_is_not_mistaken_for_it(is_started, expected):
    record = TickRecord("e", tuple)
    record.begin({"a": LastTick(1.0, "", "host", 10.0)})
    record.begin({"a": LastTick(10.0, "", "host", 20.0)})
    record.end_run("a", 1.0, None, 9.0)
    if not is_started:
        record.overlap("a", runs_here=True)
    (job,) = read_jobs({CELL: record.dump(1 << 18)}, (), 11_000, QueueHead(9, "host"))
    assert (job.last_run_ms, job.outcome, job.error) == (*expected, None)


@pytest.mark.slow
@pytest.mark.parametrize("when", [3600, crontab(minute=0)])
def test_celery(beats, election_engine, when):
    beats.start(beats.app(beat_schedule={"a": {"task": "a", "schedule": when}}))
    assert beats.run() + beats.run(3600) == ["a"]
    job = jobs_at(election_engine.url)["a"]
    assert job.host
    assert 0 < job.next_run_ms - job.last_run_ms < 3700_000


class OnlyIsDue(schedule):
    def is_due(self, last_run_at):
        return schedule(self.run_every, app=self.app).is_due(last_run_at)

    def remaining_estimate(self, last_run_at):
        raise NotImplementedError


@pytest.mark.slow
def test_a_celery_task_without_a_next_run_is_sent_and_logged_once(beats, election_engine, caplog):
    beats.start(beats.app(beat_schedule={"a": {"task": "a", "schedule": OnlyIsDue(3600)}}))
    assert beats.run() + beats.run(3600) + beats.run(3600) == ["a", "a"]
    assert jobs_at(election_engine.url)["a"].overdue is None
    assert caplog.text.count("a is sent, but is never shown as overdue, because OnlyIsDue.") == 1


def test_the_details_survive_a_failover_and_a_removed_job_is_not_overdue():
    def jobs(record):
        return [(job.host, job.overdue) for job in read_jobs({CELL: record.dump(1 << 18)}, (), 10**9)]

    one, two = TickRecord("e", tuple), TickRecord("e", tuple)
    one.begin({"a": LastTick(1.0, "", "host-1", 50.0), "b": LastTick(1.0, "", "host-1", 150.0)})
    two.load(one.dump(1 << 18))
    two.begin({"c": LastTick(2.0, "", "host-2", None)})
    two.amend("b", LastTick(1.5))
    assert jobs(two) == [("host-1", True), ("host-1", True), ("host-2", None)]
    two.forget_next(100.0)
    assert jobs(two) == [("host-1", None), ("host-1", True), ("host-2", None)]


def becomes_slow(record, at):
    """Check that listings and metrics both find the run slow after that time, and return it."""
    cells = {CELL: record.dump(1 << 18)}
    (before,) = read_jobs(cells, (), at * 1000, QueueHead(9, "host"))
    (after,) = read_jobs(cells, (), (at + 1) * 1000, QueueHead(9, "host"))
    assert (before.slow, after.slow, after.overdue) == (False, True, False)
    assert record.slow_times() == {"a": at}
    return after


def submit(record, at, *, interval_s=3600, delay_s=0):
    record.begin({"a": LastTick(at, "", "host", at + interval_s, began=at + delay_s)})


@pytest.mark.parametrize(
    ("error", "previous_ms", "limit_s"), [(None, 100_000, 300), ("KeyError", None, 3660)]
)
@pytest.mark.parametrize("delay_s", [0, 3000])
def test_a_run_is_compared_with_a_previous_success_from_when_it_began(error, previous_ms, limit_s, delay_s):
    one = TickRecord("e", tuple)
    submit(one, 0)
    one.end_run("a", 0, error, 100)
    assert one.slow_times() == {}
    two = TickRecord("e", tuple)
    two.load(one.dump(1 << 18))
    submit(two, 3600, delay_s=delay_s)
    job = becomes_slow(two, 3600 + delay_s + limit_s)
    assert (job.began_ms, job.previous_duration_ms) == ((3600 + delay_s) * 1000, previous_ms)


def test_a_lost_run_does_not_get_the_previous_duration():
    one = TickRecord("e", tuple)
    submit(one, 0)
    one.end_run("a", 0, None, 100)
    submit(one, 3600, delay_s=5)
    two = TickRecord("e", tuple)
    two.load(one.dump(1 << 18))
    (job,) = read_jobs({CELL: two.dump(1 << 18)}, (), 0)
    assert (job.outcome, job.began_ms, job.duration_ms, two.last["a"].took) == (
        "unknown",
        3_605_000,
        None,
        None,
    )


@pytest.mark.parametrize("is_skipped", [False, True])
def test_later_ticks_do_not_hide_a_hang(is_skipped):
    record = TickRecord("e", tuple)
    submit(record, 0, interval_s=10)
    record.end_run("a", 0, None, 5)
    for at in range(10, 200, 10):
        submit(record, at, interval_s=10)
        if is_skipped and at > 10:
            record.overlap("a", runs_here=True)
    assert becomes_slow(record, 75).began_ms == 10_000


def test_overlapping_runs_that_end_are_not_slow():
    record = TickRecord("e", tuple)
    for at in range(0, 1000, 100):
        submit(record, at, interval_s=100)
        if at:
            record.end_run("a", at - 100, None, 150)
            becomes_slow(record, at + 225)
