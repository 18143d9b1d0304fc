"""A caller takes a free slot with few requests and without the queue, but never past a waiter or an operator."""

import asyncio
from collections import Counter
from contextlib import AsyncExitStack, suppress
from dataclasses import replace
from functools import partial
from statistics import mean

import pytest

from incumbent.errors import (
    EngineUnavailable,
    InvalidInput,
    LeadershipLost,
    LockTaken,
    NotAllowed,
    OutcomeUnknown,
)
from incumbent.leadership.connect import Cluster
from incumbent.recipes import Semaphore
from tests.leadership.lab import TTL_S, Lab, cut, mend, until
from tests.recipes.test_free_lock import TRIP_S, distant, plant
from tests.recipes.test_semaphore import QUEUE, Floor
from tests.sim.loop import simulate

SOON_S = 40 * TRIP_S
timeouts = pytest.mark.parametrize("timeout", [None, 0, 60])


def occupy(lab, numbers):
    return [plant(lab, b"holder", f"semaphore/s/{number}") for number in numbers]


def remove(lab, member):
    lab.store.remove(member.group, member.id, member.revision)


def requests(engine):
    return [call for call in engine.calls if call not in ("open_session", "renew")]


async def use(cluster, slots, timeout=None):
    async with Semaphore(cluster, "s", slots, holder="a").hold(timeout) as slot:
        return slot.number


@timeouts
def test_a_familiar_slot_takes_four_requests_beside_ten_holders(timeout):
    async def story(sim):
        lab = Lab(sim)
        engine = lab.engine()
        occupy(lab, range(10))
        async with lab.connect(engine) as cluster:
            number = await use(cluster, 64, timeout)
            engine.calls.clear()
            assert await use(cluster, 64, timeout) == number
            reads_of_queue = ["roster"] if timeout == 0 else ["roster", "read_cell"]
            assert requests(engine) == [*reads_of_queue, "stand", "leave"]

    simulate(story)


@timeouts
def test_a_new_name_takes_about_eight_requests_beside_ten_holders(timeout):
    async def story(sim):
        lab = Lab(sim)
        occupy(lab, range(10))
        counts = []
        for _ in range(30):
            engine = lab.engine()
            async with lab.connect(engine) as cluster:
                await use(cluster, 64, timeout)
                counts.append(len(requests(engine)))
        assert mean(counts) <= 8

    simulate(story)


def test_only_the_slots_that_are_considered_get_an_election(monkeypatch):
    names = []
    create = Cluster.election

    def election(cluster, name, **options):
        names.append(name)
        return create(cluster, name, **options)

    async def story(sim):
        async with Lab(sim).connect() as cluster:
            await use(cluster, 128)

    monkeypatch.setattr(Cluster, "election", election)
    simulate(story)
    assert names == [QUEUE, "semaphore/s/0"]


def test_another_size_is_rejected_right_after_the_stored_one_was_checked():
    async def story(sim):
        async with Lab(sim).connect() as cluster:
            await use(cluster, 2)
            with pytest.raises(InvalidInput, match="^slots: is 3"):
                await use(cluster, 3)

    simulate(story)


@timeouts
def test_a_caller_that_has_met_no_other_holder_gets_slot_0(timeout):
    async def story(sim):
        lab = Lab(sim)
        for _ in range(3):
            async with lab.connect() as cluster:
                assert [await use(cluster, 64, timeout) for _ in range(3)] == [0, 0, 0]
                async with Semaphore(cluster, "s", 64):
                    assert await use(cluster, 64, timeout) == 1
                assert await use(cluster, 64, timeout) == 0

    simulate(story)


@pytest.mark.parametrize("timeout", [None, 0])
def test_a_newcomer_does_not_overtake_a_waiter(timeout):
    async def story(sim):
        lab = Lab(sim)
        async with lab.connect() as cluster:
            await use(cluster, 1)
            waiter = plant(lab, b"waiter", QUEUE)
            newcomer = asyncio.create_task(use(cluster, 1, timeout))
            await asyncio.sleep(1)
            if timeout == 0:
                assert isinstance(newcomer.exception(), LockTaken)
            else:
                assert lab.members(QUEUE) == ["waiter", "a"]
                remove(lab, waiter)
                assert await newcomer == 0

    simulate(story)


