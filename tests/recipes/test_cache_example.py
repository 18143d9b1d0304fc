"""The example of a cache: real processes that die, sleep and come back, and a judge that finds what would be wrong."""

import asyncio
from contextlib import AsyncExitStack, closing
from random import Random
from types import SimpleNamespace

import pytest

import incumbent
from incumbent.check.models import UNKNOWN, Operation
from incumbent.demo.cache.__main__ import NODES, SPARE, CacheRun, one_round
from incumbent.demo.cache.judge import ABSENT_VALUE, STORED, AskedOfCache, judge_cache
from incumbent.demo.cache.messages import CacheAnswer, CacheRequest, ServedRequest
from incumbent.demo.cache.node import CacheNode
from incumbent.demo.cache.store import SlowStore
from incumbent.demo.processes import ExampleProcesses
from incumbent.recipes import CacheRing


@pytest.mark.slow
async def test_no_key_has_two_owners_while_nodes_come_die_and_sleep(tmp_path):
    """P67."""
    nodes = ExampleProcesses("incumbent.demo.cache.node", NODES + SPARE)
    run = CacheRun(f"local://{tmp_path}/engine", tmp_path, nodes)
    async with run.running(Random(1)):
        await one_round(run, Random(1))
    assert run.judge() == []
    assert len(run.traffic.history) > 500
    assert run.traffic.hits > 0


def served(*requests):
    return [ServedRequest(node, 7, epoch, begun, ended) for node, epoch, begun, ended in requests]


class OneSlot:
    """A ring in which this node has every key, in the epoch that the test says."""

    number, epoch = 7, 1

    async def admit(self, key, epoch):
        return SimpleNamespace(number=self.number, epoch=self.epoch, check=lambda: None)


class HeldStore:
    """A database whose first read is on its way until the test lets it arrive."""

    def __init__(self):
        self.value, self.reading, self.go_on = "old", asyncio.Event(), asyncio.Event()

    async def read(self, key):
        value = self.value
        if not self.reading.is_set():
            self.reading.set()
            await self.go_on.wait()
        return value

    async def write(self, key, value, epoch):
        if value is not None:
            self.value = value


@pytest.fixture
def node(tmp_path):
    made = CacheNode(OneSlot(), HeldStore(), "a", tmp_path / "history")
    yield made
    made._history.close()


async def begin_to_read(node):
    """The answer of the database is on its way, with the old value."""
    reading = asyncio.create_task(node.answer(CacheRequest("key", 1)))
    await node._store.reading.wait()
    return reading


async def test_a_slow_read_of_the_database_does_not_undo_a_write(node):
    reading = await begin_to_read(node)
    writing = asyncio.create_task(node.answer(CacheRequest("key", 1, "new")))
    await asyncio.sleep(0)
    node._store.go_on.set()
    await asyncio.gather(reading, writing)
    assert (await node.answer(CacheRequest("key", 1))).value == "new"


async def test_a_slow_read_from_before_the_slot_was_lost_and_regained_is_not_kept(node):
    """P67: another node had the slot for a while, and wrote."""
    reading = await begin_to_read(node)
    node._ring.epoch, node._store.value = 3, "new"
    assert (await asyncio.wait_for(node.answer(CacheRequest("key", 3)), 5)).value == "new"
    node._store.go_on.set()
    await reading
    assert (await node.answer(CacheRequest("key", 3))).value == "new"


class StoreWithLateWrite(SlowStore):
    """A write of "late" is on its way until the test lets it arrive."""

    def __init__(self, path):
        super().__init__(path)
        self.writing = asyncio.Event()
        self.arrives = asyncio.Event()

    async def write(self, key, value, epoch):
        if value == "late":
            self.writing.set()
            await self.arrives.wait()
        await super().write(key, value, epoch)


@pytest.mark.slow
@pytest.mark.parametrize("earlier", ["earlier", None])
async def test_a_former_owners_late_write_does_not_replace_a_value_that_the_new_owner_has_read(
    tmp_path, earlier
):
    """P67."""
    store = StoreWithLateWrite(tmp_path / "store")

    async def start_new_owner(name):
        cluster = await stack.enter_async_context(incumbent.connect(f"local://{tmp_path}/e", ttl=30))
        ring = CacheRing(cluster, "cache", node=name)
        node = CacheNode(ring, store, name, tmp_path / name)
        stack.callback(node._history.close)
        await stack.enter_async_context(ring.join())
        while (owner := ring.view.owner(b"ada")) is None or owner.name != name:
            await asyncio.sleep(0.01)
        return node, ring.view.at(b"ada").epoch

    async with AsyncExitStack() as stack:
        stack.callback(store.close)
        former, epoch = await start_new_owner("a")
        if earlier:
            await former.answer(CacheRequest("ada", epoch, earlier))
        writing = asyncio.create_task(former.answer(CacheRequest("ada", epoch, "late")))
        await store.writing.wait()
        owner, epoch = await start_new_owner("b")
        assert await owner.answer(CacheRequest("ada", epoch)) == CacheAnswer(earlier)
        store.arrives.set()
        rejection = await writing
        assert await owner.answer(CacheRequest("ada", epoch)) == CacheAnswer(earlier, hit=True)
        assert await store.read("ada") == earlier
        assert rejection.view
        assert not rejection.stored


@pytest.mark.parametrize(
    ("requests", "says"),
    [
        ([("a", 1, 10, 20), ("b", 2, 20, 30), ("a", 3, 31, 40)], None),
        ([("a", 1, 10, 20), ("a", 1, 12, 25), ("b", 2, 24, 30)], "a served it"),
        ([("a", 1, 10, 50), ("b", 2, 60, 70), ("c", 3, 40, 41)], "b served it"),
        ([("a", 1, 10, 20), ("b", 1, 30, 40)], "a and b owned it in epoch 1"),
    ],
)
def test_the_judge_finds_two_owners(requests, says):
    found = judge_cache([], served(*requests))
    assert [says in one for one in found] == ([] if says is None else [True] * len(found))
    assert bool(found) == (says is not None)


def wrote(value, begun, ended, output=STORED):
    return Operation("writer", begun, ended, AskedOfCache("key", value), output)


def read(value, begun, ended):
    return Operation("reader", begun, ended, AskedOfCache("key"), value)


@pytest.mark.parametrize(
    ("answers", "is_right"),
    [
        ([read(ABSENT_VALUE, 1, 2), wrote("x", 3, 4), read("x", 5, 6)], True),
        ([wrote("x", 1, 2), wrote("y", 3, 4), read("x", 5, 6)], False),  # older than a confirmed write
        ([wrote("x", 1, 2), read(ABSENT_VALUE, 3, 4)], False),
        ([wrote("x", 1, 2), wrote("y", 3, 9, UNKNOWN), read("x", 5, 6), read("y", 7, 8)], True),
        ([wrote("x", 1, 2), wrote("y", 3, 9, UNKNOWN), read("y", 5, 6), read("x", 7, 8)], False),
        ([read("x", 1, 2)], False),  # nobody wrote it
    ],
)
def test_the_judge_finds_stale_reads(answers, is_right):
    assert (judge_cache(answers, []) == []) == is_right


@pytest.mark.slow
async def test_concurrent_reads_of_the_store_each_return_their_own_value(tmp_path):
    keys = [str(number) for number in range(10)]
    with closing(SlowStore(tmp_path / "store")) as store:
        for key in keys:
            await store.write(key, key, 1)
        assert await asyncio.gather(*map(store.read, keys * 500)) == keys * 500
