"""Locks, semaphores, members, schedules and rings."""

import asyncio
import sys

import incumbent
from incumbent.leadership.roll import UNKNOWN
from incumbent.leadership.term import Term
from incumbent.recipes.lock import Lock
from incumbent.recipes.membership import Membership
from incumbent.recipes.ring import Ring
from incumbent.recipes.schedule import Schedule
from incumbent.recipes.semaphore import Semaphore
from incumbent.recipes.ticks import Missed, Tick


async def main() -> None:
    async with incumbent.connect(f"local://{sys.argv[1]}/recipes", ttl=30.0) as cluster:
        lock = Lock(cluster, "backup", fenced=True)
        async with lock.hold() as term:
            assert (await lock.holder()).token == term.token
        async with lock.try_hold(30.0) as term:
            assert term is not None
        semaphore = Semaphore(cluster, "transcoders", 2, fenced=True)
        async with semaphore.hold() as one, semaphore.hold() as other:
            assert {one.number, other.number} == {0, 1}
            assert all(await semaphore.holders())

        workers = Membership(cluster, "workers", member="w1")
        pool = {}
        async with workers.join("10.0.0.7:8000"):
            async for news in workers.watch():
                if news is UNKNOWN:
                    continue
                for peer in (*news.joined, *news.changed):
                    pool[peer.id] = peer.metadata
                if b"10.0.0.8:8000" in pool.values():
                    break
                await workers.update("10.0.0.8:8000")

        ticks = []

        async def report(tick: Tick, term: Term) -> None:
            ticks.append((tick.at, tick.missed, term.token))
            if len(ticks) == 2:
                raise KeyError

        schedule = Schedule(cluster, "report", every=0.2, missed=Missed.RUN_ONCE, fenced=True)
        try:
            await schedule.run(report)
        except KeyError:
            assert ticks[0][0] < ticks[1][0]
        assert (await schedule.last()).at == ticks[-1][0]

        ring = Ring(cluster, "cache", node="n1")
        serving = asyncio.create_task(ring.serve())
        async for view in ring.views():
            if view.nodes:
                assert view.owner(b"some key") == "n1"
                break
        serving.cancel()
        await asyncio.wait([serving])


asyncio.run(main())