def test_a_queue_that_was_long_is_joined_without_a_read_for_a_few_uses():
    async def story(sim):
        lab = Lab(sim)
        engine = lab.engine()
        async with lab.connect(engine) as cluster:
            await use(cluster, 1)
            waiters = [plant(lab, b"waiter", QUEUE) for _ in range(30)]
            newcomer = asyncio.create_task(use(cluster, 1))
            await asyncio.sleep(0.1)
            for waiter in waiters:
                remove(lab, waiter)
            await newcomer
            first_requests = []
            for _ in range(5):
                await asyncio.sleep(0.01)
                engine.calls.clear()
                assert await use(cluster, 1) == 0
                first_requests.append(requests(engine)[0])
            assert first_requests == ["stand"] * 3 + ["roster"] * 2

    simulate(story)


def test_the_tasks_of_one_process_get_slots_in_the_order_of_their_calls():
    async def story(sim):
        lab = Lab(sim)
        floor = Floor(3)
        names = list("abcdefghij")
        async with lab.connect(distant(lab, partial(sim.rng.uniform, 0, TRIP_S))) as cluster:
            await asyncio.gather(*(floor.work(Semaphore(cluster, "s", 3), name, 1) for name in names))
        assert floor.order == names

    simulate(story)


@pytest.mark.parametrize("command", ["pause", "drain"])
def test_a_pause_or_drain_of_the_queue_holds_back_a_caller_although_slots_are_free(command):
    async def story(sim):
        lab = Lab(sim)
        async with lab.connect() as cluster, lab.connect() as operator:
            await use(cluster, 4)
            operations = operator.election(QUEUE).operations
            await (operations.pause() if command == "pause" else operations.drain("a"))
            caller = asyncio.create_task(use(cluster, 4))
            await asyncio.sleep(3 * TTL_S)
            assert not caller.done()
            await (operations.resume() if command == "pause" else operations.undrain("a"))
            assert await caller == 0

    simulate(story)


def add_dead_holder(lab):
    """As on PostgreSQL, the engine reports when it will expire."""
    read = lab.store.roster

    def roster(group):
        found = read(group)
        members = [replace(one, expires_in=30) if one.value == b"holder" else one for one in found.members]
        return replace(found, members=tuple(members))

    occupy(lab, [0])
    lab.store.roster = roster


@timeouts
@pytest.mark.parametrize("obstacle", ["holder", "dead holder", "pause"])
def test_an_obstacle_in_the_familiar_slot_does_not_delay_a_caller(obstacle, timeout):
    async def story(sim):
        lab = Lab(sim)
        async with lab.connect(distant(lab)) as cluster:
            await use(cluster, 2)
            if obstacle == "holder":
                occupy(lab, [0])
            elif obstacle == "dead holder":
                add_dead_holder(lab)
            else:
                await cluster.election("semaphore/s/0").operations.pause()
            async with asyncio.timeout(SOON_S):
                assert await use(cluster, 2, timeout) == 1
            assert "a" not in lab.members("semaphore/s/0")

    simulate(story)


def test_a_waiter_goes_around_a_paused_slot():
    async def story(sim):
        lab = Lab(sim)
        async with lab.connect() as cluster:
            await cluster.election("semaphore/s/0").operations.pause()
            (holder,) = occupy(lab, [1])
            waiter = asyncio.create_task(use(cluster, 2))
            await asyncio.sleep(2 * TTL_S)
            assert not waiter.done()
            remove(lab, holder)
            assert await asyncio.wait_for(waiter, 2 * TTL_S) == 1

    simulate(story)


