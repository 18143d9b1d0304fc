"""A run in the main thread handles SIGTERM if the program doesn't, and only while it runs."""

import asyncio
import os
import signal
import subprocess
import sys
import threading

import pytest

import incumbent
from incumbent.leadership.campaign import shutdown
from tests.guardian.harness import PATIENCE_S

pytestmark = pytest.mark.usefixtures("no_sigterm_handler")


def handler():
    return signal.getsignal(signal.SIGTERM)


def own_handler(*_):
    pass


@pytest.fixture
def client(tmp_path):
    with incumbent.Client(tmp_path / "engine") as client:
        yield client


def blocking(client, work):
    return client.election("e").run(lambda _: work())


def in_a_task(client, work):
    async def awaited(_):
        return work()

    return asyncio.run(client.election("e").run_async(awaited))


FORMS = pytest.mark.parametrize("run", [blocking, in_a_task])


@FORMS
def test_the_handler_and_its_thread_only_exist_during_the_run(run, client, monkeypatch):
    supervise, has_ended = shutdown._shutdown._supervise, threading.Event()
    monkeypatch.setattr(
        shutdown._shutdown, "_supervise", lambda requests: supervise(requests) or has_ended.set()
    )
    assert callable(run(client, handler))
    assert handler() is signal.SIG_DFL
    assert has_ended.wait(PATIENCE_S)


@FORMS
@pytest.mark.parametrize("own", [own_handler, signal.SIG_IGN])
def test_a_handler_of_the_program_is_not_replaced(run, own, client):
    signal.signal(signal.SIGTERM, own)
    assert run(client, handler) is own
    assert handler() is own


@FORMS
def test_a_handler_that_the_work_sets_remains(run, client):
    run(client, lambda: signal.signal(signal.SIGTERM, own_handler))
    assert handler() is own_handler


async def test_a_run_on_an_async_cluster_handles_the_signal_too(tmp_path):
    async def work(_):
        return handler()

    async with incumbent.connect(tmp_path) as cluster:
        assert callable(await cluster.election("e").run(work))
    assert handler() is signal.SIG_DFL


async def test_the_handler_remains_until_the_last_run_has_ended(client):
    began = asyncio.Event()

    async def waits(_):
        began.set()
        await asyncio.Event().wait()

    longer = asyncio.create_task(client.election("longer").run_async(waits))
    await began.wait()
    await client.election("shorter").run_async(lambda _: asyncio.sleep(0))
    assert callable(handler())
    longer.cancel()
    await asyncio.wait([longer])
    assert handler() is signal.SIG_DFL


@pytest.mark.parametrize("kind", ["election", "schedule"])
async def test_a_server_that_starts_next_finds_the_handler(kind, client):
    runner = client.election("e") if kind == "election" else client.schedule("s", every="1d")
    running = asyncio.create_task(runner.run_async(lambda *_: asyncio.Event().wait()))
    await asyncio.sleep(0)
    assert callable(handler())
    running.cancel()
    await asyncio.wait([running])


def test_each_job_gets_the_handler_back_that_an_earlier_one_has_removed(client):
    found = []

    def job(*_):
        found.append(signal.signal(signal.SIGTERM, signal.SIG_DFL))
        if len(found) == 2:
            raise KeyError

    with pytest.raises(KeyError):
        client.schedule("s", every=0.01, on_error="raise").run(job)
    assert all(map(callable, found))


async def test_a_run_in_another_thread_sets_no_handler(client):
    assert await asyncio.to_thread(blocking, client, handler) is signal.SIG_DFL


