"""Two versions of a program share a job store, and a deployment moves a job's start date."""

import pickle
import sys
from datetime import UTC, datetime, timedelta

import pytest
import time_machine
from apscheduler.jobstores.sqlalchemy import SQLAlchemyJobStore
from apscheduler.triggers.combining import OrTrigger
from apscheduler.triggers.cron import CronTrigger
from apscheduler.triggers.interval import IntervalTrigger
from sqlalchemy import event

from incumbent.contrib.apscheduler import dispatch
from incumbent.contrib.job_leader import JobLeader
from incumbent.contrib.pytest import election_engine
from tests.contrib.differential import until
from tests.contrib.schedulers import leading, new, note, ran

__all__ = ["election_engine", "new"]
pytestmark = pytest.mark.slow

NOW = datetime(2030, 1, 1, 12, 0, 30, 500000, UTC)
HOUR, DAY = timedelta(hours=1), timedelta(days=1)


def added_later(_=None):
    note("new")


class Invoice:
    pass


class OldStore(SQLAlchemyJobStore):
    """The store of a version that has no `added_later`."""

    def _reconstitute_job(self, job_state):
        if b"added_later" in job_state:
            raise LookupError("no such function")
        return super()._reconstitute_job(job_state)


@pytest.fixture
def old(new, tmp_path):
    return lambda: new(jobstores={"default": OldStore(f"sqlite:///{tmp_path}/jobs")})


@pytest.fixture(autouse=True)
def clock():
    with time_machine.travel(NOW, tick=False) as traveller:
        yield traveller


def declare(scheduler, func=note, job_id="report", **options):
    scheduler.add_job(func, "cron", minute=0, id=job_id, replace_existing=True, **options)
    return scheduler


def run_a_pass(scheduler):
    """Return when the scheduler has dealt with everything that is due."""
    until(lambda: scheduler._checked_at == datetime.now(UTC).timestamp())


@pytest.mark.parametrize("lacks", ["function", "executor"])
def test_old_leader_hands_over_for_a_job_that_it_cannot_run(new, old, clock, caplog, lacks):
    leader = leading(old() if lacks == "function" else new(shared=True))
    clock.shift(1)
    newer = new(shared=True, executors={"other": {"type": "threadpool"}})
    declare(newer, added_later, executor="other" if lacks == "executor" else "default").start()
    leader.get_jobs()  # APScheduler's stores delete here, too
    clock.shift(HOUR)
    until(lambda: ran == ["new"])
    assert "resigning: a newer process may be able to run job report" in caplog.text


class NarrowStore(SQLAlchemyJobStore):
    """The store of a version whose `added_later` takes no argument."""

    def _reconstitute_job(self, job_state):
        job = super()._reconstitute_job(job_state)
        job.func = lambda: note("old")
        return job


def test_old_leader_hands_over_for_a_one_off_job_with_a_new_argument(new, tmp_path, clock):
    leading(new(jobstores={"default": NarrowStore(f"sqlite:///{tmp_path}/jobs")}))
    clock.shift(1)
    newer = new(shared=True)
    newer.start()
    newer.add_job(added_later, args=["de"])
    until(lambda: ran == ["new"])


def test_process_that_resumes_a_paused_job_by_declaring_it_says_so(new, caplog):
    leader = leading(declare(new(shared=True)))
    leader.pause_job("report")
    declare(new(shared=True), next_run_time=None).start()
    assert leader.get_job("report").next_run_time is None
    assert "was paused" not in caplog.text
    declare(new(shared=True)).start()
    assert leader.get_job("report").next_run_time is not None
    assert "job report was paused" in caplog.text


def test_job_whose_function_has_moved_keeps_its_due_run(new, old, clock):
    first = declare(new(shared=True), added_later)
    first.start(paused=True)
    clock.shift(HOUR)
    leading(declare(old()))
    until(lambda: ran == [None])


@pytest.mark.parametrize("lacks", ["function", "class"])
def test_job_that_nobody_can_run_is_reported_and_kept_for_a_day(new, old, clock, monkeypatch, caplog, lacks):
    writer = new(shared=True)
    declare(writer, added_later if lacks == "function" else note, "obsolete", args=[Invoice()]).start(
        paused=True
    )
    store = writer._jobstores["default"]
    if lacks == "class":
        monkeypatch.delattr(sys.modules[__name__], "Invoice")
    leader = leading(declare(old()))
    for count in (1, 2):
        clock.shift(HOUR)
        until(lambda count=count: len(ran) == count)
    assert caplog.text.count("job obsolete is due, but this process cannot run it") == 1
    assert [job.id for job in leader.get_jobs()] == ["report"]
    with pytest.raises((LookupError, AttributeError, pickle.UnpicklingError)):
        leader.get_job("obsolete")
    assert store.lookup_job("obsolete")
    assert leader._process_jobs() == dispatch.POLL_S  # no busy loop
    clock.shift(DAY)
    until(lambda: not store.lookup_job("obsolete"))
    assert "removing job obsolete" in caplog.text


