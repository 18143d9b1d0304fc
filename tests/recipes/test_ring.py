"""All nodes of a ring follow one view, whichever node coordinates."""

import asyncio
import json
from contextlib import AsyncExitStack, aclosing
from itertools import pairwise
from pathlib import Path

import pytest

import incumbent
from incumbent.engines.api import CellWrite
from incumbent.errors import InvalidInput
from incumbent.leadership.connect import Cluster
from incumbent.recipes.ring import CELL, Ring
from incumbent.recipes.view import View
from tests.leadership.lab import TTL_S, Lab, cut, mend, until
from tests.sim.loop import Simulation, simulate

KEYS = [b"%d" % number for number in range(40)]


class Node:
    """One node of the ring in one process. Notes every view that it sees."""

    def __init__(self, cluster: Cluster, name: str) -> None:
        self.name = name
        self.ring = Ring(cluster, "cache", node=name)
        self.seen: list[View] = []
        self.tasks = [asyncio.create_task(self.ring.serve()), asyncio.create_task(self._follow())]

    async def _follow(self) -> None:
        async with aclosing(self.ring.views()) as views:
            async for view in views:
                self.seen.append(view)

    async def until(self, *nodes: str, after: int = 0) -> View:
        while not self.seen or self.seen[-1].nodes != nodes or self.seen[-1].epoch <= after:
            await asyncio.sleep(0.01)
        return self.seen[-1]

    def keys(self) -> set[bytes]:
        return {key for key in KEYS if self.seen and self.seen[-1].owner(key) == self.name}

    async def end(self) -> None:
        for task in self.tasks:
            task.cancel()
        await asyncio.gather(*self.tasks, return_exceptions=True)


def test_all_nodes_follow_the_coordinator_s_view() -> None:
    """P66: nodes with the same epoch have the same view, and the epoch changes only with the content."""

    async def story(sim: Simulation) -> None:
        lab = Lab(sim)
        async with AsyncExitStack() as stack:
            clusters = [await stack.enter_async_context(lab.connect()) for _ in range(3)]
            a = Node(clusters[0], "a")
            await a.until("a")
            b, c = Node(clusters[1], "b"), Node(clusters[2], "c")
            views = [await node.until("a", "b", "c") for node in (a, b, c)]
            assert views[0] == views[1] == views[2]
            await a.end()  # the coordinator leaves: b takes over and says so
            after = [await node.until("b", "c") for node in (b, c)]
            assert after[0] == after[1]
            assert after[0].epoch > views[0].epoch
            assert after[0].token > views[0].token
            for node in (b, c):
                epochs = [view.epoch for view in node.seen]
                assert epochs == sorted(set(epochs))
                contents = [view.nodes for view in node.seen]
                assert all(x != y for x, y in pairwise(contents))
                await node.end()

    simulate(story, seed=1)


def test_a_new_coordinator_that_finds_the_same_nodes_writes_nothing() -> None:
    async def story(sim: Simulation) -> None:
        lab = Lab(sim)
        async with lab.connect() as one, lab.connect() as two:
            a = Node(one, "a")
            await a.until("a")
            b = Node(two, "b")
            before = await b.until("a", "b")
            election = one.election("cache")
            assert await election.resign()  # a stands again behind b: the same two nodes
            await asyncio.sleep(5 * TTL_S)
            leader = await election.leader()
            assert isinstance(leader, incumbent.Leader)
            cell = await two.engine.read_cell("cache", CELL)
            assert b.seen[-1].nodes == before.nodes
            assert cell.version == b.seen[-1].epoch
            await a.end()
            await b.end()

    simulate(story, seed=2)


def test_a_deposed_coordinator_changes_nothing_and_a_follower_rides_out_an_outage() -> None:
    async def story(sim: Simulation) -> None:
        lab = Lab(sim)
        engine = lab.engine()
        async with lab.connect(engine) as one, lab.connect() as two:
            a = Node(one, "a")
            await a.until("a")
            b = Node(two, "b")
            await b.until("a", "b")
            cut(engine)
            view = await b.until("b")  # a's session ran out; b coordinates
            assert a.seen[-1].nodes == ("a", "b"), "cut off, it keeps the view in hand"
            mend(engine)
            back = [await node.until("a", "b", after=view.epoch) for node in (a, b)]
            assert back[0] == back[1]
            await a.end()
            await b.end()

    simulate(story, seed=3)