HEAD = """
import asyncio, faulthandler, os, signal, sys, time, incumbent
from incumbent.leadership.notice import process_stop
client = incumbent.Client(f"local://{os.getcwd()}/engine")
election = client.election("e")
def stops(term):
    term.handover_requested
    os.kill(os.getpid(), signal.SIGTERM)
    while not term.handover_requested:
        time.sleep(0.01)
    print("finished")
"""
PROGRAMS = {
    "its buffered output is kept, and no further code runs": (
        "try: election.run(stops)\nfinally: print('continued')",
        -signal.SIGTERM,
        "finished\n",
    ),
    "work that exits with its term": (
        "process_stop.grace_s = 0.3; election.run(stops, exit_with_term=True)",
        -signal.SIGTERM,
        "finished\n",
    ),
    "work that never ends": (
        "process_stop.grace_s = 0.1; election.run(lambda term: stops(term) or time.sleep(999))",
        -signal.SIGTERM,
        "finished\n",
    ),
    "a server that raises the signal again after its own shutdown": (
        """
def serves(term):
    previous = signal.signal(signal.SIGTERM, lambda *_: print("own"))
    signal.raise_signal(signal.SIGTERM)
    signal.signal(signal.SIGTERM, previous)
    signal.raise_signal(signal.SIGTERM)
election.run(serves)
""",
        -signal.SIGTERM,
        "own\n",
    ),
    "a program that puts our handler back after the run": (
        """
ours = election.run(lambda _: signal.signal(signal.SIGTERM, print))
signal.signal(signal.SIGTERM, ours)
signal.raise_signal(signal.SIGTERM)
""",
        -signal.SIGTERM,
        "",
    ),
    "a handler that calls the previous one": (
        """
def work(term):
    previous = signal.signal(signal.SIGTERM, lambda *arguments: previous(*arguments))
    signal.raise_signal(signal.SIGTERM)
    print(term.handover_requested)
election.run(work)
""",
        0,
        "False\n",
    ),
    "a lock inside work that never reads its own flag": (
        """
async def work(_):
    async with client.lock("l") as term:
        term.handover_requested
        signal.raise_signal(signal.SIGTERM)
        await asyncio.sleep(0.3)
        print(term.handover_requested)
    await asyncio.Event().wait()
asyncio.run(election.run_async(work))
""",
        -signal.SIGTERM,
        "True\n",
    ),
    "a handler in C": (
        """
faulthandler.register(signal.SIGTERM)
election.run(lambda term: signal.raise_signal(signal.SIGTERM) or print(term.handover_requested))
""",
        0,
        "False\n",
    ),
    "a handler in C that the work sets": (
        """
election.run(lambda _: faulthandler.register(signal.SIGTERM))
signal.raise_signal(signal.SIGTERM)
""",
        0,
        "",
    ),
}


def run_program(program, tmp_path):
    return subprocess.run(
        [sys.executable, "-c", HEAD + program],
        cwd=tmp_path,
        env={name: value for name, value in os.environ.items() if name != "PYTHONUNBUFFERED"},
        capture_output=True,
        text=True,
        timeout=PATIENCE_S,
        check=False,
    )


@pytest.mark.slow
@pytest.mark.linux
@pytest.mark.parametrize("form", PROGRAMS)
def test_the_process_ends_as_it_would_have_without_the_handler(form, tmp_path):
    program, code, output = PROGRAMS[form]
    done = run_program(program, tmp_path)
    assert (done.returncode, done.stdout) == (code, output), done.stderr


@pytest.mark.slow
@pytest.mark.linux
def test_background_work_finishes_although_the_main_code_ends_after_the_signal(tmp_path):
    """As with a `BackgroundScheduler` beside `uvicorn.run`, which passes the signal on and then returns."""
    program = """
import threading
from incumbent.leadership.campaign.shutdown import DefaultSigterm
def work(term):
    stops(term)
    time.sleep(0.3)
    print("saved")
with DefaultSigterm():
    threading.Thread(target=election.run, args=[work], daemon=True).start()
    while not process_stop.is_requested:
        time.sleep(0.01)
"""
    done = run_program(program, tmp_path)
    assert (done.stdout, done.stderr) == ("finished\nsaved\n", "")
    assert done.returncode in (-signal.SIGTERM, 143)
