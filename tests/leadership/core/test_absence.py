"""A waiter that doesn't take its turn loses its place, and a process keeps its place while any of its callers waits."""

import asyncio
from contextlib import AsyncExitStack, suppress
from dataclasses import replace

import pytest

from incumbent.engines.api import Waiting
from incumbent.errors import EngineUnavailable, LeadershipLost, LockTaken, OutcomeUnknown
from incumbent.leadership.core.skip_times import ABSENT_S, ATTENTIVE_MAX, LOOK_S_EACH, NEW_S, STALL_S
from incumbent.recipes import Lock, Semaphore
from tests.engines.stranger import SkippingStranger, StrangerEngine
from tests.leadership.lab import Lab, until
from tests.sim.loop import simulate

TTL_S = 30.0
FREE_WITHIN_S = 3.0
KINDS = {
    "lock": (lambda cluster, name: Lock(cluster, "x", holder=name), "lock/x"),
    "semaphore": (lambda cluster, name: Semaphore(cluster, "x", 1, holder=name), "semaphore/x/queue"),
}


class DistantEngine(SkippingStranger):
    """Like a real engine, it wakes a waiter only when the member in front is gone."""

    async def claim(self, member, cell=None):
        return self._placed(member, await super().claim(member, cell))

    async def stand(self, *arguments):
        member, answer = await super().stand(*arguments)
        return member, self._placed(member, answer)

    def _placed(self, member, answer):
        if isinstance(answer, Waiting) and self.store.roster(member.group).members[0].id != answer.behind:
            return replace(answer, cursor=answer.behind, is_distant=True)
        return answer

    async def watch(self, group, after):
        if isinstance(after, str):
            while after in [each.id for each in self.store.roster(group).members[1:]]:
                await self.store.wait_for_change()
            after = 0
        async for _ in super().watch(group, after):
            yield


class Process:
    """While `stall_s` is set, each request except a renewal is held up for that long."""

    def __init__(self, crowd, name, engine):
        self.crowd, self.name, self.engine, self.stall_s = crowd, name, engine, 0.0
        self.release = asyncio.Event()
        engine.on_request = self._delay

    async def _delay(self, method):
        await asyncio.sleep(0.001 if method == "renew" else self.stall_s or 0.001)

    def freeze(self):
        self.stall_s = TTL_S / 2

    def hold(self, timeout=None):
        if self.crowd.kind == "election":
            return self.cluster.election("x", candidate=self.name).campaign()
        return KINDS[self.crowd.kind][0](self.cluster, self.name).hold(timeout)

    async def work(self):
        with suppress(LeadershipLost):
            async with self.hold():
                self.crowd.turns.append(self.name)
                await self.release.wait()


class Crowd:
    def __init__(self, lab, stack, kind):
        self.lab, self.stack, self.kind, self.turns, self.tasks = lab, stack, kind, [], []
        self.queue = KINDS[kind][1] if kind in KINDS else "x"

    async def connect(self, name, engine=None):
        process = Process(self, name, engine or self.lab.engine())
        process.cluster = await self.stack.enter_async_context(self.lab.connect(process.engine, ttl=TTL_S))
        return process

    def start(self, work):
        self.tasks.append(task := asyncio.create_task(work))
        return task

    async def add(self, *names):
        processes = []
        for name in names:
            processes.append(process := await self.connect(name))
            self.start(process.work())
            await asyncio.sleep(5)
        return processes


def play(story, kind="lock"):
    async def run(sim):
        async with AsyncExitStack() as stack:
            crowd = Crowd(Lab(sim), stack, kind)
            try:
                await story(crowd)
            finally:
                for task in crowd.tasks:
                    task.cancel()
                await asyncio.gather(*crowd.tasks, return_exceptions=True)

    simulate(run, seed=1)


