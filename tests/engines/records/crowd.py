"""Clients that take turns on one lock as in `bench.locks.suite`, in virtual time."""

import asyncio
from collections import Counter
from contextlib import aclosing
from typing import NamedTuple

from incumbent.engines.api import Waiting
from tests.engines.records.store import SimStore, World
from tests.sim.loop import simulate

WORK_S = 0.001
CPU_S = 0.0005
"""For a request, and again for its response."""
COMMIT_S = 0.001
CORES = 2


class Outcome(NamedTuple):
    fairness: float  # Jain's index of the clients' turns
    requests: float  # for each turn, as are the others
    commits: float
    conflicts: float
    polls: float


class CrowdedStore(SimStore):
    """Requests compete for the world's cores, and a write waits for the commit of the one before it."""

    async def write(self, server, key, record, expected, *, urgent=False):
        target = await self._arrive()
        async with self.world.row_lock:
            found = target.records.get(key)
            is_written = (found and found.version) == expected
            if is_written:
                await asyncio.sleep(COMMIT_S)
                target.put(key, record)
        self.world.counts["commits" if is_written else "conflicts"] += 1
        await self._travel()
        return is_written

    async def read(self, keys, known, *, urgent=False):
        self.world.counts["polls"] += asyncio.current_task().get_name() == "incumbent-poll"
        return await super().read(keys, known, urgent=urgent)

    async def _arrive(self):
        self.world.counts["requests"] += 1
        return await super()._arrive()

    async def _travel(self):
        await self.world.compute()


class CrowdedWorld(World):
    def __init__(self, sim):
        super().__init__(sim)
        self.counts = Counter()
        self.row_lock = asyncio.Lock()
        self._cores = asyncio.Semaphore(CORES)

    def new_store(self):
        return CrowdedStore(self)

    async def compute(self):
        async with self._cores:
            await asyncio.sleep(CPU_S * self.rng.uniform(0.5, 1.5))


async def _take_turns(world, engine, session, turns):
    while True:
        await asyncio.sleep(WORK_S)
        await world.compute()
        member, answer = await engine.stand(session, "g", "r", b"")
        while isinstance(answer, Waiting):
            async with aclosing(engine.watch("g", answer.cursor)) as watch:
                await anext(watch)
            answer = await engine.claim(member)
        await world.compute()
        turns[engine] += 1
        await asyncio.sleep(WORK_S)
        await world.compute()
        await engine.leave(member)


def compete(clients, *, after_s, seconds, seed=0):
    """All clients begin together on a new name. The measurement begins `after_s` later."""

    async def run(sim):
        world = CrowdedWorld(sim)
        engines = [world.engine() for _ in range(clients)]
        sessions = {engine: await engine.open_session(3600, str(at)) for at, engine in enumerate(engines)}
        turns = Counter()
        tasks = [asyncio.create_task(_take_turns(world, *each, turns)) for each in sessions.items()]
        await asyncio.sleep(after_s)
        turns.clear()
        world.counts.clear()
        await asyncio.sleep(seconds)
        total = turns.total()
        fairness = total**2 / (clients * sum(count**2 for count in turns.values()))
        costs = [world.counts[name] / total for name in ("requests", "commits", "conflicts", "polls")]
        for task in tasks:
            assert task.cancel(), task.exception()
        await asyncio.wait(tasks)
        await asyncio.gather(*(engine.close() for engine in engines))
        return Outcome(fairness, *costs)

    return simulate(run, seed=seed)
