"""Clients of a cache find the node that has a key, whatever happens to the nodes."""

import asyncio
from contextlib import AsyncExitStack

import pytest

from incumbent.errors import InvalidInput, NotOwner, OutcomeUnknown
from incumbent.recipes.cache_ring import CacheRing, key_router
from incumbent.recipes.cache_ring.key_router import KeyRouter
from incumbent.recipes.cache_ring.slots import SlotNode, SlotView, encode_slots, plan
from tests.leadership.lab import TTL_S, Lab, cut, mend, until
from tests.sim.loop import simulate

KEYS = [b"key/%d" % number for number in range(40)]


class Reached:
    """Nodes by address, without a network between."""

    def __init__(self, lab):
        self.lab, self.rings, self.asked = lab, {}, 0

    async def start(self, stack, name, engine=None):
        cluster = await stack.enter_async_context(self.lab.connect(engine))
        ring = CacheRing(cluster, "cache", node=name, address=name)
        await stack.enter_async_context(ring.join())
        self.rings[name] = ring

    async def request(self, key, address, epoch):
        self.asked += 1
        await asyncio.sleep(0.0005)
        if address not in self.rings:
            raise ConnectionRefusedError(address)
        try:
            return address, await self.rings[address].admit(key, epoch)
        except NotOwner as refused:
            raise NotOwner(key, "", 0, view=refused.view) from None

    def ask(self, router, key):
        return router.ask(key, lambda address, epoch: self.request(key, address, epoch))


@pytest.mark.slow
def test_requests_go_to_the_owner_while_nodes_come_and_die():
    """P67: the one that answers serves the key at that moment."""

    async def story(sim):
        nodes = Reached(Lab(sim))
        router = KeyRouter(["nobody", "a"])
        async with AsyncExitStack() as stack, AsyncExitStack() as short:
            await nodes.start(stack, "a")
            assert {(await nodes.ask(router, key))[0] for key in KEYS} == {"a"}
            await nodes.start(stack, "b")
            await nodes.start(short, "c")
            await until(lambda: len(nodes.rings["a"].view.nodes) == 3)
            while {(await nodes.ask(router, key))[0] for key in KEYS} != {"a", "b", "c"}:
                await asyncio.sleep(0.01)
            del nodes.rings["c"]
            await short.aclose()
            async with asyncio.timeout(TTL_S):
                answers = [await nodes.ask(router, key) for key in KEYS]
            assert {address for address, _ in answers} == {"a", "b"}
            nodes.asked = 0
            for key in KEYS:
                await nodes.ask(router, key)
            assert nodes.asked == len(KEYS)  # a client that knows the view asks once

    simulate(story, seed=1)


@pytest.mark.slow
def test_a_node_that_is_cut_off_sends_its_clients_on():
    async def story(sim):
        lab = Lab(sim)
        nodes, engine, router = Reached(lab), lab.engine(), KeyRouter(["a"])
        async with AsyncExitStack() as stack:
            await nodes.start(stack, "a", engine)
            await nodes.start(stack, "b")
            await until(lambda: len(nodes.rings["b"].view.nodes) == 2)
            cut(engine)
            async with asyncio.timeout(3 * TTL_S):
                while {(await nodes.ask(router, key))[0] for key in KEYS} != {"b"}:
                    await asyncio.sleep(0.1)

    simulate(story, seed=2)


def test_a_request_waits_for_a_slot_that_moves_and_is_then_told_of_the_new_view():
    async def story(sim):
        lab = Lab(sim)
        nodes, engine = Reached(lab), lab.engine()
        async with AsyncExitStack() as stack:
            await nodes.start(stack, "a", engine)
            a = nodes.rings["a"]
            await until(lambda: a.view.nodes)
            cut(engine, "update")  # a cannot say that it has stopped
            await nodes.start(stack, "b")
            b = nodes.rings["b"]
            await until(lambda: any(one.next for one in b.view.owners))
            key = next(key for key in map(b"%d".__mod__, range(10**6)) if b.view.at(key).next)
            waiting = asyncio.create_task(b.admit(key, b.view.at(key).epoch))
            await asyncio.sleep(0.1)
            assert not waiting.done()
            mend(engine)
            with pytest.raises(NotOwner) as refused:
                await waiting
            router = KeyRouter(["a"])
            assert router.learn(refused.value.view)
            assert router.view.owner(key).name == "b"

    simulate(story, seed=3)


def test_a_cache_that_was_set_up_again_is_found():
    """Its versions are lower than those that the client knows."""

    async def story(sim):
        nodes, router = Reached(Lab(sim)), KeyRouter(["a"])
        old = {"x": SlotNode("x", "x", "gone")}
        assert router.learn(encode_slots(plan(SlotView(version=10**6), old, {}, 0)))
        async with AsyncExitStack() as stack:
            await nodes.start(stack, "a")
            async with asyncio.timeout(2 * key_router.FORGOTTEN_S):
                assert (await nodes.ask(router, KEYS[0]))[0] == "a"

    simulate(story, seed=4)


async def test_a_write_that_may_have_happened_is_not_sent_again():
    asked = []

    async def request(address, epoch):
        asked.append(address)
        raise OutcomeUnknown("sent, and not answered")

    with pytest.raises(OutcomeUnknown):
        await KeyRouter(["a", "b"]).ask(b"key", request)
    assert len(asked) == 1


async def test_what_is_missing_is_named():
    with pytest.raises(InvalidInput, match="^addresses: "):
        KeyRouter([])

    async def request(address, epoch):
        raise NotOwner(b"key", "a", 1)

    with pytest.raises(InvalidInput, match="^view: "):
        await KeyRouter(["a"]).ask(b"key", request)
