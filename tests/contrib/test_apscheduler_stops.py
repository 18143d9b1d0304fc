"""A running APScheduler job is notified and can finish, however the stop arrives."""

import asyncio
import threading
import time
from functools import partial

import pytest

import incumbent.blocking
from incumbent.contrib import job_leader
from incumbent.contrib.apscheduler import AsyncIOScheduler, BackgroundScheduler
from incumbent.contrib.pytest import election_engine
from tests.contrib.differential import until
from tests.contrib.schedulers import leading, new, note, ran

__all__ = ["election_engine", "new"]
pytestmark = pytest.mark.slow
LAST_STEP_S = 0.3


@pytest.fixture
def operations(election_engine):
    with incumbent.blocking.connect(election_engine.url) as operator:
        yield operator.election("jobs").operations


def polls(scheduler):
    term = scheduler.term
    note("began")
    until(lambda: term.handover_requested)
    time.sleep(LAST_STEP_S)
    note("finished")


async def awaits(scheduler):
    term = scheduler.term
    note("began")
    await term.wait_handover()
    await asyncio.sleep(LAST_STEP_S)
    note("finished")


@pytest.mark.parametrize(
    "stop", ["shutdown", "shutdown without waiting", "pause", "handover", "drain", "resign"]
)
@pytest.mark.parametrize(
    ("kind", "job"), [(BackgroundScheduler, polls), (AsyncIOScheduler, polls), (AsyncIOScheduler, awaits)]
)
async def test_job_is_notified_and_finishes_before_the_next_leader_begins(new, operations, kind, job, stop):
    scheduler = new(kind=kind)
    scheduler.add_job(job, args=[scheduler], id="job")
    standby = new()
    standby.add_job(note, args=["next leader"], id="other")
    scheduler.start()
    await asyncio.to_thread(until, lambda: ran)
    await asyncio.to_thread(standby.start)
    stops = {
        "shutdown": scheduler.shutdown,
        "shutdown without waiting": partial(scheduler.shutdown, wait=False),
        "pause": scheduler.pause,
        "handover": partial(operations.handover, warm_s=30, drain_s=30),
        "drain": partial(operations.drain, scheduler.term.candidate),
        "resign": operations.resign,
    }
    await asyncio.to_thread(stops[stop])
    if stop == "shutdown":
        assert "finished" in ran
    await asyncio.to_thread(until, lambda: "next leader" in ran)
    assert ran == ["began", "finished", "next leader"]
    if scheduler.running:
        await asyncio.to_thread(scheduler.shutdown)


@pytest.mark.parametrize(("drain_s", "finishes"), [(30, True), (0.1, False)])
def test_job_gets_the_drain_time_of_a_handover(new, operations, monkeypatch, drain_s, finishes):
    monkeypatch.setattr(job_leader, "STOP_GRACE_S", 0.0)
    scheduler = new()
    has_followed = threading.Event()

    def job():
        term = scheduler.term
        note("began")
        until(lambda: term.handover_requested)
        note(not has_followed.wait(1 if finishes else 30) and term.is_valid)

    scheduler.add_job(job, id="job")
    leading(scheduler)
    until(lambda: ran)
    standby = new()
    standby.add_job(has_followed.set, id="other")
    standby.start()
    operations.handover(warm_s=30, drain_s=drain_s)
    until(lambda: len(ran) == 2)
    assert ran == ["began", finishes]
