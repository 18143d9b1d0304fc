"""The fragments and procedures in docs/data work. The tutorials have their own tests."""

import asyncio
import re
import shutil
from contextlib import AsyncExitStack, aclosing
from importlib import import_module

import pytest

import incumbent
from incumbent.errors import Unsupported
from incumbent.recipes import CacheRing, Ring, check_state_machine
from tests.examples import ROOT, blocks, run, sections
from tests.net.ports import free_port
from tests.recipes.standby.replicas import running

OVERVIEW = sections(ROOT / "docs/data/README.md")
STANDBY = ROOT / "docs/data/standby.md"
REPLICA, CLIENT, NEW_COUNTER = blocks(STANDBY, "python")
COUNTER, _, _ = REPLICA.partition("await Standby(")

pytestmark = pytest.mark.slow


class Reached(Exception):
    """Ends an example that would otherwise run forever."""


async def test_only_node_of_the_ring_example_owns_the_key(tmp_path):
    def serve(key, epoch):
        raise Reached

    (block,) = OVERVIEW["Ring"]
    async with incumbent.Client(tmp_path / "e") as client:
        with pytest.raises(ExceptionGroup) as ended:
            await run(block, client=client, asyncio=asyncio, serve=serve)
    assert [type(error) for error in ended.value.exceptions] == [Reached]


@pytest.mark.parametrize(("compares_epochs", "expected"), [(True, "new"), (False, "old")])
async def test_ring_node_that_regains_a_key_serves_the_new_value_only_if_it_compares_epochs(
    tmp_path, compares_epochs, expected
):
    database = {}
    cached = {}  # of node a: the epoch and the value of each key

    def read_on_a(key, view):
        assert view.owner(key) == "a"
        if key not in cached or (compares_epochs and cached[key][0] != view.epoch):
            cached[key] = (view.epoch, database[key])
        return cached[key][1]

    async def view_with(*nodes):
        async for view in views:
            if view.nodes == nodes:
                return view

    url = f"local://{tmp_path}/e"
    async with (
        incumbent.connect(url, ttl=30) as cluster,
        incumbent.connect(url, ttl=30) as other,
        asyncio.TaskGroup() as tasks,
    ):
        ring = Ring(cluster, "cache", node="a")
        a = tasks.create_task(ring.serve())
        async with aclosing(ring.views()) as views:
            alone = await view_with("a")
            b = tasks.create_task(Ring(other, "cache", node="b").serve())
            shared = await view_with("a", "b")
            keys = (b"%d" % number for number in range(100))
            key = next(key for key in keys if shared.owner(key) == "b")
            database[key] = "old"
            assert read_on_a(key, alone) == "old"
            database[key] = "new"  # while b owns the key
            b.cancel()
            assert read_on_a(key, await view_with("a")) == expected
        a.cancel()


async def test_only_node_of_a_cache_serves_a_key_without_an_epoch(tmp_path):
    async with incumbent.connect(f"local://{tmp_path}/e") as cluster:
        ring = CacheRing(cluster, "sessions", node="a", address="127.0.0.1:9000")
        async with ring.join():
            async with aclosing(ring.views()) as views:
                await anext(views)
            while not ring.view.version:
                await asyncio.sleep(0.01)
            slot = ring.serve(b"key")
            slot.check()
            assert slot.epoch > 0


async def test_three_nodes_of_the_partitions_example_lead_every_partition(tmp_path):
    led = set()

    def start_serving(partitions, epoch):
        assert epoch > 0
        led.update(partitions)
        if len(led) == 12:
            raise Reached

    (block,) = OVERVIEW["Partitions"]
    async with AsyncExitStack() as stack:
        with pytest.raises(ExceptionGroup) as ended:
            async with asyncio.TaskGroup() as nodes:
                for name in "abc":
                    client = await stack.enter_async_context(incumbent.Client(tmp_path / "e"))
                    example = run(
                        block,
                        ('node="a"', f'node="{name}"'),
                        client=client,
                        disk_id=f"disk of {name}",
                        start_serving=start_serving,
                    )
                    nodes.create_task(example)
        assert ended.group_contains(Reached)


async def test_standby_example_responds_to_its_client(tmp_path, capsys):
    serving = []
    async with incumbent.Client(tmp_path / "e") as first, incumbent.Client(tmp_path / "e") as second:
        for name, client in (("a", first), ("b", second)):
            here = ("127.0.0.1:7001", f"127.0.0.1:{free_port()}")
            own = ('node="a"', f'node="{name}"'), ('"data"', f'"{tmp_path}/{name}"')
            serving.append(asyncio.create_task(run(REPLICA, here, *own, client=client)))
        await run(CLIENT, here)
        assert capsys.readouterr().out == "(b'5',)\n"
        for task in serving:
            task.cancel()
        await asyncio.wait(serving)


@pytest.mark.parametrize("version", [1, 2])
def test_counter_passes_its_check(version, tmp_path, monkeypatch):
    (tmp_path / f"counter_{version}.py").write_text(COUNTER if version == 1 else NEW_COUNTER)
    monkeypatch.syspath_prepend(tmp_path)
    (call,) = re.findall(r"`(check_state_machine\(.*?\))`", STANDBY.read_text())
    counter = import_module(f"counter_{version}").Counter
    eval(call, {"Counter": counter, "check_state_machine": check_state_machine})


async def until_ready(replicas, *names):
    await replicas.in_sync(*names)
    await replicas.until(lambda: not any(replicas.standbys[name].status().problem for name in names))


async def test_new_rules_of_the_counter_begin_after_the_last_restart(tmp_path):
    old, new = [(await run(code))["Counter"] for code in (COUNTER, NEW_COUNTER)]
    async with running(tmp_path, "", minimum=2) as replicas, replicas.client() as client:
        await replicas.start_in_order("abc", old)
        for total, name in enumerate("abc", start=1):
            assert await client.send(b"-1") == (b"%d" % -total,)
            await replicas.stop(name)
            del replicas.standbys[name]
            replicas.start(name, new())
            await replicas.until(lambda name=name: name in replicas.standbys)
            await until_ready(replicas, *"abc")
        await replicas.until(
            lambda: all(one.status().rules_version == 2 for one in replicas.standbys.values())
        )
        assert await client.send(b"-1") == (b"error: below zero",)
        assert await client.send(b"4") == (b"1",)
        await replicas.stop("a")
        replicas.start("a", old())
        with pytest.raises(Unsupported, match="new code"):
            await asyncio.wait_for(replicas.tasks.pop("a"), 20)


async def test_standby_restored_from_one_directory_has_the_state_of_the_backup(tmp_path):
    async with running(tmp_path, minimum=2) as replicas:
        await until_ready(replicas, *"abc")
        assert await replicas.send(b"5") == 5
        await replicas.stop("c")
        shutil.copytree(tmp_path / "c", tmp_path / "backup")
        assert await replicas.send(b"100") == 105
        await replicas.stop_all()
        for name in "abc":
            shutil.rmtree(tmp_path / name)
        shutil.copytree(tmp_path / "backup", tmp_path / "c")
        replicas.start("c", force=True)
        await replicas.until(lambda: replicas.active == "c")
        for name in "ab":
            replicas.start(name)
        await until_ready(replicas, *"abc")
        await replicas.stop("c")
        replicas.start("c")
        assert await replicas.send(b"1") == 6
