"""The cache example with Redis Cluster clients."""

import asyncio
import os
import subprocess
from collections import Counter
from contextlib import aclosing, closing
from types import SimpleNamespace

import pytest
import redis

import incumbent
from incumbent.demo.cache import redis_node
from incumbent.demo.cache.redis_node import RedisCacheNode, redis_slot
from incumbent.demo.cache.resp import CommandRejected, read_command
from incumbent.demo.processes import ExampleProcesses
from incumbent.recipes.cache_ring import CacheRing
from incumbent.recipes.cache_ring.slots import SLOTS, SlotView
from tests.servers.redis import program


@pytest.fixture
def cache(monkeypatch):
    ring = SimpleNamespace(epoch=1, now=0, view=SlotView(), address="")
    ring.epoch_of = lambda _: ring.epoch
    monkeypatch.setattr(redis_node, "time", SimpleNamespace(monotonic=lambda: ring.now))
    node = RedisCacheNode(ring)
    ring.send = lambda line: node.respond(*line.encode().split())
    return ring


@pytest.mark.parametrize("key", [b"", b"tea", b"{user}.name", b"a{}b", b"a{b", b"{{x}}", b"}{a}{b}"])
def test_slots_are_those_of_redis_py(key):
    assert redis_slot(key) == redis.crc.key_slot(key)


@pytest.mark.parametrize("command", ["SET k v EX 2", "set k v px 2000", "SETEX k 2 v"])
def test_value_expires(cache, command):
    assert cache.send(command) == "OK"
    cache.now = 1.9
    assert cache.send("GET k") == b"v"
    cache.now = 2
    assert cache.send("GET k") is None


def test_slot_that_comes_back_is_empty(cache):
    cache.send("SET k v")
    cache.epoch = None
    assert str(cache.send("GET k")).startswith("CLUSTERDOWN")
    cache.epoch = 3
    assert cache.send("GET k") is None


def test_least_recently_used_key_is_evicted(cache, monkeypatch):
    monkeypatch.setattr(redis_node, "MEMORY_BYTES_MAX", 700)
    for command in ("SET a 0", "SET a 1", "SET b 2", "GET a", "SET c 3"):
        cache.send(command)
    assert [cache.send(f"GET {key}") for key in "abc"] == [b"1", None, b"3"]


@pytest.mark.parametrize(
    "command", ["INCR k", "SET k w NX", "SET k w EX 0", "SET k w EX x", "DEL k other", "DEL"]
)
def test_rejected_command_changes_nothing(cache, command):
    cache.send("SET k v")
    assert isinstance(cache.send(command), CommandRejected)
    assert cache.send("GET k") == b"v"


@pytest.mark.parametrize(
    "data", [b"GET / HTTP/1.1\r\n", b"*9999\r\n", b"*1\r\n$9999999\r\n", b"*1\r\n$-1\r\n"]
)
async def test_malformed_or_oversized_command_is_rejected(data):
    reader = asyncio.StreamReader()
    reader.feed_data(data)
    with pytest.raises(CommandRejected, match="Protocol error"):
        await read_command(reader)


async def until_balanced(url, count):
    async with (
        incumbent.connect(url) as cluster,
        aclosing(CacheRing(cluster, "redis-cache", node="x").views()) as views,
    ):
        async for view in views:
            shares = Counter(one.node for one in view.owners if not one.next)
            if len(shares) == count and shares.total() == SLOTS and min(shares.values()) >= SLOTS // count:
                return


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.timeout(120)
async def test_stock_clients_work_across_a_failover(tmp_path):
    server, libraries = program()
    url, nodes = f"local://{tmp_path}/engine", ExampleProcesses(redis_node.__name__, "abc")
    host, port = nodes.addresses["b"].split(":")
    keys = [f"key{number}" for number in range(12)]

    def cli(*words):
        command = [server.with_name("redis-cli"), "-c", "-h", host, "-p", port, *words]
        return subprocess.check_output(
            command, text=True, env=os.environ | {"LD_LIBRARY_PATH": libraries}
        ).strip()

    def use(client):
        for key in keys:
            assert client.set(key, "tea", ex=600)
            assert cli("GET", key) == "tea"
            assert (client.delete(key), client.get(key), cli("DEL", key)) == (1, None, "0")
            assert cli("SET", key, "milk", "EX", "600") == "OK"
            assert client.get(key) == b"milk"
        assert "this cache supports GET" in cli("INCR", "key")

    try:
        for name, address in nodes.addresses.items():
            await nodes.start(name, url, name, address)
        await until_balanced(url, 3)
        with closing(redis.RedisCluster(host, int(port))) as client:
            use(client)
            lost = [client.get_node_from_key(key).name == nodes.addresses["a"] for key in keys]
            await nodes.kill("a")
            await until_balanced(url, 2)
            assert [client.get(key) is None for key in keys] == lost
            use(client)
    finally:
        await nodes.end()