@pytest.mark.parametrize("kind", [*KINDS, "election"])
def test_a_frozen_waiter_loses_its_place_and_later_joins_again(kind):
    async def story(crowd):
        holder, frozen, healthy = await crowd.add("holder", "frozen", "healthy")
        frozen.freeze()
        holder.release.set()
        await until(lambda: "healthy" in crowd.turns, within_s=FREE_WITHIN_S)
        frozen.stall_s = 0
        healthy.release.set()
        await until(lambda: crowd.turns == ["holder", "healthy", "frozen"])

    play(story, kind)


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("timeout", [0, 0.1])
def test_callers_with_short_timeouts_get_past_two_frozen_waiters(kind, timeout):
    async def story(crowd):
        holder, *waiters = await crowd.add("holder", "one", "two")
        caller = await crowd.connect("caller")
        for waiter in waiters:
            waiter.freeze()
        await holder.cluster.engine.end_session(next(iter(crowd.lab.store.sessions)))
        async with asyncio.timeout(2 * FREE_WITHIN_S):
            while "caller" not in crowd.turns:
                with suppress(LockTaken):
                    async with caller.hold(timeout):
                        crowd.turns.append("caller")
                await asyncio.sleep(0.2)

    play(story, kind)


@pytest.mark.parametrize("kind", KINDS)
def test_a_new_process_gets_past_30_frozen_waiters_and_a_healthy_one_keeps_its_place(kind):
    """As after callers that were each killed while they waited."""

    async def story(crowd):
        (holder,) = await crowd.add("holder")
        waiters = [
            await crowd.connect(f"waiter {number}", DistantEngine(crowd.lab.store)) for number in range(30)
        ]
        for waiter in waiters:
            crowd.start(waiter.work())
            await asyncio.sleep(0.1)
            waiter.stall_s = 1000
        holder.stall_s = 1000
        await crowd.lab.engine().end_session(next(iter(crowd.lab.store.sessions)))
        await asyncio.sleep(5)
        for name in ("healthy", "next"):
            crowd.start((await crowd.connect(name, DistantEngine(crowd.lab.store))).work())
            await asyncio.sleep(0.01)
        await until(
            lambda: crowd.turns == ["holder", "healthy"],
            within_s=FREE_WITHIN_S + STALL_S * (kind == "semaphore"),
        )
        for process in (holder, *waiters):
            process.stall_s = 0

    play(story, kind)


@pytest.mark.parametrize("engine", [DistantEngine, SkippingStranger])
@pytest.mark.parametrize("expires_in_s", [0.1, 0.7, 1.4])
@pytest.mark.parametrize("kind", [*KINDS, "election"])
def test_a_new_process_gets_past_dead_waiters_although_the_first_expires_before_its_skip(
    kind, expires_in_s, engine
):
    """If callers are killed at regular intervals, this can happen to every one of them."""

    async def story(crowd):
        holder, *dead = await crowd.add("holder", "one", "two", "three")
        holder_session, first_session, *_ = crowd.lab.store.sessions
        for process in (holder, *dead):
            process.freeze()
        await crowd.lab.engine().end_session(holder_session)
        caller = await crowd.connect("caller", engine(crowd.lab.store))
        crowd.start(caller.work())
        await asyncio.sleep(expires_in_s)
        await crowd.lab.engine().end_session(first_session)
        await until(lambda: crowd.turns == ["holder", "caller"], within_s=FREE_WITHIN_S - expires_in_s)

    play(story, kind)


def test_a_new_process_leaves_a_slow_waiter_its_place_behind_one_that_expires():
    async def story(crowd):
        holder, dead, slow = await crowd.add("holder", "dead", "slow")
        holder_session, dead_session, _ = crowd.lab.store.sessions
        holder.freeze()
        dead.freeze()
        await crowd.lab.engine().end_session(holder_session)
        caller = await crowd.connect("caller")
        crowd.start(caller.work())
        await asyncio.sleep(1.45)
        slow.stall_s = 0.25  # only now, so that no earlier claim is still on its way
        await crowd.lab.engine().end_session(dead_session)
        await until(lambda: len(crowd.turns) == 2)
        assert crowd.turns == ["holder", "slow"]

    play(story)


