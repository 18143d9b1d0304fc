"""`AsyncIOScheduler` runs jobs and listeners on the event loop, and never makes it wait for the engine."""

import asyncio
import contextvars
import threading

import pytest
from apscheduler.events import EVENT_JOB_ERROR, EVENT_JOB_EXECUTED, EVENT_JOB_REMOVED, EVENT_JOB_SUBMITTED

from incumbent.contrib import job_leader
from incumbent.contrib.apscheduler import AsyncIOScheduler, event_loop
from incumbent.contrib.pytest import election_engine
from incumbent.contrib.tick_record import TickCell
from tests.contrib.differential import until
from tests.contrib.schedulers import leading, new, note, ran

__all__ = ["election_engine", "new"]
pytestmark = pytest.mark.slow

request_id = contextvars.ContextVar("request_id")


def eventually(condition):
    return asyncio.to_thread(until, condition)


async def note_on_loop():
    note((asyncio.get_running_loop(), request_id.get(None)))


async def test_jobs_and_listeners_run_on_the_loop(new):
    scheduler, events, loop = new(kind=AsyncIOScheduler), [], asyncio.get_running_loop()
    scheduler.add_listener(lambda event: events.append((event.code, asyncio.get_running_loop())))
    scheduler.add_job(note_on_loop)
    request_id.set("start-up")
    scheduler.start()
    await eventually(lambda: {(EVENT_JOB_EXECUTED, loop), (EVENT_JOB_REMOVED, loop)} <= set(events))
    assert events.index((EVENT_JOB_SUBMITTED, loop)) < events.index((EVENT_JOB_EXECUTED, loop))
    scheduler.add_job(note, args=["in a thread"])
    await eventually(lambda: len(ran) == 2)
    scheduler.shutdown()
    assert ran == [(loop, "start-up"), "in a thread"]


async def test_loop_runs_while_the_engine_does_not_respond(new, monkeypatch):
    writing, responds, write = threading.Event(), threading.Event(), TickCell.write

    async def slow_write(cell, value):
        writing.set()
        await asyncio.to_thread(responds.wait, 30)
        await write(cell, value)

    monkeypatch.setattr(TickCell, "write", slow_write)
    scheduler = new(kind=AsyncIOScheduler)
    scheduler.add_job(note)
    scheduler.start()
    await eventually(writing.is_set)
    scheduler.add_job(note, "interval", hours=1)
    scheduler.shutdown()
    await eventually(lambda: not scheduler.running)
    assert scheduler._leader.term.is_valid  # so the write has not timed out
    responds.set()


async def test_start_does_not_wait_for_the_engine_and_logs_a_rejection(new, caplog):
    scheduler = new("memory://unknown", kind=AsyncIOScheduler)
    scheduler.start()
    await eventually(lambda: "in-memory engine" in caplog.text)
    scheduler.shutdown()


async def test_shutdown_cancels_coroutines_after_the_grace_period_and_hands_over(new):
    async def forever():
        note("began")
        await asyncio.Event().wait()

    scheduler = new(kind=AsyncIOScheduler, handover_timeout=0.2)
    scheduler.add_listener(lambda event: note(type(event.exception)), EVENT_JOB_ERROR)
    scheduler.add_job(forever, id="forever")
    scheduler.start()
    await eventually(lambda: ran)
    scheduler.shutdown()
    await asyncio.to_thread(leading, new())
    await eventually(lambda: len(ran) == 2)
    assert ran == ["began", asyncio.CancelledError]


@pytest.mark.parametrize("waits", [False, True])
async def test_shutdown_hands_over_after_the_jobs_in_threads(new, caplog, waits):
    def work():
        note("began")
        may_end.wait(30)
        note("ended")

    scheduler, may_end = new(kind=AsyncIOScheduler, handover_timeout="1h"), threading.Event()
    scheduler.add_job(work, id="work")
    scheduler.start()
    await eventually(lambda: ran)
    stopping = asyncio.create_task(asyncio.to_thread(scheduler.shutdown)) if waits else scheduler.shutdown()
    await eventually(lambda: not scheduler.running)
    standby = new()
    standby.add_job(note, args=["standby"])
    await asyncio.to_thread(standby.start)
    await asyncio.sleep(0.3)
    assert not (waits and stopping.done())
    may_end.set()
    if waits:
        await stopping
        assert scheduler._leader.term is None
    await eventually(lambda: len(ran) == 3)
    assert ran == ["began", "ended", "standby"]
    assert "may be lost" not in caplog.text


async def test_job_that_still_runs_in_a_thread_at_the_handover_is_reported(new, caplog):
    scheduler, may_end = new(kind=AsyncIOScheduler, handover_timeout=0.3), threading.Event()
    scheduler.add_job(lambda: (note(), may_end.wait(30)), id="work")
    scheduler.start()
    await eventually(lambda: ran)
    scheduler.shutdown()
    await asyncio.to_thread(leading, new())
    may_end.set()
    assert "count toward the next leader's max_instances: work" in caplog.text
    assert "the tick of work at" in caplog.text


async def test_leader_whose_loop_is_blocked_leaves_its_runs_to_a_standby(new, monkeypatch, caplog):
    blocked, standby = new(kind=AsyncIOScheduler), new()
    blocked.start()
    await eventually(lambda: blocked._checked_at)
    monkeypatch.setattr(event_loop, "STEP_S_MAX", 0.3)
    standby.add_job(note, args=["standby"], id="once")
    standby.start()
    until(lambda: ran == ["standby"])
    assert "resigning: the event loop has not woken the scheduler" in caplog.text
    blocked.shutdown()


def test_scheduler_starts_again_on_another_loop(new):
    """As an application's tests do, with one loop for each test."""
    scheduler = new(kind=AsyncIOScheduler)

    async def serve(name):
        scheduler.start()
        scheduler.add_job(note_on_loop, id=name)
        await eventually(lambda: len(ran) == int(name))
        scheduler.shutdown()

    for name in "12":
        asyncio.run(serve(name))
    assert len({loop for loop, _ in ran}) == 2


def test_leader_whose_loop_ends_without_shutdown_resigns(new, monkeypatch, caplog):
    monkeypatch.setattr(job_leader, "STANDBY_LOOK_S", 0.02)
    scheduler = new(kind=AsyncIOScheduler)

    async def serve():
        scheduler.start()
        await eventually(lambda: scheduler._leader.leads)

    asyncio.run(serve())
    leading(new())
    scheduler.state = 0  # ends its thread; `shutdown` needs the loop
    assert "resigning: the event loop is not running" in caplog.text


@pytest.mark.parametrize("options", [{}, {"kind": AsyncIOScheduler}])
@pytest.mark.parametrize("code", [EVENT_JOB_ERROR, EVENT_JOB_EXECUTED])
async def test_job_fails_if_it_returns_a_coroutine_but_not_a_future(new, options, code, caplog):
    scheduler, events = new(**options), []
    result = note_on_loop() if code == EVENT_JOB_ERROR else asyncio.Future()
    scheduler.add_listener(events.append, EVENT_JOB_ERROR | EVENT_JOB_EXECUTED)
    scheduler.add_job(lambda: result, id="job")
    scheduler.start()
    await eventually(lambda: events)
    scheduler.shutdown()
    assert [event.code for event in events] == [code]
    assert ("func: returned a coroutine" in caplog.text) == (code == EVENT_JOB_ERROR)
