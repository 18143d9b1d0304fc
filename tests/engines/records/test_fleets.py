"""What a long queue costs a record store, in virtual time."""

import asyncio
from contextlib import aclosing
from functools import partial
from itertools import pairwise

import pytest

from incumbent.engines.api import Claimed
from tests.engines.records.test_engine import simulated

pytestmark = pytest.mark.slow


class Worker:
    """Renews, and waits as a distant candidate does. Counts the responses that contain its group's record."""

    def __init__(self, world, number):
        self.engine, self.number = world.engine(), number
        self.polls = self.records = 0
        self.led = asyncio.Event()
        read = self.engine.store.raw.read

        async def counted(keys, known, **options):
            response = await read(keys, known, **options)
            self.polls += b"g/g" in keys
            self.records += bool(response.records.get(b"g/g", (b"",))[0])
            return response

        self.engine.store.raw.read = counted

    async def join(self, ttl):
        self.session = await self.engine.open_session(ttl, f"worker {self.number}")
        self.member = await self.engine.join(self.session, "g", "r", b"")
        self.tasks = [asyncio.create_task(each()) for each in (self._renew, self._wait)]

    async def stop(self):
        for task in self.tasks:
            task.cancel()
        await asyncio.wait(self.tasks)
        await self.engine.close()

    async def _renew(self):
        while True:
            await asyncio.sleep(self.session.ttl / 3)
            await self.engine.renew(self.session)

    async def _wait(self):
        while not isinstance(answer := await self.engine.claim(self.member), Claimed):
            async with aclosing(self.engine.watch("g", answer.cursor)) as watch:
                await anext(watch)
        self.led.set()


async def queue_of(world, size, ttl=600):
    workers = [Worker(world, number) for number in range(size)]
    for worker in workers:
        await worker.join(ttl)
    await asyncio.sleep(1)
    for worker in workers:
        worker.polls = worker.records = 0
    return workers


@simulated
async def test_100_waiters_poll_less_than_150_times_a_second_soon_after_joining(world):
    workers = await queue_of(world, 100)
    await asyncio.sleep(3)
    assert 50 < sum(worker.polls for worker in workers) / 3 < 150
    assert sum(worker.records for worker in workers) == 0
    await asyncio.gather(*(worker.stop() for worker in workers))


@simulated
async def test_a_handover_sends_the_record_to_few_of_150_waiters(world):
    workers = await queue_of(world, 150)
    for holder, successor in pairwise(workers[:41]):
        await holder.engine.leave(holder.member)
        async with asyncio.timeout(0.3):
            await successor.led.wait()
        await asyncio.sleep(0.2)
    assert sum(worker.records for worker in workers) / 40 < 15
    await asyncio.gather(*(worker.stop() for worker in workers))


@simulated
async def test_a_distant_waiter_leads_within_the_progress_bound_when_all_others_die(world):
    *dead, last = await queue_of(world, 50, ttl=6)
    await asyncio.gather(*(worker.stop() for worker in dead))
    async with asyncio.timeout(2 * 6 + 3):
        await last.led.wait()
    await last.stop()


@simulated
async def test_a_large_fleet_patrols_no_more_often_than_a_small_one(world, monkeypatch):
    monkeypatch.setattr("incumbent.engines.records.cleanup.PATROL_EVERY_S", 2)

    async def counted(*arguments, scan):
        scans.append(arguments)
        return await scan(*arguments)

    workers, scans = await queue_of(world, 64), []
    await asyncio.sleep(16)
    for store in (worker.engine.store.raw for worker in workers):
        store.scan = lambda *arguments, scan=store.scan: counted(*arguments, scan=scan)
    await asyncio.sleep(16)
    assert 0 < len(scans) / 2 <= 8 * 16  # each patrol scans twice, and 8 clients patrol at most once a second
    await asyncio.gather(*(worker.stop() for worker in workers))


@simulated
async def test_only_workers_near_the_front_log_in_often_to_check_the_address(world):
    workers, intervals = await queue_of(world, 20, ttl=6), {}
    for worker in workers:
        store = worker.engine.store.raw
        store.follows_promotions = False
        store.check_address = partial(intervals.__setitem__, worker.number)
    await asyncio.sleep(3)
    assert [intervals[number] for number in range(20)] == [4] * 9 + [60] * 11

    # One that leads elsewhere checks at once, and also after its next claim from far back.
    last = workers[-1]
    other = await last.engine.join(last.session, "other", "r", b"")
    assert intervals[19] == 4
    await last.engine.claim(last.member)
    await asyncio.sleep(3)
    assert intervals[19] == 4
    await last.engine.leave(other)
    await asyncio.sleep(3)
    assert intervals[19] == 60
    await asyncio.gather(*(worker.stop() for worker in workers))
