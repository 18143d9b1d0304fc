"""A run that waits for a pool's thread when its term ends is due again, and doesn't begin on the former leader."""

import asyncio
import concurrent.futures
import threading
from datetime import UTC, datetime, timedelta

import pytest
from apscheduler.events import EVENT_JOB_MAX_INSTANCES
from apscheduler.executors.pool import ThreadPoolExecutor

from incumbent.contrib import unstarted_ticks
from incumbent.contrib.apscheduler import AsyncIOScheduler
from incumbent.contrib.pytest import election_engine
from incumbent.contrib.tick_record import LastTick, TickRecord
from incumbent.leadership.term import notice_of
from tests.contrib.differential import until
from tests.contrib.schedulers import leading, new, note, ran
from tests.contrib.test_unstarted_ticks import BYTES_MAX, record_after, triggers

__all__ = ["election_engine", "new"]
may_finish = threading.Event()


@pytest.fixture(autouse=True)
def _hold_the_thread(new, monkeypatch):
    monkeypatch.setattr(unstarted_ticks, "READ_AGAIN_S_MIN", 0.01)
    may_finish.clear()
    yield
    may_finish.set()


def blocks():
    note("blocks")
    may_finish.wait(60)


def add_jobs(scheduler, due, kind="recurring"):
    for job_id, function in (("a", blocks), ("b", note)):
        scheduler.add_job(function, id=job_id, next_run_time=due, max_instances=2, **triggers(due)[kind])
    scheduler.modify_job("b", max_instances=1)


def with_a_queued_run(new, due, kind="recurring", *, shared=False, pool=ThreadPoolExecutor):
    scheduler = new(shared=shared, executors={"default": pool(1)}, handover_timeout=0)
    add_jobs(scheduler, due, kind)
    scheduler.start()
    until(lambda: ran and scheduler._count_runs()["b"])
    return scheduler


def empty_the_queue(scheduler):
    may_finish.set()
    scheduler._executors["default"]._pool.shutdown()


@pytest.fixture
def due():
    return datetime.now(UTC).replace(microsecond=0) - timedelta(seconds=5)


@pytest.mark.slow
@pytest.mark.parametrize("stop", ["shutdown", "resignation", "lost lease"])
@pytest.mark.parametrize("shared", [False, True])
@pytest.mark.parametrize("kind", ["recurring", "one-off"])
def test_queued_run_moves_to_the_successor(new, election_engine, due, kind, shared, stop):
    """P78."""
    one = with_a_queued_run(new, due, kind, shared=shared)
    if stop == "shutdown":
        one.shutdown(wait=False)
    else:
        if stop == "lost lease":
            election_engine.pass_time(300)
        one._leader.resign("the test", 3600)
    until(lambda: one._leader.term is None)
    two = new(shared=shared)
    if not shared:
        add_jobs(two, due, kind)
    two.start()
    until(lambda: None in ran)
    empty_the_queue(one)
    two.shutdown()
    assert ran == ["blocks", None]
    assert one._executors["default"]._instances == {}


@pytest.mark.slow
@pytest.mark.parametrize("kind", triggers(None))
def test_queued_run_begins_once_if_its_process_leads_again(new, due, kind):
    scheduler = with_a_queued_run(new, due, kind)
    term = scheduler.term
    scheduler._leader.resign("the test", 3600)
    until(lambda: scheduler._leader.term is None)
    scheduler._leader.resign("", 0)
    until(lambda: scheduler._leader.term not in (None, term) and scheduler._count_runs()["b"])
    empty_the_queue(scheduler)
    assert ran == ["blocks", None]


@pytest.mark.slow
def test_queued_run_is_due_again_after_it_has_prevented_a_later_one(new, due):
    one = with_a_queued_run(new, due, shared=True)
    skipped = threading.Event()
    one.add_listener(lambda _: skipped.set(), EVENT_JOB_MAX_INSTANCES)
    one.modify_job("b", next_run_time=due + timedelta(seconds=1))
    until(skipped.is_set)
    until(lambda: one._leader._record.last["b"].ran and not one._leader._record.unsaved)
    one.shutdown(wait=False)
    two = leading(new(shared=True))
    until(lambda: None in ran)
    empty_the_queue(one)
    two.shutdown()
    assert ran == ["blocks", None]


