"""The holder of a lock that was free doesn't watch it in its first second, and what that means for operators and observers."""

import asyncio
from contextlib import aclosing, suppress

import pytest

from incumbent import LeadershipLost
from incumbent.errors import EngineUnavailable
from incumbent.leadership.campaign.monitor import LOOK_AGAIN_S_MIN
from incumbent.leadership.core.skip_times import ATTENTIVE_MAX
from incumbent.leadership.support.free_locks import LOOK_S, RESPONSE_S_MAX, UNWATCHED_S, WATCHED_AFTER_S
from incumbent.recipes import Lock, Semaphore
from tests.leadership.lab import Lab, cut, mend, until
from tests.sim.loop import simulate

TTL_S = 600  # no renewal adds to the counts
LOCK = "lock/x"


async def calls_of_a_hold(lab, make, hold_s):
    engine = lab.engine()
    async with lab.connect(engine, ttl=TTL_S) as cluster:
        async with make(cluster):
            pass
        engine.calls.clear()
        async with make(cluster):
            await asyncio.sleep(hold_s)
        return list(engine.calls)


async def hold_until_lost(lab, lock):
    """Return when the work was stopped."""
    with suppress(LeadershipLost):
        async with lock:
            await asyncio.Event().wait()
    return lab.now_s


def remove_holder(lab):
    lab.store.remove(LOCK, lab.store.groups[LOCK].members[0].id, lab.store.groups[LOCK].members[0].revision)


@pytest.mark.parametrize(
    "make",
    [
        lambda cluster: Lock(cluster, "x"),
        lambda cluster: Lock(cluster, "x").hold(0),
        lambda cluster: Lock(cluster, "x", max_hold=60).hold(5),
        lambda cluster: Semaphore(cluster, "x", 64),
    ],
    ids=["lock", "no wait", "timed", "semaphore"],
)
def test_a_hold_of_under_a_second_takes_the_requests_of_an_empty_block(make):
    async def story(sim):
        empty = await calls_of_a_hold(Lab(sim), make, 0)
        assert await calls_of_a_hold(Lab(sim), make, 0.99) == empty
        assert len(await calls_of_a_hold(Lab(sim), make, 1.2)) > len(empty)

    simulate(story, seed=1)


@pytest.mark.parametrize("reason", [None, "history", "waited", "was paused", "slow response"])
def test_only_a_lock_that_was_simply_free_is_watched_late(reason):
    async def story(sim):
        lab = Lab(sim)
        engine = lab.engine()

        async def delay_join(method):
            if method == "stand" and reason == "slow response":
                await asyncio.sleep(RESPONSE_S_MAX + 0.01)

        engine.on_reply = delay_join
        async with lab.connect(engine, ttl=TTL_S) as cluster, lab.connect() as other:
            if reason == "was paused":
                await other.election(LOCK).operations.pause()
                await other.election(LOCK).operations.resume()
            lock = Lock(cluster, "x", history=reason == "history")
            if reason == "waited":
                async with Lock(other, "x"):
                    holding = asyncio.create_task(hold_until_lost(lab, lock))
                    await asyncio.sleep(0.1)
            else:
                holding = asyncio.create_task(hold_until_lost(lab, lock))
            await until(lambda: lab.members(LOCK))
            await asyncio.sleep(RESPONSE_S_MAX + 0.02 if reason == "slow response" else 0.02)
            remove_holder(lab)
            removed_s = lab.now_s
            unnoticed_s = await holding - removed_s
        if reason is None:
            assert UNWATCHED_S / 2 < unnoticed_s <= UNWATCHED_S + LOOK_S
        else:
            assert unnoticed_s <= LOOK_AGAIN_S_MIN

    simulate(story, seed=1)


@pytest.mark.parametrize("trouble", ["lost connection", "failed request"])
def test_a_holder_checks_at_once_after_trouble_with_the_engine(trouble):
    async def story(sim):
        lab = Lab(sim)
        engine = lab.engine()
        losses = []
        engine.count_lost_connections = losses.__len__
        async with lab.connect(engine, ttl=TTL_S) as cluster:
            holding = asyncio.create_task(hold_until_lost(lab, Lock(cluster, "x")))
            await asyncio.sleep(0.2)
            remove_holder(lab)
            removed_s = lab.now_s
            if trouble == "lost connection":
                losses.append(EngineUnavailable())
            else:
                cut(engine, "stand")
                asyncio.get_running_loop().call_later(0.01, mend, engine)
                async with Lock(cluster, "another"):
                    pass
            assert await holding - removed_s < 0.2

    simulate(story, seed=1)