def test_a_second_node_with_a_name_waits_until_the_first_has_crashed_and_gets_a_new_epoch(caplog) -> None:
    async def story(sim: Simulation) -> None:
        lab = Lab(sim)
        engine = lab.engine()
        async with lab.connect() as one, lab.connect(engine) as two, lab.connect() as three:
            b = Node(one, "b")
            await b.until("b")
            first = Node(two, "a")
            before = await first.until("a", "b")
            second = Node(three, "a")
            await asyncio.sleep(3 * TTL_S)
            assert second.seen == []
            assert first.seen[-1] == b.seen[-1] == before
            assert caplog.text.count("another process is running as a") == 1

            cut(engine)
            await until(lambda: second.seen and second.seen[-1] == b.seen[-1] != before)
            assert second.seen[-1].epoch > before.epoch
            assert second.keys() == set(KEYS) - b.keys() != set()
            mend(engine)
            for node in (first, second, b):
                await node.end()

    simulate(story, seed=5)


async def coordinate_by_names(cluster: Cluster, name: str) -> None:
    """A node of 0.8.0, which has no ID and only writes when the names change."""

    async def coordinate(term):
        before = None
        while True:
            nodes = sorted({one.candidate for one in await cluster.election("cache").candidates()})
            if nodes != before:
                value = json.dumps({"token": str(term.token), "nodes": nodes}).encode()
                await cluster.engine.write_cells("cache", [CellWrite(CELL, value, None)], term.claimed)
                before = nodes
            await asyncio.sleep(1)

    await cluster.election("cache", candidate=name, fenced=True).run(coordinate)


@pytest.mark.parametrize("is_coordinator_old", [False, True])
def test_a_node_that_rejoins_behind_its_namesake_owns_nothing_until_that_one_leaves(
    is_coordinator_old,
) -> None:
    async def story(sim: Simulation) -> None:
        lab = Lab(sim)
        engine = lab.engine()
        async with lab.connect() as one, lab.connect(engine) as two, lab.connect() as three:
            serve = (
                coordinate_by_names(one, "b") if is_coordinator_old else Ring(one, "cache", node="b").serve()
            )
            b = asyncio.create_task(serve)
            await until(lambda: lab.members("cache"))
            first = Node(two, "a")
            await first.until("a", "b")
            keys = first.keys()
            second = Node(three, "a")
            await asyncio.sleep(1)
            cut(engine)
            await until(second.keys)
            mend(engine)
            await asyncio.sleep(3 * TTL_S)

            assert lab.members("cache") == ["b", "a", "a"]
            assert second.keys() == keys
            view = first.seen[-1]
            assert (view.epoch, view.nodes) == (second.seen[-1].epoch, ("b",))
            for key in KEYS:
                assert view.owner(key) == (None if key in keys else "b")
                assert view.owners(key, 2) == ("b",)

            await second.end()
            await until(lambda: first.keys() == keys)
            await first.end()
            b.cancel()

    simulate(story, seed=6)


def test_a_node_yields_to_a_namesake_of_a_release_that_cannot_wait() -> None:
    async def story(sim: Simulation) -> None:
        lab = Lab(sim)
        async with lab.connect() as one, lab.connect() as two:
            new = Node(one, "a")
            await new.until("a")
            old = asyncio.create_task(coordinate_by_names(two, "a"))
            await until(lambda: not new.keys())
            old.cancel()
            await until(lambda: new.keys() == set(KEYS))
            await new.end()

    simulate(story, seed=7)


def test_a_node_owns_nothing_in_a_stored_view_before_it_has_joined() -> None:
    """Otherwise two processes that start together would both use the view of their predecessor."""

    async def story(sim: Simulation) -> None:
        async with Lab(sim).connect() as cluster:
            former = Node(cluster, "a")
            await former.until("a")
            await former.end()
            await asyncio.sleep(1)
            ring = Ring(cluster, "cache", node="a")
            async with aclosing(ring.views()) as views:
                view = asyncio.ensure_future(anext(views))
                await asyncio.sleep(TTL_S)
                assert not view.done()
                serving = asyncio.create_task(ring.serve())
                assert (await view).nodes == ("a",)
                serving.cancel()

    simulate(story, seed=8)


def test_a_cell_that_holds_something_else_is_refused() -> None:
    async def story(sim: Simulation) -> None:
        lab = Lab(sim)
        async with lab.connect() as cluster:
            await cluster.engine.write_cells("cache", [CellWrite(CELL, b"not a view", None)], None)
            ring = Ring(cluster, "cache", node="a")
            with pytest.raises(InvalidInput, match="^cell: "):
                await anext(ring.views())
            with pytest.raises(InvalidInput, match="^cell: "):
                await ring.serve()

    simulate(story, seed=4)


@pytest.mark.slow
async def test_the_ring_on_a_real_engine(tmp_path: Path) -> None:
    url = f"local://{tmp_path / 'x'}"
    async with incumbent.connect(url, ttl=2.0) as one, incumbent.connect(url, ttl=2.0) as two:
        a, b = Node(one, "a"), Node(two, "b")
        views = [await node.until("a", "b") for node in (a, b)]
        assert views[0] == views[1]
        assert views[0].owner(b"key") == views[1].owner(b"key")
        await a.end()
        assert (await b.until("b")).owner(b"key") == "b"
        await b.end()
