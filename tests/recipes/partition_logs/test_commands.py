"""The command line shows and operates partitions and caches."""

import asyncio
import json

import pytest

import incumbent
from incumbent.cli import main
from incumbent.recipes.cache_ring import CacheRing
from tests.recipes.partition_logs.nodes import assert_lines, fill, running

pytestmark = pytest.mark.slow


@pytest.fixture
def shell(tmp_path, capsys):
    async def run(verb, *arguments):
        words = [verb, f"local://{tmp_path}/engine", "lines", *arguments, "--timeout", "30"]
        code = await asyncio.to_thread(main, words)
        printed = capsys.readouterr()
        return code, printed.out or printed.err

    return run


async def test_status_and_why_report_blocked_writes(tmp_path, shell):
    async with running(tmp_path) as nodes:
        await nodes.in_sync("a", "b", "c")
        code, text = await shell("status")
        assert code == 0
        assert "2  leader b  replicas a,b,c  in sync a,b,c" in text
        await nodes.stop_all("bc")
        await nodes.in_sync("a")
        code, text = await shell("status", "--json")
        assert (code, json.loads(text)["partitions"]["blocked"]) == (1, 6)
        assert "fewer than 2 replicas are in sync: start b, c" in (await shell("why"))[1]
    assert "6  leader none" in (await shell("status"))[1]


@pytest.mark.parametrize(("minimum", "is_degraded"), [(2, True), (1, False)])
async def test_losing_the_spare_replica_is_degraded(tmp_path, shell, minimum, is_degraded):
    async def status():
        code, text = await shell("status", "--json")
        found = json.loads(text)["partitions"]
        return code, found["missing"], bool(found["degraded"])

    async with running(tmp_path, minimum=minimum) as nodes:
        await nodes.in_sync("a", "b", "c")
        assert await status() == (0, [], False)
        await nodes.stop("c")
        await nodes.in_sync("a", "b")
        assert await status() == (0, ["c"], is_degraded)
        nodes.start("c")
        await nodes.in_sync("a", "b", "c")
        assert await status() == (0, [], False)


async def test_partitions_that_never_had_a_spare_are_not_degraded(tmp_path, shell):
    async with running(tmp_path, minimum=3) as nodes:
        await nodes.in_sync("a", "b", "c")
        assert not json.loads((await shell("status", "--json"))[1])["partitions"]["degraded"]


async def test_node_is_drained_and_removed(tmp_path, shell, caplog):
    async with running(tmp_path) as nodes, nodes.client() as client:
        await fill(client, "first")
        assert "start another node first" in (await shell("remove", "a"))[1]
        nodes.start("d")
        await nodes.until(lambda: "d" in nodes.table().nodes)
        assert await shell("drain", "a") == (0, "done a\n")
        assert "leader a" not in (await shell("status"))[1]
        assert "a is running" in (await shell("remove", "a"))[1]
        await nodes.stop("a")
        await nodes.until(lambda: not nodes.table().nodes["a"].id)
        assert await shell("remove", "a") == (0, "done a\n")
        assert "drained" not in (await shell("status"))[1]
        await shell("drain", "typo")
        assert "lines has no node typo" in caplog.text
        assert json.loads((await shell("remove", "a", "--json"))[1])["code"] == "no_candidate"
        assert "lines has no node a" in caplog.text
        await nodes.in_sync("b", "c", "d")
        await assert_lines(client, "first")


async def test_a_host_name_drains_its_node_and_does_not_remove_it(tmp_path, shell, caplog):
    node = "web-12-0123abcd"
    async with running(tmp_path, "ab") as nodes:
        nodes.addresses[node] = nodes.addresses["c"]
        nodes.start(node)
        await nodes.in_sync("a", "b", node)
        await nodes.until(lambda: nodes.table().leads(node))
        assert (await shell("drain", "web"))[0] == 0
        sets = json.loads((await shell("status", "--json"))[1])["partitions"]["sets"]
        assert {one["leader"] for one in sets} <= {"a", "b"}
        assert "has no node" not in caplog.text
        code, text = await shell("remove", "web")
        assert code != 0
        assert node in text


async def test_status_shows_the_slots_of_a_cache(tmp_path, shell):
    async with incumbent.connect(f"local://{tmp_path}/engine") as cluster:
        ring = CacheRing(cluster, "lines", node="a")
        async with ring.join():
            while ring.epoch_of(0) is None:
                await asyncio.sleep(0.01)
            assert "4096 slots, 0 moving\n   4096  a" in (await shell("status"))[1]
