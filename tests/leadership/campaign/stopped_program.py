"""Runs one kind of work, ready for one way to stop it: `URL KIND WAY DUE`.

The work ends a moment after it has been told, and then creates the file `done`. Work that isn't scheduled starts again unless that exists.
"""

import asyncio
import math
import os
import signal
import sys
import threading
import time
from functools import partial
from pathlib import Path

import incumbent
from incumbent.contrib.fastapi import leader_lifespan, schedule_lifespan
from incumbent.recipes.blocking import Ring

URL, KIND, WAY, DUE = sys.argv[1:]
DONE = Path("done")
LAST_STEP_S = 0.3
client = incumbent.Client(URL)


def say(text):
    os.write(1, f"{text}\n".encode())


def once(after):
    return float(DUE) if after < float(DUE) else math.inf


def clock():
    """The job is due as soon as the test has created the file `due`."""
    return float(DUE) + (0 if Path("due").exists() else -1)


def finish(term):
    term.check()
    DONE.touch()
    say("finished")


def polls(term):
    is_new = KIND.endswith("job") or not DONE.exists()
    if not term.handover_requested and is_new:
        say("started")
    while not term.handover_requested:
        time.sleep(0.01)
    if is_new:
        time.sleep(LAST_STEP_S)
        finish(term)


async def awaits(term):
    is_new = KIND.endswith("job") or not DONE.exists()
    if not term.handover_requested and is_new:
        say("started")
    await term.wait_handover()
    if is_new:
        await asyncio.sleep(LAST_STEP_S)
        finish(term)


def holds(hold):
    with hold as value:
        polls(getattr(value, "term", value))


async def holds_async(hold):
    async with hold as value:
        await awaits(getattr(value, "term", value))


async def holds_and_stays(hold):
    """Like Ctrl-C, a SystemExit that arrives while asyncio closes its loop makes Python print a traceback."""
    await holds_async(hold)
    await asyncio.sleep(999)


def schedule():
    return incumbent.recipes.blocking.Schedule(client, "x", at=once, wall=clock)


def in_task(function, *arguments):
    return lambda: asyncio.run(function(*arguments))


BLOCKS = {
    "campaign": lambda: client.election("x").campaign(),
    "lock": lambda: client.lock("x"),
    "semaphore": lambda: client.semaphore("x", 1),
}
RUNS = {
    "job": lambda: schedule().run(lambda _, term: polls(term)),
    "async job": lambda: asyncio.run(schedule().run_async(lambda _, term: awaits(term))),
    "run": lambda: client.election("x").run(polls),
    "async run": lambda: asyncio.run(client.election("x").run_async(awaits)),
    "ring": lambda: Ring(client, "x", node=str(os.getpid())).serve(polls),
}


def block():
    hold = BLOCKS[KIND.removeprefix("async ")]()
    return in_task(holds_and_stays, hold) if KIND.startswith("async") else partial(holds, hold)


def lifespan():
    work = awaits if KIND.startswith("async") else partial(asyncio.to_thread, polls)
    if KIND.endswith("job"):
        return schedule_lifespan(client, "x", lambda _, term: work(term), every=0.2)
    if KIND.endswith("run"):
        return leader_lifespan(client, "x", lambda term: work(term))  # noqa: PLW0108  - only a lambda may wrap `to_thread`
    hold = BLOCKS[KIND.removeprefix("async ")]()
    holder = holds_async if KIND.startswith("async") else partial(asyncio.to_thread, holds)
    return leader_lifespan(client, f"own-{os.getpid()}", lambda _: holder(hold))


async def serve():
    """Like uvicorn, it exits without any clean-up once the lifespan has ended."""
    stopping = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stopping.set)
    async with lifespan()(None):
        await stopping.wait()
    os._exit(0)


if WAY == "stop_on_sigterm":
    incumbent.stop_on_sigterm()
if WAY == "lifespan":
    asyncio.run(serve())
elif KIND in RUNS:
    RUNS[KIND]()
    say("returned")
elif WAY == "SIGTERM":
    threading.Thread(target=block()).start()
    client.schedule("another", every="1d").run(print)
else:
    block()()
time.sleep(999)