@pytest.mark.parametrize("held_s", [0, 0.3, 0.9, 1.5])
@pytest.mark.parametrize("response_s", [0, 0.5, RESPONSE_S_MAX - 0.01, RESPONSE_S_MAX + 0.5])
def test_a_forced_eviction_stops_the_holder_before_its_successor_has_worked_for_long(held_s, response_s):
    async def story(sim):
        lab = Lab(sim)
        engine = lab.engine()
        engine.on_reply = lambda method: asyncio.sleep(response_s * (method == "stand"))
        async with lab.connect(engine, ttl=TTL_S) as cluster, lab.connect() as operator:
            holding = asyncio.create_task(hold_until_lost(lab, Lock(cluster, "x", holder="a")))
            await until(lambda: lab.members(LOCK))
            joined_s = lab.now_s
            await asyncio.sleep(held_s)
            asked_s = lab.now_s
            assert (await operator.election(LOCK).operations.evict("a", force=True)).ok
            removed_s = lab.now_s
            assert lab.members(LOCK) == []
            assert removed_s - asked_s <= WATCHED_AFTER_S + 0.01
            assert await holding <= max(removed_s, joined_s + response_s) + LOOK_AGAIN_S_MIN + 0.01

    simulate(story, seed=1)


@pytest.mark.parametrize("state", ["held for long", "history", "waiter", "election"])
def test_a_forced_eviction_is_immediate_if_the_member_would_notice(state):
    async def story(sim):
        lab = Lab(sim)
        name = "e" if state == "election" else LOCK
        async with lab.connect() as cluster, lab.connect() as other, lab.connect() as operator:
            holding = Lock(cluster, "x", holder="a", history=state == "history")
            if state == "election":
                holding = cluster.election(name, candidate="a").campaign()
            tasks = [asyncio.create_task(hold_until_lost(lab, holding))]
            await asyncio.sleep(2 if state == "held for long" else 0.1)
            if state == "waiter":
                tasks.append(asyncio.create_task(hold_until_lost(lab, Lock(other, "x", holder="b"))))
                await asyncio.sleep(0.1)
            asked_s = lab.now_s
            outcome = await operator.election(name).operations.evict("b" if tasks[1:] else "a", force=True)
            assert outcome.ok
            assert lab.now_s - asked_s < 0.01
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    simulate(story, seed=1)


@pytest.mark.parametrize("dead", [2, 3, ATTENTIVE_MAX + 1])
@pytest.mark.parametrize("is_familiar", [False, True])
def test_skipping_dead_waiters_takes_under_a_second_longer_after_a_short_hold(dead, is_familiar):
    async def wait_after_release(lab, hold_s):
        async def take():
            async with Lock(live, "x"):
                return lab.now_s

        async def wake_only_the_first_two(*_):
            await until(lambda: len(lab.members(LOCK)) <= 2)
            yield
            await until(lambda: len(lab.members(LOCK)) == 1)
            yield

        engine = lab.engine()
        engine.watch = wake_only_the_first_two
        async with lab.connect(ttl=TTL_S) as holder, lab.connect(engine, ttl=TTL_S) as live:
            if is_familiar:
                await take()
            async with Lock(holder, "x"):
                lost = lab.engine()
                for number in range(dead):
                    await lost.stand(await lost.open_session(TTL_S, f"s{number}"), LOCK, "r", b"dead")
                taking = asyncio.create_task(take())
                await asyncio.sleep(hold_s)
            released_s = lab.now_s
            return await taking - released_s

    async def story(sim):
        after_long_s = await wait_after_release(Lab(sim), 1.5)
        assert await wait_after_release(Lab(sim), 0.5) < after_long_s + UNWATCHED_S

    simulate(story, seed=1)


def test_an_observer_sees_an_unannounced_lock_within_a_second():
    async def silent_watch(*_):
        await asyncio.Event().wait()
        yield

    async def story(sim):
        lab = Lab(sim)
        engine = lab.engine()
        engine.watch = silent_watch
        async with (
            lab.connect(engine) as observer,
            lab.connect() as cluster,
            aclosing(observer.election(LOCK).observe()) as sightings,
        ):
            assert await anext(sightings) is None
            async with Lock(cluster, "x", holder="a"), asyncio.timeout(1):
                assert (await anext(sightings)).candidate == "a"
            async with asyncio.timeout(1):
                assert await anext(sightings) is None

    simulate(story, seed=1)
