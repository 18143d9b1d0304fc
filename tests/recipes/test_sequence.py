"""`Sequence` and `LeaderValue`, in simulated time."""

import asyncio
from contextlib import aclosing
from dataclasses import replace

import pytest

from incumbent.engines.api import CellWrite
from incumbent.errors import InvalidInput, LeadershipLost, OutcomeUnknown, Unsupported
from incumbent.recipes.leader_value import LeaderValue
from incumbent.recipes.ring import Ring
from incumbent.recipes.sequence import Sequence
from tests.engines.stranger import StrangerEngine
from tests.leadership.lab import TTL_S, Lab, cut, mend
from tests.sim.loop import simulate


def as_leader(work):
    async def scenario(sim):
        lab = Lab(sim)
        engine = lab.engine()
        async with lab.connect(engine) as cluster, cluster.election("e").campaign() as term:
            await work(cluster, term, engine)

    simulate(scenario, seed=1)


@pytest.mark.parametrize("use_clock", [False, True])
@pytest.mark.parametrize(("seed", "block"), [(0, 1), (1, 50), (2, 10_000)])
def test_numbers_rise_through_partitions_and_lost_responses(seed, block, use_clock):
    async def scenario(sim):
        lab, issued = Lab(sim), []

        async def lose(method):
            if method == "write_cells" and sim.rng.random() < 0.3:
                raise OutcomeUnknown("lost")

        async def node(engine):
            engine.on_reply = lose
            async with lab.connect(engine) as cluster:
                ids = Sequence(cluster, "e", "ids", block=block, use_clock=use_clock)

                async def issue(term):
                    while True:
                        issued.append((await ids.next(term), term.token, engine))
                        await asyncio.sleep(0.1)

                await cluster.election("e").run(issue)

        async with asyncio.TaskGroup() as tasks:
            nodes = [tasks.create_task(node(lab.engine())) for _ in range(2)]
            for _ in range(5):
                await asyncio.sleep(TTL_S)
                cut(leader := issued[-1][2])
                await asyncio.sleep(3 * TTL_S)
                mend(leader)
            for task in nodes:
                task.cancel()
        numbers, tokens, _ = zip(*issued, strict=True)
        assert list(numbers) == sorted(set(numbers))
        assert len(set(tokens)) == 6

    simulate(scenario, seed=seed)


def test_concurrent_callers_and_objects_get_different_numbers():
    async def work(cluster, term, engine):
        engine.on_reply = lambda _: asyncio.sleep(0.01)
        both = [Sequence(cluster, "e", "ids", block=3) for _ in range(2)]
        assert len(set(await asyncio.gather(*(one.next(term) for one in both * 20)))) == 40

    as_leader(work)


def test_a_higher_above_applies_to_a_stored_sequence_until_63_bits_are_used():
    async def work(cluster, term, _):
        for above in (0, 10**6, 2**62, 2**63 - 1000):
            ids = Sequence(cluster, "e", "ids", above=above, block=100, use_clock=False)
            assert await ids.next(term) > above
        with pytest.raises(Unsupported, match="63 bits"):
            while True:
                assert await ids.next(term) < 2**63

    as_leader(work)


@pytest.mark.parametrize(
    ("declared", "last", "message"),
    [
        ({"fenced": False}, 0, "accept=advisory"),
        ({"linearizable": False}, 2**39, "engine bump"),
        ({}, 2**56 - 5, "engine bump"),
    ],
)
def test_numbers_that_could_be_repeated_later_are_not_issued(declared, last, message, monkeypatch):
    async def work(cluster, term, engine):
        monkeypatch.setattr(StrangerEngine, "guarantees", replace(engine.guarantees, **declared))
        await engine.write_cells("e", [CellWrite("incumbent-sequence/ids", b"%d 0" % last, None)], None)
        with pytest.raises(Unsupported, match=message):
            await Sequence(cluster, "e", "ids", use_clock=False).next(term)

    as_leader(work)


def test_invalid_arguments_are_rejected_by_name():
    async def work(cluster, term, _):
        for field, value in (
            ("above", -1),
            ("above", 2**63),
            ("above", None),
            ("block", 0),
            ("use_clock", "no"),
        ):
            with pytest.raises(InvalidInput, match=f"^{field}:"):
                Sequence(cluster, "e", "ids", **{field: value})
        with pytest.raises(InvalidInput, match="^term:"):
            await Sequence(cluster, "other", "ids").next(term)

    as_leader(work)


def test_a_former_leader_issues_nothing_and_its_delayed_write_is_rejected():
    async def scenario(sim):
        lab, arrives = Lab(sim), asyncio.Event()
        engine = lab.engine()

        async def delay(method):
            if method == "read_cell" and asyncio.current_task() is late:
                await arrives.wait()

        async with lab.connect(engine) as one, lab.connect() as two:
            ids, config = Sequence(one, "e", "ids"), LeaderValue(two, "e", "config")
            async with one.election("e").campaign() as former:
                await ids.next(former)
                late = asyncio.create_task(LeaderValue(one, "e", "config").set(former, "old"))
                engine.on_request = delay
                await asyncio.sleep(0.1)
            async with two.election("e").campaign() as term:
                assert await config.get() is None
                await config.set(term, "new")
                arrives.set()
                for call in (late, ids.next(former)):
                    with pytest.raises(LeadershipLost):
                        await call
            assert await config.get() == b"new"

    simulate(scenario, seed=1)


def test_each_coordinator_of_a_ring_publishes_to_a_follower():
    async def scenario(sim):
        lab = Lab(sim)

        async def node(name, engine):
            async with lab.connect(engine) as cluster:
                config = LeaderValue(cluster, "cache", "config")
                await Ring(cluster, "cache", node=name).serve(lambda term: config.set(term, name))

        async with (
            lab.connect() as cluster,
            aclosing(LeaderValue(cluster, "cache", "config").watch()) as values,
            asyncio.TaskGroup() as tasks,
        ):
            a = tasks.create_task(node("a", engine := lab.engine()))
            assert await anext(values) == b"a"
            b = tasks.create_task(node("b", lab.engine()))
            await asyncio.sleep(TTL_S)
            assert lab.members("cache") == ["a", "b"]
            cut(engine)
            assert await anext(values) == b"b"
            mend(engine)
            a.cancel()
            b.cancel()

    simulate(scenario, seed=1)
