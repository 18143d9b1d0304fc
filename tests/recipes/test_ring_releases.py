"""Ring nodes with one name, beside a node of the previous release, whose process imports this module too."""

import asyncio
from contextlib import aclosing

import pytest

import incumbent
from incumbent.recipes import Ring
from tests.releases.processes import background, held, until, worker
from tests.releases.trees import PREVIOUS, released_env

pytestmark = pytest.mark.slow
seen_by_worker = []


async def run_node(url, name, seen):
    async with incumbent.connect(url, guardian=False) as cluster:
        ring = Ring(cluster, "cache", node=name)
        async with background(ring.serve()), aclosing(ring.views()) as views:
            async for view in views:
                seen.append(list(view.nodes))


async def start_in_worker(url, name):
    await held.enter_async_context(background(run_node(url, name, seen_by_worker)))


async def worker_sees(nodes):
    await until(lambda: seen_by_worker[-1:] == [nodes])


@pytest.mark.parametrize("is_coordinator_old", [False, True])
async def test_second_node_with_a_name_waits_beside_the_previous_release(
    is_coordinator_old, tmp_path, caplog
):
    url = f"local://{tmp_path}/e"
    first = []
    second = []
    async with worker(released_env(PREVIOUS)) as old, asyncio.TaskGroup() as tasks:
        if is_coordinator_old:
            await old(start_in_worker, url, "b")
            await old(worker_sees, ["b"])
        first_node = tasks.create_task(run_node(url, "a", first))
        await until(lambda: first)
        if not is_coordinator_old:
            await old(start_in_worker, url, "b")
        await old(worker_sees, ["a", "b"])

        second_node = tasks.create_task(run_node(url, "a", second))
        await until(lambda: "another process is running as a" in caplog.text)
        assert second == []

        first_node.cancel()
        await until(lambda: second[-1:] == [["a", "b"]])
        second_node.cancel()
        await old(worker_sees, ["b"])