def test_a_skip_that_the_engine_always_refuses_is_not_repeated_by_the_former_holder():
    class Refusing(SkippingStranger):
        async def skip(self, *_):
            self.calls.append("skip")
            return False

    async def story(crowd):
        holder = await crowd.connect("holder", Refusing(crowd.lab.store))
        crowd.start(holder.work())
        await until(lambda: crowd.turns)
        (frozen,) = await crowd.add("frozen")
        frozen.freeze()
        holder.release.set()
        await asyncio.sleep(10)
        assert holder.engine.calls.count("skip") == 1

    play(story)


def test_an_established_process_leaves_a_slow_waiter_its_place_behind_three_frozen_ones():
    async def story(crowd):
        holder, *frozen, slow, _ = await crowd.add("holder", "one", "two", "three", "slow", "quick")
        for waiter in frozen:
            waiter.freeze()
        slow.stall_s = 0.25
        holder.release.set()
        await until(lambda: len(crowd.turns) == 2, within_s=3 * FREE_WITHIN_S)
        assert crowd.turns == ["holder", "slow"]

    play(story)


def test_a_single_try_gets_a_lock_that_only_a_frozen_waiter_blocks():
    async def story(crowd):
        holder, frozen = await crowd.add("holder", "frozen")
        frozen.freeze()
        holder.release.set()
        caller = await crowd.connect("caller")
        await asyncio.sleep(0.1)
        async with asyncio.timeout(FREE_WITHIN_S), caller.hold(0):
            assert crowd.lab.members(crowd.queue) == ["caller"]
        assert crowd.lab.store.groups[crowd.queue].cells == {}

    play(story)


def test_the_holder_skips_the_next_waiters_if_nobody_else_is_woken():
    async def story(crowd):
        holder, *frozen = await crowd.add("holder", "one", "two")
        for waiter in frozen:
            waiter.freeze()
        holder.release.set()
        await until(lambda: not crowd.lab.members(crowd.queue), within_s=2 * FREE_WITHIN_S)

    play(story)


@pytest.mark.parametrize("kind", [*KINDS, "election"])
def test_a_frozen_holder_that_had_waited_is_not_skipped(kind):
    async def story(crowd):
        first, second, _ = await crowd.add("first", "second", "third")
        first.release.set()
        await until(lambda: "second" in crowd.turns)
        second.freeze()
        await asyncio.sleep(3 * TTL_S)
        assert crowd.turns == ["first", "second"]

    play(story, kind)


def test_a_skip_that_arrives_after_the_claim_removes_nobody():
    async def story(crowd):
        holder, slow, eager = await crowd.add("holder", "slow", "eager")
        slow.stall_s = 2.5
        holder.release.set()
        await asyncio.sleep(1)
        holder.stall_s = eager.stall_s = 3.0
        await asyncio.sleep(10)
        assert "skip" in eager.engine.calls
        assert crowd.turns == ["holder", "slow"]

    play(story)


def test_after_an_outage_a_waiter_has_time_to_reconnect():
    async def story(crowd):
        holder, late, early = await crowd.add("holder", "late", "early")
        late.stall_s = 5.0
        holder.engine.fail_next("leave", EngineUnavailable("restarting"))
        crowd.lab.store.lose_watches()
        holder.release.set()
        await until(lambda: len(crowd.turns) == 2)
        assert crowd.turns == ["holder", "late"]
        assert "skip" not in early.engine.calls

    play(story, "election")


@pytest.mark.parametrize("kind", ["lock", "election"])
def test_a_holder_that_only_lost_its_watch_gives_a_waiter_time_to_reconnect(kind):
    """During a quick restart, none of its requests need fail."""

    async def story(crowd):
        holder, late, _ = await crowd.add("holder", "late", "early")
        late.stall_s = 3.0
        crowd.lab.store.lose_watches()
        await asyncio.sleep(0.1)
        holder.release.set()
        await asyncio.sleep(FREE_WITHIN_S)
        assert "skip" not in holder.engine.calls
        await until(lambda: crowd.turns == ["holder", "late"])

    play(story, kind)


