"""On every engine, released locks and semaphores with generated names leave a bounded number of groups."""

import asyncio

import pytest

import incumbent
from incumbent.recipes import Lock, Semaphore, idle_semaphores
from tests.servers.every import EVERY

NAMES = 300
"""PostgreSQL cleans up after every 256 releases."""
LEFT_MAX = 128
"""ZooKeeper and Kubernetes keep the 64 most recent names."""


@pytest.fixture(params=EVERY)
def url(request, tmp_path):
    with EVERY[request.param](tmp_path) as url:
        yield url


async def listed(cluster):
    return [group.name async for page in cluster.engine.list_groups("lock/") for group in page]


async def with_cells(cluster):
    pages = cluster.engine.list_groups("semaphore/")
    return [group.name async for page in pages for group in page if group.cells]


async def token_of(cluster, name):
    async with Lock(cluster, name).hold() as term:
        return term.token


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.timeout(240)
async def test_released_names_are_removed_and_their_tokens_still_rise(url, monkeypatch):
    names = [f"order-{number}" for number in range(NAMES)]
    ttl = 9 if url.startswith("zookeeper") else 60  # the longest that its test server grants
    async with asyncio.timeout(180), incumbent.connect(url, ttl=ttl, guardian=False) as cluster:
        before = await asyncio.gather(*(token_of(cluster, name) for name in names))
        async with Lock(cluster, "held").hold():
            assert "lock/held" in await listed(cluster)
        while len(left := await listed(cluster)) > LEFT_MAX:  # cleanup is in the background
            await asyncio.sleep(0.2)
        name, token = next(each for each in zip(names, before, strict=True) if f"lock/{each[0]}" not in left)
        assert await token_of(cluster, name) > token

        monkeypatch.setattr(idle_semaphores, "KEPT_MAX", 2)
        for name in names[:6]:
            async with Semaphore(cluster, name, 2).hold():
                pass
        while len(left := await with_cells(cluster)) > 2:
            async with Semaphore(cluster, names[5], 2).hold():  # repeats a removal that timed out
                await asyncio.sleep(0.2)
        assert sorted(left) == [f"semaphore/{name}/queue" for name in names[4:6]]