@pytest.mark.slow
@pytest.mark.parametrize("stop", ["notice", "lost lease"])
def test_free_thread_begins_no_run_before_the_leader_has_noticed(new, election_engine, due, stop):
    scheduler = with_a_queued_run(new, due)
    term = scheduler.term
    with scheduler._leader.acting():  # the leader's thread waits for this step
        if stop == "notice":
            notice_of(term).give_finally()
        else:
            election_engine.pass_time(300)
            until(lambda: not term.is_valid)
        empty_the_queue(scheduler)
        scheduler.pause()
    assert ran == ["blocks"]


def shut_down_and_wait(scheduler):
    """Free the pool's thread only after the scheduler has decided about the queued run."""
    with concurrent.futures.ThreadPoolExecutor(1) as helper:
        stopping = helper.submit(scheduler.shutdown)
        until(lambda: not scheduler.running)
        may_finish.set()
        stopping.result()


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["one-off", "last run"])
def test_shutdown_waits_for_a_queued_run_that_no_other_process_may_have(new, due, kind):
    shut_down_and_wait(with_a_queued_run(new, due, kind))
    assert ran == ["blocks", None]
    two = new()
    add_jobs(two, due, kind)
    leading(two)
    until(lambda: not two.get_jobs())
    two.shutdown()
    assert ran == ["blocks", None]


@pytest.mark.slow
@pytest.mark.parametrize(("kind", "shared"), [("recurring", False), ("one-off", True)])
def test_shutdown_does_not_wait_for_a_queued_run_that_the_successor_has(new, due, kind, shared):
    shut_down_and_wait(with_a_queued_run(new, due, kind, shared=shared))
    assert ran == ["blocks"]
    two = new(shared=shared)
    if not shared:
        add_jobs(two, due, kind)
    two.start()
    until(lambda: None in ran)


@pytest.mark.slow
def test_shutdown_begins_no_run_after_a_lost_lease(new, election_engine, due):
    scheduler = with_a_queued_run(new, due, "one-off")
    term = scheduler.term
    with concurrent.futures.ThreadPoolExecutor(1) as helper:
        with scheduler._leader.acting():  # the leader's thread waits for this step
            election_engine.pass_time(300)
            until(lambda: not term.is_valid)
            stopping = helper.submit(scheduler.shutdown)
            until(scheduler._leader._stopped.is_set)
        may_finish.set()
        stopping.result()
    assert ran == ["blocks"]


@pytest.mark.slow
async def test_run_in_the_queue_of_an_event_loop_moves_to_the_successor(new, due):
    """P78."""
    pool = concurrent.futures.ThreadPoolExecutor(1)
    asyncio.get_running_loop().set_default_executor(pool)
    one = new(kind=AsyncIOScheduler, handover_timeout=0)
    two = new()
    add_jobs(one, due)
    add_jobs(two, due)
    executor_of = one._lookup_executor
    with concurrent.futures.ThreadPoolExecutor(1) as helper:
        wait = asyncio.get_running_loop().run_in_executor
        one.start()
        await wait(helper, until, lambda: ran and len(executor_of("default")._pending_futures) == 2)
        await wait(helper, one.shutdown)
        await wait(helper, two.start)
        await wait(helper, until, lambda: None in ran and not executor_of("default")._pending_futures)
    may_finish.set()
    pool.shutdown()
    two.shutdown()
    assert ran == ["blocks", None]
    assert executor_of("default")._instances == {}


class OtherPool(ThreadPoolExecutor):
    """Stands for an executor that this package doesn't know."""


@pytest.mark.slow
def test_other_executors_keep_their_runs(new, due):
    """P78."""
    one = with_a_queued_run(new, due, shared=True, pool=OtherPool)
    one.shutdown(wait=False)
    two = leading(new(shared=True))
    empty_the_queue(one)
    assert ran == ["blocks", None]
    assert not two._leader.due_again()


@pytest.mark.parametrize(
    ("withdrawn", "last"), [((7,), 6), ((6, 7), 5), ((5, 7), 6), ((5, 6), 7), ((5, 6, 7), 4)]
)
def test_only_the_ticks_after_the_last_one_that_began_are_reported(withdrawn, last):
    """P78."""
    record = TickRecord("jobs", tuple)
    ticks = {}
    for at in (4, 5, 6, 7):
        record.begin({"a": LastTick(at, token="1")})
        ticks[at] = record.queued("a", at)
    report = record.never_began([ticks[at] for at in withdrawn])
    assert record_after(record.dump(BYTES_MAX), {"1": report}).last["a"].at == last
