"""Many callers that try to take one thing without waiting, and a checker for their results."""

import asyncio
from collections.abc import Callable
from typing import NamedTuple

from incumbent.recipes import Lock, Semaphore


class Kind(NamedTuple):
    try_now: Callable
    slots: int = 1


KINDS = {
    "lock": Kind(lambda cluster: Lock(cluster, "x").try_hold(0)),
    "election": Kind(lambda cluster: cluster.election("x").try_campaign(0)),
    "semaphore": Kind(lambda cluster: Semaphore(cluster, "x", 2).try_hold(0), slots=2),
}


class Call(NamedTuple):
    began: float
    decided: float
    ended: float
    got: str | None  # the name of the slot


async def attempt(kind, cluster, now, hold_s=0):
    began = now()
    async with kind.try_now(cluster) as held:
        decided = now()
        if held is not None:
            await asyncio.sleep(hold_s)
    return Call(began, decided, now(), None if held is None else getattr(held, "fence", "x"))


async def keep_trying(kind, clusters, now, rng, longest_s, times):
    """Run one caller for each of `clusters`. Holding and pausing each take up to `longest_s`."""
    calls = []

    async def caller(cluster):
        for _ in range(times):
            await asyncio.sleep(rng.uniform(0, longest_s))
            calls.append(await attempt(kind, cluster, now, rng.uniform(0, longest_s)))

    await asyncio.gather(*map(caller, clusters))
    return calls


def unexplained(kind, calls):
    """Return the calls that got None although there was a slot that no concurrent call got."""

    def taken_during(call):
        return {one.got for one in calls if one.got and one.began <= call.decided and call.began <= one.ended}

    return [call for call in calls if not call.got and len(taken_during(call)) < kind.slots]
