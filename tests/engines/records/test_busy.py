"""What a busy lock costs a record store, in virtual time."""

import asyncio
from collections import Counter
from contextlib import aclosing
from statistics import mean

import pytest

from incumbent.engines.api import Waiting
from incumbent.engines.wakeups import SECOND_S
from tests.engines.records.crowd import compete
from tests.engines.records.store import World
from tests.engines.records.test_engine import simulated
from tests.sim.loop import simulate


async def take_turns(world, clients, work_s, turns=200):
    """Return the requests, claims and idle seconds for each turn."""
    counts, now_s = Counter(), world.sim.loop.time
    engines, done, released_s = [world.engine() for _ in range(clients)], asyncio.Event(), 0

    async def work(engine, session):
        nonlocal released_s
        while True:
            member, answer = await engine.stand(session, "g", "r", b"")
            while isinstance(answer, Waiting):
                async with aclosing(engine.watch("g", answer.cursor)) as watch:
                    await anext(watch)
                answer = await engine.claim(member)
                counts["claims"] += 1
            counts.update(turns=1, idle_s=now_s() - released_s)
            if counts["turns"] >= turns:
                done.set()
            await asyncio.sleep(work_s())
            released_s = now_s()
            await engine.leave(member)

    sessions = [await engine.open_session(3600, str(number)) for number, engine in enumerate(engines)]
    tasks = [asyncio.create_task(work(*each)) for each in zip(engines, sessions, strict=True)]
    while counts["turns"] < 2 * clients:
        await asyncio.sleep(0.01)
    counts.clear()
    before = sum(engine.store.raw.requests for engine in engines)
    await done.wait()
    counts["requests"] = sum(engine.store.raw.requests for engine in engines) - before
    for task in tasks:
        task.cancel()
    await asyncio.wait(tasks)
    await asyncio.gather(*(engine.close() for engine in engines))
    return {name: count / counts["turns"] for name, count in counts.items()}


def costs(clients, work_s):
    return simulate(lambda sim: take_turns(World(sim), clients, lambda: work_s(sim.rng)))


@pytest.mark.slow
def test_a_turn_takes_one_claim_and_about_as_many_requests_with_32_clients_as_with_8():
    few, many = (costs(clients, lambda _: 0.001) for clients in (8, 32))
    assert max(few["claims"], many["claims"]) < 1.1
    assert few["requests"] < 12
    assert many["requests"] < few["requests"] + 2


@pytest.mark.slow
@pytest.mark.parametrize("work_s", [lambda _: 0.001, lambda rng: rng.expovariate(30)], ids=["even", "uneven"])
def test_distant_waiters_wake_in_time_for_their_turns(work_s):
    """With two clients, nobody is distant."""
    assert costs(32, work_s)["idle_s"] < 1.25 * costs(2, work_s)["idle_s"]


@pytest.mark.slow
def test_on_shared_cores_32_clients_have_equal_turns_and_only_poll_more_than_8():
    few, many = (compete(clients, after_s=1, seconds=2) for clients in (8, 32))
    assert min(few.fairness, many.fairness) > 0.98
    assert max(few.commits, many.commits) < 3.05
    assert max(few.conflicts, many.conflicts) < 1.4
    assert many.polls < few.polls + 1.5
    assert many.requests < few.requests + 1.5 < 16.5


@pytest.mark.slow
def test_32_clients_that_begin_together_on_shared_cores_have_few_conflicts_and_similar_turns():
    rounds = [compete(32, after_s=0, seconds=1.5, seed=seed) for seed in range(4)]
    assert mean(each.conflicts for each in rounds) < 3
    assert mean(each.fairness for each in rounds) > 0.93


async def queue_of_four(world):
    """The clients and their members, and the next wake-up of the last one."""
    queue = []
    for number in range(4):
        engine = world.engine()
        member, answer = await engine.stand(await engine.open_session(600, str(number)), "g", "r", b"")
        queue.append((engine, member))
    return queue, asyncio.ensure_future(anext(engine.watch("g", answer.cursor)))


@pytest.mark.parametrize("becomes", ["first", "second"])
@simulated
async def test_a_waiter_that_becomes_second_is_woken_later_unless_it_becomes_first(world, becomes):
    queue, woken = await queue_of_four(world)
    for engine, member in queue[:2]:
        await engine.leave(member)
    await asyncio.sleep(SECOND_S / 2)
    assert not woken.done()
    if becomes == "first":
        await queue[2][0].leave(queue[2][1])
    await asyncio.wait_for(woken, SECOND_S / 5 if becomes == "first" else SECOND_S)


@simulated
async def test_a_distant_waiter_is_woken_when_the_session_of_the_holder_ends(world):
    """The members between them may be dead too."""
    queue, woken = await queue_of_four(world)
    holder = queue[0][0]
    await holder._sessions.end(*holder._sessions.own)
    await asyncio.wait_for(woken, 0.1)


@simulated
async def test_an_uncontended_cycle_takes_three_requests(world):
    engine = world.engine()
    session = await engine.open_session(600, "a")
    for _ in range(2):
        before = engine.store.raw.requests
        await engine.leave((await engine.stand(session, "g", "r", b""))[0])
    assert engine.store.raw.requests - before == 3


@simulated
async def test_32_clients_that_join_together_take_few_attempts(world):
    engines = [world.engine() for _ in range(32)]
    sessions = {engine: await engine.open_session(600, str(at)) for at, engine in enumerate(engines)}
    before = sum(engine.store.raw.requests for engine in engines)
    await asyncio.gather(*(engine.stand(session, "g", "r", b"") for engine, session in sessions.items()))
    assert (sum(engine.store.raw.requests for engine in engines) - before) / 32 < 11
