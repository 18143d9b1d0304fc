"""A node stops serving before anybody can learn that it leaves."""

import asyncio
from contextlib import AsyncExitStack

import pytest

from incumbent.errors import NotOwner
from incumbent.recipes import CacheRing, Partitions, Ring
from tests.leadership.lab import Lab, until
from tests.recipes.clients import installations
from tests.recipes.clients.installations import SHARDS, EngineService, Log, Shards, running
from tests.sim.loop import simulate

SLOW_S = 0.5


class CacheNode:
    def __init__(self, cluster, name):
        self.ring = CacheRing(cluster, "cache", node=name)

    async def run(self):
        async with self.ring.join():
            await asyncio.Event().wait()

    def serves(self):
        return any(self.ring.epoch_of(slot) for slot in range(0, 4096, 512))


class PartitionsNode:
    def __init__(self, cluster, name):
        self.partitions = Partitions(cluster, "orders", node=name, partitions=1, replicas=1, minimum=1)

    async def run(self):
        async with self.partitions.join():
            await asyncio.Event().wait()

    def serves(self):
        try:
            self.partitions.check(0, self.partitions.table.at(0).epoch)
        except NotOwner:
            return False
        return True


class RingNode:
    """A ring has no exclusive work except that of its coordinator."""

    def __init__(self, cluster, name):
        self.ring = Ring(cluster, "ring", node=name)
        self.works = False

    async def run(self):
        await self.ring.serve(self._work)

    async def _work(self, _):
        self.works = True
        try:
            await asyncio.Event().wait()
        finally:
            self.works = False

    def serves(self):
        return self.works


@pytest.mark.parametrize("kind", [CacheNode, PartitionsNode, RingNode])
@pytest.mark.parametrize("how", ["cancelled", "cancelled repeatedly", "cluster closed"])
def test_node_serves_nothing_once_the_engine_knows_that_it_leaves(kind, how):
    async def scenario(sim):
        lab = Lab(sim)
        engine = lab.engine()
        served_after = []

        def count_members():
            return sum(len(group.members) for group in lab.store.groups.values())

        async def respond_slowly(method):
            if count_members() < before and node.serves():
                served_after.append(method)
            await asyncio.sleep(SLOW_S)

        async with AsyncExitStack() as stack:
            node = kind(await stack.enter_async_context(lab.connect(engine)), "a")
            task = asyncio.create_task(node.run())
            await until(node.serves)
            before = count_members()
            engine.on_reply = respond_slowly
            if how == "cluster closed":
                await stack.aclose()
            task.cancel()
            while how == "cancelled repeatedly" and not task.done():
                await asyncio.sleep(0)
                task.cancel()
            await asyncio.gather(task, return_exceptions=True)
            await until(lambda: not count_members())
            assert not served_after
            assert not node.serves()

    simulate(scenario, seed=1)


def test_cache_node_stops_serving_when_its_cluster_object_begins_to_close():
    """Other work that is slow to stop keeps the session alive, but the node leaves meanwhile."""

    async def linger(cluster, elected):
        async with cluster.election("other").campaign():
            elected.set()
            try:
                await asyncio.Event().wait()
            finally:
                await asyncio.sleep(SLOW_S)

    async def scenario(sim):
        elected = asyncio.Event()
        async with AsyncExitStack() as stack:
            cluster = await stack.enter_async_context(Lab(sim).connect())
            node = CacheNode(cluster, "a")
            tasks = [asyncio.create_task(node.run()), asyncio.create_task(linger(cluster, elected))]
            await until(lambda: node.serves() and elected.is_set())
            closing = asyncio.create_task(stack.aclose())
            await asyncio.sleep(SLOW_S / 2)
            is_serving = node.serves()
            await closing
            tasks[0].cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
        assert not is_serving

    simulate(scenario, seed=1)


@pytest.mark.slow
@pytest.mark.parametrize(("kind", "gauge"), [(Log, "led"), (Shards, "active_shards")])
async def test_replica_leads_nothing_when_the_others_have_taken_over(tmp_path, kind, gauge):
    async with running(kind(tmp_path, EngineService())) as system:
        leaving = system.nodes["b"]

        def led_by(names):
            return sum(getattr(system.nodes[name].status(), gauge) for name in names)

        await installations.until(lambda: led_by("b") and led_by("abc") == SHARDS)
        system.engine.delays_s["b"] = SLOW_S
        stopping = asyncio.create_task(system.stop("b"))
        await installations.until(lambda: led_by("ac") == SHARDS)
        assert not getattr(leaving.status(), gauge)
        system.engine.delays_s.clear()
        await stopping
