"""Programs that handle SIGTERM themselves, as the manual of 0.6.0 did."""

import os
import subprocess
import sys
import time

import pytest

import incumbent

BLOCKING = """
import os
import signal
import sys
import time
from contextlib import contextmanager

import incumbent


@contextmanager
def uninterrupted():
    received = []
    previous = signal.signal(signal.SIGTERM, lambda *_: received.append(True))
    try:
        yield
    finally:
        signal.signal(signal.SIGTERM, previous)
        if received:
            sys.exit()


def work(term):
    while True:
        term.check()
        with uninterrupted():
            print("job started", flush=True)
            time.sleep(1)
            print("job finished", flush=True)


signal.signal(signal.SIGTERM, lambda *_: sys.exit())
incumbent.Client(os.environ["INCUMBENT_URL"]).election("jobs").run(work)
"""
INTERRUPTED = (
    BLOCKING.partition("def work")[0]
    + """
def work(term):
    try:
        print("job started", flush=True)
        time.sleep(60)
    finally:
        print("cleaning up", flush=True)
"""
    + BLOCKING[BLOCKING.index("\nsignal.signal") :]
)
SCHEDULED = (
    BLOCKING.replace("work(term)", "work(tick, term)")
    .replace("while True", "if True")
    .replace('election("jobs")', 'schedule("jobs", every=0.2)')
)
ASYNC = """
import asyncio, os, signal, incumbent

async def main():
    busy, stopping = asyncio.Lock(), asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stopping.set)

    async def work(term):
        while True:
            async with busy:
                print("job started", flush=True)
                await asyncio.sleep(1)
                print("job finished", flush=True)

    async with asyncio.TaskGroup() as tasks:
        campaigning = tasks.create_task(client.election("jobs").run_async(work))
        await stopping.wait()
        async with busy:
            campaigning.cancel()

client = incumbent.Client(os.environ["INCUMBENT_URL"])
asyncio.run(main())
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("program", "name", "last_line"),
    [
        pytest.param(BLOCKING, "jobs", "job finished", id="blocking"),
        pytest.param(INTERRUPTED, "jobs", "cleaning up", id="interrupted"),
        pytest.param(SCHEDULED, "schedule/jobs", "job finished", id="scheduled"),
        pytest.param(ASYNC, "jobs", "job finished", id="async"),
    ],
)
def test_sigterm_stops_the_leader_and_a_waiting_candidate_cleanly(program, name, last_line, tmp_path):
    url = f"local://{tmp_path}/election"

    def start():
        command = [sys.executable, "-c", program]
        return subprocess.Popen(
            command, stdout=subprocess.PIPE, text=True, env=os.environ | {"INCUMBENT_URL": url}
        )

    with start() as leader, incumbent.blocking.connect(url) as cluster:
        assert leader.stdout.readline() == "job started\n"
        election = cluster.election(name)
        with start() as waiting:
            try:
                while len(election.candidates()) < 2:
                    time.sleep(0.02)
                waiting.terminate()
                assert (waiting.stdout.read(), waiting.wait()) == ("", 0)
                leader.terminate()
                assert (leader.stdout.read().splitlines()[-1], leader.wait()) == (last_line, 0)
            finally:
                leader.kill()
                waiting.kill()
        assert election.candidates() == ()
