"""A worker of any release that takes locks and slots at random, and that only a notification wakes in time."""

import asyncio
import random
from contextlib import suppress

import incumbent
from incumbent.engines import wakeups
from incumbent.leadership.campaign import election_wait, queue_wait
from incumbent.leadership.connect import context_of
from incumbent.recipes import Lock, Semaphore
from tests.releases.processes import held

NEVER_S = 3600
_clusters = {}


def _stop_timers():
    wakeups.LOOK_EVERY_S = NEVER_S
    wakeups.Wakeups.wait.__defaults__ = (NEVER_S,)
    queue_wait.STALL_S = NEVER_S
    queue_wait.CLAIM_AGAIN_S = NEVER_S
    election_wait.LOOK_S_EACH = NEVER_S


async def take_turns(url, seed, tries):
    """Try that often, and return the number of turns."""
    rng = random.Random(seed)
    cluster = _clusters[url]
    turns = 0
    for _ in range(tries):
        name = rng.choice("ab")
        lock = rng.choice([Lock(cluster, name), Semaphore(cluster, "one", 1), Semaphore(cluster, "two", 2)])
        await asyncio.sleep(rng.choice([0, 0.002, 0.02]))
        # Some callers give up while they wait or hold.
        with suppress(TimeoutError):
            async with asyncio.timeout(rng.choice([None, None, None, rng.uniform(0, 0.02)])), lock:
                turns += 1
                await asyncio.sleep(rng.choice([0, 0.002, 0.02, 0.07]))
    return turns


async def connect(url):
    _stop_timers()
    cluster = await held.enter_async_context(incumbent.connect(url, ttl=NEVER_S, guardian=False))
    context_of(
        cluster
    ).outage_s = NEVER_S  # after which the first waiter of a semaphore reads the slots again
    _clusters[url] = cluster