def test_such_a_job_is_also_reported_if_the_other_versions_cannot_be_read(
    new, old, clock, monkeypatch, caplog
):
    declare(new(shared=True), added_later, "obsolete").start(paused=True)
    leader = leading(declare(old()))
    monkeypatch.setattr(JobLeader, "newer_versions", lambda _: None)
    for count, later in enumerate((HOUR, DAY + HOUR), 1):
        clock.shift(later)
        until(lambda count=count: len(ran) >= count)
    assert caplog.text.count("job obsolete is due, but this process cannot run it") == 1
    assert "removing job obsolete" not in caplog.text
    assert leader.running


@pytest.mark.parametrize("damage", ["deleted", "replaced"])
def test_new_leader_restores_the_jobs_that_it_declared(new, old, clock, caplog, damage):
    other = leading(new(shared=True))
    standby = declare(old())
    standby.start()
    if damage == "deleted":
        other.remove_job("report")
    else:
        other.modify_job("report", func=added_later)
    other.shutdown()
    clock.shift(HOUR)
    until(lambda: ran == [None])
    assert "restored job report" in caplog.text


def test_old_process_does_not_restore_a_job_that_a_newer_version_removed(new, clock):
    first, second, newer = declare(new(shared=True)), declare(new(shared=True)), new(shared=True)
    leading(first)
    second.start()
    clock.shift(1)
    newer.start()
    newer.remove_job("report")
    first.shutdown()
    run_a_pass(second)
    assert second.get_jobs() == []


def test_removed_job_does_not_return_with_a_later_term(new, election_engine, clock):
    leader, other = leading(declare(new(shared=True))), new(shared=True)
    run_a_pass(leader)
    other.start(paused=True)
    other.remove_job("report")
    term = leader.term
    election_engine.pass_time(60)
    until(lambda: leader._leader.term not in (term, None))
    clock.shift(1)
    run_a_pass(leader)
    assert leader.get_jobs() == []


TRIGGERS = {
    "cron": lambda start: {"trigger": "cron", "minute": 0, "start_date": start},
    "interval": lambda start: {"trigger": "interval", "hours": 1, "start_date": start},
    "object": lambda start: {"trigger": IntervalTrigger(hours=1, start_date=start, timezone=UTC)},
    "combined": lambda start: {"trigger": OrTrigger([CronTrigger(minute=0, start_date=start, timezone=UTC)])},
}


@pytest.mark.parametrize(
    ("trigger", "delay", "shared"),
    [*((name, DAY, name == "cron") for name in TRIGGERS), ("cron", DAY, False), ("interval", HOUR, False)],
)
def test_job_does_not_run_before_a_start_date_from_the_clock(new, clock, trigger, delay, shared):
    def deploy(start):
        scheduler = new(shared=shared)
        scheduler.add_job(note, replace_existing=True, **TRIGGERS[trigger](start))
        run_a_pass(leading(scheduler))
        return scheduler

    first = deploy(None)
    clock.shift(HOUR)
    until(lambda: ran)
    first.shutdown()
    clock.shift(60)
    start = datetime.now(UTC) + delay
    (job,) = deploy(start).get_jobs()
    assert start <= job.next_run_time <= start + HOUR


@pytest.mark.parametrize("trigger", ["interval", "object"])
def test_default_start_date_does_not_postpone_an_interval(new, clock, trigger):
    for _ in range(2):
        scheduler = new()
        scheduler.add_job(note, **TRIGGERS[trigger](None))
        run_a_pass(leading(scheduler))
        clock.shift(0 if ran else HOUR + timedelta(minutes=1))
        until(lambda: ran)
        (job,) = scheduler.get_jobs()
        scheduler.shutdown()
    assert job.next_run_time == NOW + 2 * HOUR


def test_start_up_can_add_a_job_that_it_does_not_see(new, old, clock):
    """Applications add a job unless `get_jobs` lists it, which leaves out one whose function has moved."""
    leading(declare(new(shared=True), added_later)).shutdown()
    scheduler = leading(old())
    assert scheduler.get_jobs() == []
    scheduler.add_job(note, "cron", minute=0, id="report")
    clock.shift(HOUR)
    until(lambda: ran == [None])


@pytest.mark.parametrize("asks_because_of", ["declared job", "unrunnable job"])
def test_store_is_not_used_after_shutdown(new, old, clock, monkeypatch, asks_because_of):
    def shut_down_meanwhile(_):
        scheduler.shutdown(wait=False)
        event.listen(store.engine, "connect", lambda *_: note("connected"))
        return set()

    declare(new(shared=True), added_later, "other").start(paused=True)
    clock.shift(HOUR)
    scheduler = declare(old()) if asks_because_of == "declared job" else old()
    store = scheduler._jobstores["default"]
    monkeypatch.setattr(JobLeader, "newer_versions", shut_down_meanwhile)
    scheduler.start(paused=True)
    thread = scheduler._thread
    monkeypatch.setattr(thread, "join", lambda: None)  # `shutdown` runs on this thread
    scheduler.resume()
    until(lambda: not thread.is_alive())
    assert not scheduler.running
    assert ran == []


def test_new_leader_does_not_restore_a_one_off_job_that_has_run(new):
    other, standby = leading(new(shared=True)), new(shared=True)
    standby.add_job(note, id="warm-up", replace_existing=True, misfire_grace_time=None)
    standby.start()
    other.wakeup()
    until(lambda: ran == [None] and not other.get_jobs())
    other.shutdown()
    until(lambda: standby._leader.leads)
    run_a_pass(standby)
    assert (ran, standby.get_jobs(), standby._declared) == ([None], [], {})