@pytest.mark.parametrize("kind", KINDS)
def test_the_third_waiter_gets_past_two_frozen_ones_although_nothing_wakes_it(kind):
    async def story(crowd):
        holder, *frozen = await crowd.add("holder", "one", "two")
        third = await crowd.connect("third", DistantEngine(crowd.lab.store))
        crowd.start(third.work())
        await asyncio.sleep(20)
        for waiter in frozen:
            waiter.stall_s = TTL_S
        await holder.cluster.engine.end_session(next(iter(crowd.lab.store.sessions)))
        await until(lambda: "third" in crowd.turns, within_s=TTL_S / 2)

    play(story, kind)


@pytest.mark.parametrize("kind", [*KINDS, "election"])
@pytest.mark.parametrize("count", [1, 2, ATTENTIVE_MAX - 1])
@pytest.mark.parametrize("reader", ["holder", "waiter", "new caller"])
def test_frozen_waiters_in_a_row_are_skipped_within_the_stated_bound(kind, count, reader):
    """The formula is in the docstring of `skip_times`."""
    if reader == "new caller":
        notice_s = 2 * STALL_S
    elif count == 1 or (reader == "holder" and kind != "semaphore"):
        notice_s = STALL_S
    else:
        notice_s = (count + 1) * LOOK_S_EACH
    bound_s = notice_s + count * ABSENT_S
    if kind == "semaphore":
        bound_s += STALL_S
    requests_s = 0.1

    async def story(crowd):
        holder, *frozen = await crowd.add("holder", *map(str, range(count)))
        healthy = await crowd.connect("healthy", DistantEngine(crowd.lab.store))
        if reader != "new caller":
            crowd.start(healthy.work())
        await asyncio.sleep(NEW_S + 1)
        for waiter in frozen:
            waiter.stall_s = 1000
        if reader == "holder":
            holder.release.set()
        else:
            holder.stall_s = 1000
            await crowd.lab.engine().end_session(next(iter(crowd.lab.store.sessions)))
        if reader == "new caller":
            crowd.start(healthy.work())
        freed_s = crowd.lab.now_s
        await until(lambda: "healthy" in crowd.turns)
        assert count * ABSENT_S <= crowd.lab.now_s - freed_s <= bound_s + requests_s

    play(story, kind)


def test_a_try_does_not_wait_for_a_waiter_that_may_be_reconnecting():
    async def story(crowd):
        holder, frozen = await crowd.add("holder", "frozen")
        frozen.freeze()
        holder.release.set()
        caller = await crowd.connect("caller")
        caller.engine.fail_next("stand", EngineUnavailable("restarting"))
        with pytest.raises(LockTaken):
            async with asyncio.timeout(1), caller.hold(0):
                pass

    play(story)


def test_the_first_of_a_full_semaphore_keeps_its_place():
    async def story(crowd):
        await crowd.add("holder", "first")
        (first,) = crowd.lab.store.roster(crowd.queue).members
        await crowd.add("second")
        _, second = crowd.lab.store.roster(crowd.queue).members
        await asyncio.sleep(3 * TTL_S)
        orders = [each.order for each in crowd.lab.store.roster(crowd.queue).members]
        assert orders == [first.order, second.order]

    play(story, "semaphore")


@pytest.mark.parametrize("kind", KINDS)
def test_a_process_that_is_always_slow_gets_its_turn(kind):
    async def story(crowd):
        async def keep_busy(process):
            while True:
                async with process.hold():
                    await asyncio.sleep(0.05)

        for name in "abc":
            crowd.start(keep_busy(await crowd.connect(name)))
        slow = await crowd.connect("slow")
        slow.stall_s = 3.0
        crowd.start(slow.work())
        await until(lambda: crowd.turns, within_s=10 * TTL_S)
        assert not any(b"was_skipped" in m.value for g in crowd.lab.store.groups.values() for m in g.members)

    play(story, kind)