async def lose_slot_0(cluster):
    """Return a semaphore that has not released it."""
    semaphore = Semaphore(cluster, "s", 2, holder="lost")
    await semaphore.acquire_async()
    await cluster.election("semaphore/s/0").operations.evict("lost", force=True)
    await until(lambda: not semaphore.slot.term.is_valid)
    return semaphore


@timeouts
def test_a_lost_slot_does_not_delay_a_caller_while_another_is_free(timeout):
    async def story(sim):
        lab = Lab(sim)
        async with lab.connect(distant(lab)) as cluster:
            lost = await lose_slot_0(cluster)
            async with asyncio.timeout(SOON_S):
                assert await use(cluster, 2, timeout) == 1
            with pytest.raises(LeadershipLost):
                await lost.release_async()

    simulate(story)


@pytest.mark.parametrize("released", [0, 1])
def test_a_lost_slot_does_not_delay_a_waiter(released):
    async def story(sim):
        lab = Lab(sim)
        engine = distant(lab)
        async with lab.connect(engine) as cluster:
            lost = await lose_slot_0(cluster)
            (holder,) = occupy(lab, [1])
            waiter = asyncio.create_task(use(cluster, 2))
            await asyncio.sleep(2)
            engine.calls.clear()
            await asyncio.sleep(1)
            assert requests(engine) == [], "it keeps trying the lost slot"
            if released == 1:
                remove(lab, holder)
                await asyncio.wait([waiter], timeout=SOON_S)
            else:
                assert not waiter.done()
            was_served = waiter.done()
            with pytest.raises(LeadershipLost):
                await lost.release_async()
            assert await asyncio.wait_for(waiter, SOON_S) == released
            assert was_served == (released == 1)

    simulate(story)


def test_a_waiter_whose_slot_goes_to_an_earlier_caller_takes_the_next_one():
    async def story(sim):
        lab = Lab(sim)
        engine = distant(lab)
        holders = occupy(lab, [0, 1])

        async def take_slot_0_first(method):
            if method == "stand" and not lab.members("semaphore/s/0"):
                occupy(lab, [0])

        async with lab.connect(engine) as cluster:
            waiter = asyncio.create_task(use(cluster, 2))
            await asyncio.sleep(1)
            engine.on_request = take_slot_0_first
            remove(lab, holders[0])
            await asyncio.sleep(SOON_S)
            remove(lab, holders[1])
            assert await asyncio.wait_for(waiter, SOON_S) == 1

    simulate(story)


def test_a_rejection_soon_after_a_use_is_retried():
    async def story(sim):
        lab = Lab(sim)
        engine = lab.engine()
        async with lab.connect(engine) as cluster:
            await use(cluster, 2)
            engine.fail_next("roster", NotAllowed("wrong password"))
            engine.fail_next("stand", NotAllowed("wrong password"))
            assert await use(cluster, 2) == 0

    simulate(story)


@pytest.mark.slow
@pytest.mark.long
def test_sixty_workers_that_start_together_settle_on_different_slots_without_the_queue():
    async def story(sim):
        lab = Lab(sim)
        floor = Floor(128)
        engines = [distant(lab, partial(sim.rng.uniform, 0, TRIP_S)) for _ in range(60)]

        joined = set()
        stand = lab.store.stand

        def record_stand(session, group, *arguments):
            joined.add(group)
            return stand(session, group, *arguments)

        lab.store.stand = record_stand

        async def work(cluster, times):
            for _ in range(times):
                await floor.work(Semaphore(cluster, "s", 128), "a", 0.2)
                await asyncio.sleep(0.1)

        async with AsyncExitStack() as stack:
            clusters = [await stack.enter_async_context(lab.connect(engine)) for engine in engines]
            await asyncio.gather(*(work(cluster, 5) for cluster in clusters))
            for engine in engines:
                engine.calls.clear()
            await asyncio.gather(*(work(cluster, 2) for cluster in clusters))
            calls = Counter(call for engine in engines for call in requests(engine))
        assert calls["stand"] <= 1.1 * 120
        assert QUEUE not in joined

    simulate(story)


