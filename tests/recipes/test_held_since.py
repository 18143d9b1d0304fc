"""A listing shows when a lock or a semaphore's slot was acquired, without a history."""

import asyncio

import pytest

from incumbent.errors import EngineUnavailable, NotAllowed
from incumbent.leadership.campaign.leader_policy import PUBLISH_START_S
from incumbent.leadership.reports.listing import read_summary
from incumbent.recipes import Lock, Semaphore
from tests.leadership.lab import Lab
from tests.sim.loop import simulate


async def since_ms(lab, name="lock/x"):
    return (await read_summary(lab.engine(), name, lab.wall_ms())).since_ms


@pytest.mark.parametrize(
    ("make", "name"),
    [
        (lambda cluster: Lock(cluster, "x"), "lock/x"),
        (lambda cluster: Semaphore(cluster, "x", 1), "semaphore/x/0"),
    ],
    ids=["lock", "semaphore"],
)
def test_it_is_the_time_of_acquisition_and_goes_with_the_holder(make, name):
    async def story(sim):
        lab = Lab(sim)

        async def hold(cluster):
            async with make(cluster).hold():
                acquired_ms = lab.wall_ms()
                assert await since_ms(lab, name) is None
                await asyncio.sleep(20)
                assert await since_ms(lab, name) == pytest.approx(acquired_ms, abs=1)
                return acquired_ms

        async with lab.connect() as one, lab.connect() as two:
            first_ms, second_ms = sorted(await asyncio.gather(hold(one), hold(two)))
        assert second_ms >= first_ms + 20_000
        assert (lab.members(name), lab.store.groups[name].cells) == ([], {})

    simulate(story, seed=1)


@pytest.mark.parametrize(
    ("held_s", "history", "updates"), [(0.9 * PUBLISH_START_S, False, 0), (100, False, 1), (100, True, 0)]
)
def test_only_a_long_hold_without_a_history_costs_a_write(held_s, history, updates):
    async def story(sim):
        lab = Lab(sim)
        engine = lab.engine()
        async with lab.connect(engine) as cluster:
            async with Lock(cluster, "x", history=history).hold():
                await asyncio.sleep(held_s)
            await asyncio.sleep(2 * PUBLISH_START_S)
        assert engine.calls.count("update") == updates

    simulate(story, seed=1)


def test_a_pause_does_not_move_the_time():
    async def story(sim):
        lab = Lab(sim)
        async with lab.connect() as cluster, Lock(cluster, "x").hold():
            acquired_ms = lab.wall_ms()
            await asyncio.sleep(20)
            await cluster.election("lock/x").operations.pause()
            await asyncio.sleep(2)
            assert await since_ms(lab) == pytest.approx(acquired_ms, abs=1)

    simulate(story, seed=1)


@pytest.mark.parametrize(
    ("error", "is_known"), [(EngineUnavailable("down"), True), (NotAllowed("no"), False)]
)
def test_a_failed_write_does_not_end_the_term(error, is_known):
    async def story(sim):
        lab = Lab(sim)
        engine = lab.engine()
        engine.fail_next("update", error, times=3)
        async with lab.connect(engine) as cluster, Lock(cluster, "x").hold() as term:
            acquired_ms = lab.wall_ms()
            await asyncio.sleep(20)
            term.check()
            assert await since_ms(lab) == (pytest.approx(acquired_ms, abs=1) if is_known else None)

    simulate(story, seed=1)
