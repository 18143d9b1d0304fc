"""A running APScheduler job is notified and can finish, however the stop arrives."""

import asyncio
import signal
import subprocess
import sys
import threading
import time
from functools import partial

import pytest

import incumbent.blocking
from incumbent.contrib.apscheduler import AsyncIOScheduler, BackgroundScheduler
from incumbent.contrib.pytest import election_engine
from incumbent.leadership.notice import process_stop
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
    monkeypatch.setattr(process_stop, "grace_s", 0.0)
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


PROGRAM = """
import asyncio, sys, time
from incumbent.contrib import apscheduler

scheduler = getattr(apscheduler, sys.argv[1])(sys.argv[2], "jobs")

@scheduler.scheduled_job("date", id="job", misfire_grace_time=None)
def job():
    term = scheduler.term
    print("began", flush=True)
    while not term.handover_requested:
        time.sleep(0.01)
    time.sleep(0.3)
    term.check()
    print("finished", flush=True)

async def serve():
    scheduler.start()
    await asyncio.sleep(60)

if sys.argv[1] == "AsyncIOScheduler":
    asyncio.run(serve())
else:
    scheduler.start()
    time.sleep(60)
"""


@pytest.mark.linux
@pytest.mark.parametrize("kind", ["BlockingScheduler", "BackgroundScheduler", "AsyncIOScheduler"])
def test_sigterm_without_a_handler_lets_the_job_finish(kind, tmp_path):
    command = [sys.executable, "-c", PROGRAM, kind, f"local://{tmp_path}"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout.readline() == "began\n"
            process.terminate()
            assert (process.wait(30), process.stdout.read()) == (-signal.SIGTERM, "finished\n")
        finally:
            process.kill()


@pytest.mark.parametrize("kind", [BackgroundScheduler, AsyncIOScheduler])
@pytest.mark.parametrize("handler", [signal.SIG_DFL, signal.SIG_IGN])
@pytest.mark.usefixtures("no_sigterm_handler")
async def test_sigterm_is_only_handled_while_the_scheduler_runs_and_the_program_does_not(new, kind, handler):
    signal.signal(signal.SIGTERM, handler)
    scheduler = new(kind=kind)
    scheduler.start()
    assert (signal.getsignal(signal.SIGTERM) is handler) == (handler is signal.SIG_IGN)
    if kind is AsyncIOScheduler:
        await asyncio.to_thread(scheduler.shutdown)
        await asyncio.sleep(0)  # the loop removes the handler, and awaiting a finished thread doesn't yield
    else:
        scheduler.shutdown()
    assert signal.getsignal(signal.SIGTERM) is handler
