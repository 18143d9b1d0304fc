"""Clients keep their initial and current addresses, and ignore another installation while their own responds."""

import asyncio
import json
import shutil
from contextlib import aclosing, suppress

import pytest

from incumbent.errors import NotOwner, OutcomeUnknown
from incumbent.recipes import KeyRouter, ShardedClient, node_addresses
from incumbent.recipes.cache_ring.slots import SLOTS, SlotNode, SlotOwner, SlotView, encode_slots
from incumbent.recipes.node_addresses import ALONE_S, LEARNED_MAX, NodeAddresses, NodeTrust
from incumbent.recipes.partition_logs import PartitionClient
from tests.recipes.clients.installations import (
    PARTITIONS,
    SHARDS,
    WAIT_S,
    EngineService,
    Log,
    Shards,
    namesake,
    new_address,
    running,
    until,
)
from tests.sim.loop import simulate

IGNORED = "belongs to another installation"


def test_a_complete_list_retires_learned_addresses_but_not_initial_ones():
    addresses = NodeAddresses("a")
    addresses.add("bc")
    addresses.replace("cd")
    assert addresses.in_use() == list("acd")


def test_partial_lists_are_kept_up_to_a_bound():
    addresses = NodeAddresses([-1])
    for number in range(LEARNED_MAX + 5):
        addresses.add([number, 0])
    assert set(addresses.in_use()) == {-1, 0, *range(6, LEARNED_MAX + 5)}


def test_a_stranger_is_followed_only_after_it_alone_has_responded_for_a_while():
    trust = NodeTrust()
    trust.confirm("own")
    assert not trust.follows("other", is_newer=True, now_s=0)
    assert not trust.follows("other", is_newer=True, now_s=100)
    trust.lose("own")
    assert not trust.follows("other", is_newer=True, now_s=200)
    assert not trust.follows("other", is_newer=False, now_s=200 + ALONE_S)
    assert trust.follows("other", is_newer=True, now_s=200 + ALONE_S)


@pytest.mark.parametrize("back", ["own", "other"])
def test_the_wait_for_a_stranger_restarts_when_either_side_reconnects(back):
    trust = NodeTrust()
    assert not trust.follows("other", is_newer=True, now_s=0)
    if back == "own":
        trust.confirm("own")
    trust.lose(back)
    assert not trust.follows("other", is_newer=True, now_s=100)


def test_higher_versions_win_among_the_first_responses_of_a_new_client():
    trust = NodeTrust(untried="abc")
    trust.confirm("a")
    trust.lose("c")
    assert trust.follows("b", is_newer=True, now_s=0)
    assert not trust.is_own("a")
    assert not trust.follows("c", is_newer=True, now_s=0)


# --- the router


def view_of(origin, version, *addresses):
    """The first node owns all slots."""
    nodes = {address: SlotNode(address, address, address) for address in addresses}
    owners = (SlotOwner(addresses[0], version),) * SLOTS
    return SlotView(version=version, nodes=nodes, owners=owners, origin=origin)


def serving(views):
    """A `request` for nodes with these views by address. It returns the address that served it."""

    async def request(address, epoch):
        if address not in views:
            raise ConnectionRefusedError(address)
        view = views[address]
        if (address, epoch) != (view.owners[0].node, view.version):
            raise NotOwner(b"key", "", 0, view=encode_slots(view))
        return address

    return request


async def assert_waits(asking, seconds):
    await asyncio.sleep(seconds)
    assert not asking.done()


@pytest.mark.slow
def test_router_keeps_learned_addresses_while_a_key_has_no_owner():
    async def scenario(_):
        router = KeyRouter(["a"])
        views = {"b": view_of("own", 1, "a", "b")}
        router.learn(encode_slots(views["b"]))
        asking = asyncio.create_task(router.ask(b"key", serving(views)))
        del views["b"]
        await assert_waits(asking, 12)
        views["b"] = view_of("own", 2, "b")
        assert await asyncio.wait_for(asking, 1) == "b"

    simulate(scenario, seed=1)


@pytest.mark.slow
@pytest.mark.parametrize("version", [1, 100], ids=["lower version", "higher version"])
def test_router_follows_another_cache_only_when_its_own_is_gone(version, caplog):
    async def scenario(_):
        router = KeyRouter(["a", "b"])
        views = {"a": view_of("other", version, "a"), "b": view_of("own", 5, "a", "b")}
        router.learn(encode_slots(views["b"]))
        asking = asyncio.create_task(router.ask(b"key", serving(views)))
        await assert_waits(asking, 12)
        assert caplog.text.count(IGNORED) == 1
        del views["b"]
        await assert_waits(asking, ALONE_S - 1)
        assert await asyncio.wait_for(asking, 30) == "a"

    simulate(scenario, seed=1)


async def ask_briefly(router, views):
    """The address that served the request within two seconds, or None."""
    with suppress(TimeoutError):
        return await asyncio.wait_for(router.ask(b"key", serving(views)), 2)


@pytest.mark.slow
def test_router_follows_a_cache_that_was_set_up_again_although_each_request_times_out():
    async def scenario(_):
        router = KeyRouter(["a", "b"])
        router.learn(encode_slots(view_of("former", 5, "a", "b")))
        views = dict.fromkeys("ab", view_of("new", 100, "a", "b"))
        assert [await ask_briefly(router, views) for _ in range(4)] == [None, None, "a", "a"]

    simulate(scenario, seed=1)