def test_an_engine_without_skip_leaves_a_frozen_waiter_in_place():
    async def story(crowd):
        holder, frozen = await crowd.add("holder", "frozen")
        crowd.start((await crowd.connect("other", StrangerEngine(crowd.lab.store))).work())
        holder.freeze()
        frozen.freeze()
        await crowd.lab.engine().end_session(next(iter(crowd.lab.store.sessions)))
        await asyncio.sleep(2 * FREE_WITHIN_S)
        assert crowd.lab.members(crowd.queue) == ["frozen", "other"]

    play(story)


@pytest.mark.parametrize("kind", KINDS)
def test_a_process_keeps_its_place_until_its_last_caller_gives_up(kind):
    async def story(crowd):
        async def call(timeout):
            with suppress(LockTaken):
                async with busy.hold(timeout):
                    crowd.turns.append("busy")

        await crowd.add("holder")
        busy = await crowd.connect("busy")
        calls = [crowd.start(call(timeout)) for timeout in (2, 4, 12)]
        await asyncio.sleep(1)
        await crowd.add("other")
        assert [call.done() for call in calls] == [True, True, False]
        assert crowd.lab.members(crowd.queue)[-2:] == ["busy", "other"]
        await calls[2]
        assert "busy" not in crowd.lab.members(crowd.queue)

    play(story, kind)


@pytest.mark.parametrize("passes", range(8))
def test_a_kept_place_is_given_up_whenever_the_next_caller_is_cancelled(passes):
    async def story(crowd):
        await crowd.add("holder")
        busy = await crowd.connect("busy")
        first, second = crowd.start(busy.work()), crowd.start(busy.work())
        await asyncio.sleep(1)
        first.cancel()
        for _ in range(passes):
            await asyncio.sleep(0)
        second.cancel()
        await until(lambda: crowd.lab.members(crowd.queue) == ["holder"], within_s=1)

    play(story)


def test_a_member_whose_removal_may_still_arrive_is_not_taken_over():
    async def story(crowd):
        await crowd.add("holder")
        busy = await crowd.connect("busy")
        first = crowd.start(busy.work())
        await asyncio.sleep(1)
        (_, member) = crowd.lab.store.roster(crowd.queue).members
        renamed = crowd.start(Lock(busy.cluster, "x", holder="renamed").acquire_async())
        crowd.start(busy.work())
        await asyncio.sleep(1)
        busy.engine.fail_next("leave", OutcomeUnknown("delayed"))
        first.cancel()
        await until(lambda: "leave" in busy.engine.calls)
        renamed.cancel()
        await asyncio.sleep(5)
        (_, now) = crowd.lab.store.roster(crowd.queue).members
        assert now.order > member.order

    play(story)


@pytest.mark.parametrize("kind", KINDS)
def test_a_call_that_gave_up_has_left_the_queue_when_it_returns(kind):
    async def story(crowd):
        await crowd.add("holder")
        caller = await crowd.connect("caller")
        caller.stall_s = 0.03
        async with KINDS[kind][0](caller.cluster, "caller").try_hold(1) as term:
            assert term is None
            assert "caller" not in crowd.lab.members(crowd.queue)

    play(story, kind)


def test_a_repeated_refusal_takes_two_reads_and_a_free_lock_is_still_acquired():
    async def story(crowd):
        (holder,) = await crowd.add("holder")
        caller = await crowd.connect("caller")
        for _ in range(2):
            caller.engine.calls.clear()
            with pytest.raises(LockTaken):
                async with caller.hold(0):
                    pass
        assert sorted(caller.engine.calls) == ["read_cell", "roster"]
        holder.release.set()
        await asyncio.sleep(0.1)
        async with caller.hold(0) as term:
            assert term.is_valid

    play(story)


@pytest.mark.parametrize("timeout", [None, 0])
def test_a_free_semaphore_takes_the_same_requests_with_4_and_100_slots(timeout):
    async def story(crowd):
        calls = []
        for slots in (4, 100):
            process = await crowd.connect(str(slots))
            async with Semaphore(process.cluster, str(slots), slots).hold(timeout):
                calls.append(process.engine.calls.copy())
        assert calls[0] == calls[1]

    play(story)
