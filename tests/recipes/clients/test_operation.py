"""What the clients of a log, a cache ring and a sharded standby see through failures and maintenance."""

import asyncio
import json
from collections import Counter
from itertools import count

import pytest

from incumbent.recipes import KeyRouter, ShardedClient
from incumbent.recipes.partition_logs import PartitionClient
from tests.recipes.clients.installations import (
    KEYS,
    PARTITIONS,
    SHARDS,
    WAIT_S,
    Cache,
    EngineService,
    Log,
    Shards,
    increment,
    namesake,
    new_address,
    running,
)

TTL_S = 5
OUTAGE_S = 20
SLOW_S = 0.3
PAUSE_S = 0.05


async def operate(system, stranger, with_stranger=None):
    """A slow engine, an outage, a rolling restart and a retired address."""
    engine = system.engine
    engine.delays_s["b"] = SLOW_S
    await system.stop("b")
    system.start("b")
    await asyncio.sleep(2)
    engine.delays_s.clear()
    await system.ready()

    engine.stop()
    await asyncio.sleep(OUTAGE_S)
    engine.start()
    await system.ready()

    stranger.addresses["a"] = system.addresses["c"]
    for name in "abc":
        await system.stop(name)
        if name == "c":
            system.addresses["c"] = new_address()
        system.start(name)
        await system.ready()

    stranger.start("a")
    await stranger.ready()
    await asyncio.sleep(2)  # the clients find it
    if with_stranger is not None:
        await with_stranger()
    await stranger.stop("a")


async def results_during(operation, send):
    """Call `send(number)` regularly, without waiting for earlier responses. Returns the results in that order."""
    async with asyncio.TaskGroup() as group:
        operating = group.create_task(operation)
        sent = []
        for number in count():
            sent.append(group.create_task(send(number)))
            if operating.done():
                break
            await asyncio.sleep(PAUSE_S)
        _, unanswered = await asyncio.wait(sent, timeout=WAIT_S)
        assert not unanswered, f"{len(unanswered)} of {len(sent)} requests got no response"
    return [task.result() for task in sent]


async def check_log(path):
    async with (
        running(Log(path, EngineService(), ttl=TTL_S)) as log,
        running(namesake(Log, path), "") as stranger,
        PartitionClient("orders", log.addresses.values()) as client,
    ):

        async def append(number):
            return int(await client.ask(number % PARTITIONS, b"%d" % number, idempotent=True))

        offsets = await results_during(operate(log, stranger), append)
        for partition in range(PARTITIONS):
            stored = json.loads(await client.ask(partition, b"read", idempotent=True))
            sent = list(range(partition, len(offsets), PARTITIONS))
            numbers = {offset: number for offset, number, _ in stored}
            assert [numbers.get(offsets[number]) for number in sent] == sent, (
                "acknowledged records are missing"
            )
            assert list(dict.fromkeys(numbers.values())) == sent, "the order has changed"
            copies = Counter((number, epoch) for _, number, epoch in stored)
            assert max(copies.values()) == 1, "a request was repeated within one epoch"


async def check_cache(path):
    async with (
        running(Cache(path, EngineService(), ttl=TTL_S)) as cache,
        running(namesake(Cache, path), "") as stranger,
    ):
        busy = KeyRouter([cache.addresses["a"]])
        idle = KeyRouter([cache.addresses["a"]])  # it misses everything, and still knows the retired address
        counted = {key: [await increment(idle, key, cache)] for key in KEYS}
        shared = set()

        async def count_one(number, router=busy):
            shared.update(key for key in KEYS if len(cache.owners(key)) > 1)
            key = KEYS[number % len(KEYS)]
            counted[key].append(await increment(router, key, cache, stranger))

        async def wake_idle_router():
            for key in sorted(KEYS, key=lambda key: idle.view.owner(key).name, reverse=True):
                await count_one(KEYS.index(key), idle)

        await results_during(operate(cache, stranger, wake_idle_router), count_one)
        assert not shared, "keys had two owners"
        assert not stranger.database, "requests went to the other installation"
        for values in counted.values():
            assert sorted(values) == list(range(1, len(values) + 1)), "a value was stale"


async def check_shards(path):
    async with (
        running(Shards(path, EngineService(), ttl=TTL_S)) as shards,
        running(namesake(Shards, path), "") as stranger,
        ShardedClient("totals", shards.addresses.values(), shards=SHARDS) as client,
    ):

        async def add(number):
            (total,) = await client.send(KEYS[number % len(KEYS)].decode(), b"1")
            return int(total)

        totals = await results_during(operate(shards, stranger), add)
        assert totals == [number // len(KEYS) + 1 for number in range(len(totals))]


@pytest.mark.slow
@pytest.mark.timeout(300)
async def test_clients_match_the_model_through_a_slow_engine_an_outage_restarts_and_a_retired_address(
    tmp_path,
):
    checks = {"log": check_log, "cache": check_cache, "shards": check_shards}
    results = await asyncio.gather(
        *(check(tmp_path / name) for name, check in checks.items()), return_exceptions=True
    )
    if failures := [result for result in results if result is not None]:
        raise BaseExceptionGroup("clients saw what the model forbids", failures)