class Crowd:
    """Workers that use one semaphore in every form, and the checks of their order."""

    def __init__(self, sim):
        self.lab = Lab(sim)
        self.rng = sim.rng
        self.slots = sim.rng.choice([1, 2, 3, 5])
        self.inside = set()
        self.served = 0

    def queued(self):
        return {(member.id, member.order) for member in self.lab.store.roster(QUEUE).members}

    def passed(self, earlier, name):
        """Those of the `earlier` waiters that have neither left the queue nor reached a slot."""
        holders = {each for number in range(self.slots) for each in self.lab.members(f"semaphore/s/{number}")}
        entries = zip(self.lab.store.roster(QUEUE).members, self.lab.members(QUEUE), strict=True)
        return [who for one, who in entries if (one.id, one.order) in earlier and who not in {name, *holders}]

    async def work(self, cluster, name):
        for _ in range(6):
            await asyncio.sleep(self.rng.uniform(0, 1))
            timeout = self.rng.choice([None, None, 0, 0.03, 1])
            semaphore = Semaphore(cluster, "s", self.slots, holder=name)
            earlier = self.queued()
            with suppress(LeadershipLost, EngineUnavailable):
                async with semaphore.hold() if timeout is None else semaphore.try_hold(timeout) as slot:
                    if slot is not None:
                        assert timeout == 0 or not self.passed(earlier, name), "it overtook a waiter"
                        await self.occupy(slot.number)

    async def occupy(self, number):
        assert number in range(self.slots)
        assert number not in self.inside, "two holders in one slot"
        self.inside.add(number)
        self.served += 1
        try:
            await asyncio.sleep(self.rng.uniform(0, 1))
        finally:
            self.inside.remove(number)

    async def disturb(self, engines):
        for _ in range(5):
            await asyncio.sleep(self.rng.uniform(0, 1))
            engine = self.rng.choice(engines)
            if self.rng.random() < 0.7:
                method = self.rng.choice(["stand", "leave", "roster", "read_cell", "update"])
                engine.fail_next(method, OutcomeUnknown("lost"), after_effect=self.rng.random() < 0.5)
            else:
                cut(engine)
                await asyncio.sleep(self.rng.uniform(0, 2 * TTL_S))
                mend(engine)

    async def check_wake_ups(self):
        """Without faults, no slot stays free for a second while the same waiter is first."""
        before = None
        for_s = 0
        while True:
            await asyncio.sleep(0.1)
            first = self.lab.store.roster(QUEUE).members[:1]
            is_full = all(self.lab.members(f"semaphore/s/{number}") for number in range(self.slots))
            for_s = for_s + 0.1 if first and first == before and not is_full else 0
            before = first
            assert for_s < 1, "a wake-up was lost"


async def crowd_story(has_faults, sim):
    crowd = Crowd(sim)
    engines = [distant(crowd.lab, partial(sim.rng.expovariate, 2 / TRIP_S)) for _ in range(4)]
    async with AsyncExitStack() as stack:
        clusters = [await stack.enter_async_context(crowd.lab.connect(engine)) for engine in engines]
        async with asyncio.timeout(300), asyncio.TaskGroup() as tasks:
            beside = tasks.create_task(crowd.disturb(engines) if has_faults else crowd.check_wake_ups())
            await asyncio.gather(
                *(crowd.work(one, str(n)) for n, one in enumerate([*clusters, *clusters[:2]]))
            )
            if not has_faults:
                beside.cancel()
        assert crowd.served > 6
        await until(lambda: not any(group.members for group in crowd.lab.store.groups.values()))


@pytest.mark.slow
@pytest.mark.parametrize("has_faults", [False, True])
@pytest.mark.parametrize(
    "seeds",
    [range(2), pytest.param(range(2, 60), marks=[pytest.mark.long, pytest.mark.timeout(600)])],
    ids=["few", "many"],
)
def test_a_random_crowd_keeps_exclusion_and_order_and_is_served(seeds, has_faults):
    for seed in seeds:
        simulate(partial(crowd_story, has_faults), seed=seed)