@pytest.mark.slow
def test_router_counts_neither_idle_time_nor_former_outages_against_its_own_cache():
    async def scenario(_):
        router = KeyRouter(["a", "b"])
        router.learn(encode_slots(view_of("own", 5, "a", "b")))
        views = {"a": view_of("other", 100, "a")}
        for _ in range(4):
            assert await ask_briefly(router, views) is None
            await asyncio.sleep(3600)
            own_is_back = {**views, "b": view_of("own", 5, "a", "b")}
            assert await ask_briefly(router, own_is_back) is None

    simulate(scenario, seed=1)


# --- logs and standbys


class LogClient(PartitionClient):
    def __init__(self, addresses):
        super().__init__("orders", addresses)

    async def add(self):
        """Add a record to each partition, and return how many each has then."""
        counts = []
        for partition in range(PARTITIONS):
            await self.ask(partition, b"%d" % next(self._numbers), idempotent=True)
            stored = json.loads(await self.ask(partition, b"read", idempotent=True))
            counts.append(len({number for _, number, _ in stored}))
        return set(counts)

    def dials(self, address):
        return address in self._connecting


class ShardsClient(ShardedClient):
    def __init__(self, addresses):
        super().__init__("totals", addresses, shards=SHARDS)

    async def add(self):
        keys = {self.shard_of(str(number)): str(number) for number in range(50)}
        return {int((await self.send(key, b"1"))[0]) for key in keys.values()}

    def dials(self, address):
        host, port = address.split(":")
        return any((host, int(port)) in client._group.addresses.in_use() for client in self._clients)


systems = pytest.mark.parametrize(("kind", "client_kind"), [(Log, LogClient), (Shards, ShardsClient)])
FORCE = {Log: {"unclean": True}, Shards: {"force": range(SHARDS)}}


@pytest.mark.slow
@systems
async def test_client_drops_a_learned_address_when_its_node_moves(tmp_path, kind, client_kind):
    async with (
        asyncio.timeout(WAIT_S),
        running(kind(tmp_path, EngineService())) as own,
        client_kind([own.addresses["a"], own.addresses["b"]]) as client,
    ):
        retired = own.addresses["c"]
        await until(lambda: client.dials(retired))
        await own.stop("c")
        own.addresses["c"] = new_address()
        own.start("c")
        await until(lambda: client.dials(own.addresses["c"]) and not client.dials(retired))
        assert await client.add() == {1}


@pytest.mark.slow
@systems
async def test_client_ignores_a_restored_copy_until_its_own_nodes_stop(
    tmp_path, kind, client_kind, caplog, monkeypatch
):
    """The copy is restored as in the manual, on another engine, and one of its nodes has an initial address."""
    monkeypatch.setattr(node_addresses, "ALONE_S", 0.2)
    async with (
        asyncio.timeout(2 * WAIT_S),
        running(kind(tmp_path / "own", EngineService())) as own,
        running(kind(tmp_path / "copy", EngineService(revision=10**6)), "") as copy,
        client_kind(own.addresses.values()) as client,
    ):
        assert await client.add() == {1}
        await own.stop("c")
        shutil.copytree(own.path / "c", copy.path / "c")
        copy.addresses["c"] = own.addresses["c"]
        copy.start("c", **FORCE[kind])
        if kind is Shards:
            await until(lambda: "c" in copy.nodes and copy.nodes["c"].status().active_shards == SHARDS)
        copy.start("ab")
        await copy.ready()
        await until(lambda: IGNORED in caplog.text)
        assert await client.add() == {2}
        assert await client.add() == {3}
        await own.stop("ab")
        while True:
            with suppress(OutcomeUnknown):  # a standby reports the restore, once for each shard
                counts = await client.add()
                break
        assert min(counts) == 2


@pytest.mark.slow
async def test_a_new_subscription_ignores_another_installation_at_the_only_initial_address(tmp_path, caplog):
    async with (
        asyncio.timeout(WAIT_S),
        running(Shards(tmp_path, EngineService())) as own,
        running(namesake(Shards, tmp_path), "") as stranger,
        ShardsClient([own.addresses["a"]]) as client,
    ):
        await client.send("key", b"7")
        await own.stop("a")
        stranger.addresses["a"] = own.addresses["a"]
        stranger.start("a")
        async with ShardsClient([stranger.addresses["a"]]) as other:
            await other.send("key", b"100")
        async with aclosing(client.outputs(client.shard_of("key"))) as outputs:
            _, output = await anext(outputs)
        assert output.data == b"7"


@pytest.mark.slow
async def test_a_subscription_during_an_outage_does_not_follow_lower_versions(tmp_path, monkeypatch, caplog):
    """Its client would then ignore its own replicas, and the stranger too."""
    monkeypatch.setattr(node_addresses, "ALONE_S", 0)
    async with (
        asyncio.timeout(WAIT_S),
        running(Shards(tmp_path / "own", EngineService(revision=10**6), minimum=1), "a") as own,
        running(Shards(tmp_path / "other", EngineService(), minimum=1), "b") as stranger,
        ShardsClient([own.addresses["a"], stranger.addresses["b"]]) as client,
    ):
        async with ShardsClient([stranger.addresses["b"]]) as other:
            await other.send("key", b"100")
        await until(lambda: all(one.active == own.addresses["a"] for one in client._clients))
        await client.send("key", b"7")
        await own.stop("a")
        caplog.clear()
        async with aclosing(client.outputs(client.shard_of("key"))) as outputs:
            reading = asyncio.ensure_future(anext(outputs))
            await until(lambda: reading.done() or IGNORED in caplog.text)
            own.start("a")
            _, output = await reading
        assert output.data == b"7"
        assert await client.send("key", b"1") == (b"8",)
