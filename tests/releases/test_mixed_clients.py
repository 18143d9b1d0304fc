"""Running clients of the previous release and of this one, while the nodes are upgraded, moved and rolled back."""

import asyncio
import json
from contextlib import AsyncExitStack

import pytest

from incumbent.errors import NotOwner
from incumbent.recipes import KeyRouter, ShardedClient
from incumbent.recipes.partition_logs import PartitionClient
from tests.releases import extensions, systems
from tests.releases.processes import WAIT_S, free_address, held, until, worker
from tests.releases.trees import PREVIOUS, released_env
from tests.releases.workloads import KEYS

pytestmark = [pytest.mark.slow, pytest.mark.long, pytest.mark.timeout(400)]
clients = {}


async def start_node(directory, node, log_address, standby_address):
    await systems.start_broker(f"{directory}/log", node, log_address)
    await extensions.start_sharded(f"{directory}/standby", node, standby_address)


async def start_clients(log_address, standby_address):
    clients["log"] = await held.enter_async_context(PartitionClient("topic", [log_address]))
    standby = ShardedClient("keyed", [standby_address], shards=extensions.SHARDS)
    clients["standby"] = await held.enter_async_context(standby)


async def write(letter):
    """Send it to every partition and key, and return the different texts that they have then."""
    texts = set()
    async with asyncio.timeout(WAIT_S):
        for number in range(systems.PARTITIONS):
            response = json.loads(await clients["log"].ask(number, letter.encode(), **systems.REPEATED))
            texts.add("".join(record for _, record in response["records"]))
        for key in extensions.SHARDED_KEYS:
            (text,) = await clients["standby"].send(key, letter.encode())
            texts.add(text.decode())
    return sorted(texts)


async def test_log_and_standby_clients_follow_an_upgrade_a_move_and_a_rollback(tmp_path):
    old = released_env(PREVIOUS)
    addresses = {node: (free_address(), free_address()) for node in "ab"}
    letters = iter("abcdefghijklmnopqrstuvwxyz")
    text = ""
    async with (
        worker(old) as old_client,
        worker() as new_client,
        AsyncExitStack() as stack_a,
        AsyncExitStack() as stack_b,
    ):
        stacks = {"a": stack_a, "b": stack_b}

        async def restart(node, env):
            await stacks[node].aclose()
            call = await stacks[node].enter_async_context(worker(env))
            await call(start_node, tmp_path, node, *addresses[node])

        await restart("a", old)
        for client in (old_client, new_client):
            await client(start_clients, *addresses["a"])
        for node, env in (("b", old), ("b", None), ("a", None), ("b", None), ("a", old)):
            if node == "b":
                addresses["b"] = free_address(), free_address()
            await restart(node, env)
            for client in (old_client, new_client):
                text += next(letters)
                assert await client(write, text[-1]) == [text]


async def test_router_follows_a_cache_whose_coordinator_changes_release(tmp_path):
    router = KeyRouter("abc")
    calls = {}

    async def owner_of(key):
        async def request(address, epoch):
            if address not in calls:
                raise ConnectionRefusedError(address)
            slots, view = await calls[address](served_with_view, address)
            if slots.get(key.decode(), [0, 0])[1] != epoch or not epoch:
                raise NotOwner(key, "", 0, view=bytes.fromhex(view))
            return address

        return await router.ask(key, request)

    async def all_serve():
        return {await owner_of(key) for key in KEYS} == calls.keys()

    async with worker(released_env(PREVIOUS)) as old, AsyncExitStack() as first:
        calls["a"] = await first.enter_async_context(worker())
        await calls["a"](systems.serve_all_keys, tmp_path, "a")
        await old(systems.start_cache, tmp_path, "b")
        calls["b"] = old
        await until(all_serve)
        del calls["a"]
        await first.aclose()
        async with worker() as new:
            await new(systems.start_cache, tmp_path, "c")
            calls["c"] = new
            await until(all_serve)
            del calls["b"]
            await old(leave)
            await until(all_serve)
            assert router.view.origin


def served_with_view(node):
    return systems.served(node)[0], systems.running[node].refusal(b"").view.hex()


async def leave():
    await held.aclose()
