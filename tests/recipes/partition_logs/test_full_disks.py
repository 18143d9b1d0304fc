"""Nearly full disks reject appends, and stop neither reads nor deletions."""

import asyncio
import shutil
from contextlib import suppress

import pytest

from incumbent.errors import DiskFull, OutcomeUnknown
from incumbent.recipes.partition_logs.space import RESERVE_BYTES_MAX
from tests.recipes.partition_logs.nodes import Lines, append, assert_lines, call, fill, read, running

pytestmark = pytest.mark.slow


@pytest.fixture
def free(monkeypatch):
    """Each node's free space, as a multiple of the reserve."""
    reserves = {}
    monkeypatch.setattr(
        shutil, "disk_usage", lambda path: (1 << 40, 0, int(reserves.get(path.name, 9) * RESERVE_BYTES_MAX))
    )
    return reserves


async def until_full(nodes, names):
    await nodes.until(
        lambda: {name for name, one in nodes.logs.items() if one.status().disk_full} == set(names)
    )


@pytest.mark.parametrize("full", ["abc", "bc"])
async def test_too_few_replicas_with_space_reject_appends_but_read_and_delete(tmp_path, free, full):
    async with running(tmp_path) as nodes, nodes.client() as client:
        await nodes.in_sync(*"abc")
        await fill(client, "before")
        kept = await append(client, 0, "kept")
        free.update(dict.fromkeys(full, 0.4))
        await until_full(nodes, full)
        followers = nodes.logs["a"]._led.followers.values()
        await nodes.until(lambda: all(one.disk_full for one in followers))
        with pytest.raises(DiskFull, match="nearly full; set retention"):
            for _ in range(5):
                with suppress(OutcomeUnknown):  # the partition was moving
                    await append(client, 0, "rejected")
        await assert_lines(client, "before")
        await call(client, 0, "truncate", kept)
        assert {nodes.log(name, 0).start for name in "abc"} == {kept}
        free.clear()
        await until_full(nodes, "")
        await nodes.until(lambda: not any(one.disk_full for one in followers))
        await append(client, 1, "after")
        assert [line for _, line in await call(client, 0, "read", kept)] == ["kept"]


async def test_one_full_node_stops_copying_but_deletes_while_the_others_continue(tmp_path, free):
    async with running(tmp_path, ttl=3, patience=0.5, partitions=1) as nodes, nodes.client() as client:
        await nodes.in_sync(*"abc")
        await append(client, 0, "before")
        free["a"] = 0.4
        await nodes.until(lambda: client.table.at(0).leader in ("b", "c"))
        kept = await append(client, 0, "kept")
        await call(client, 0, "truncate", kept)
        await nodes.until(lambda: nodes.log("a", 0).start == kept)
        assert nodes.log("a", 0).end == kept
        free.clear()
        await nodes.in_sync(*"abc")


async def test_a_service_that_noted_a_rejected_append_does_not_acknowledge_it(tmp_path, free, monkeypatch):
    class Remembering(Lines):
        seen = ()

        async def answer(self, request):
            if b"append" in request and request in self.seen:
                await self.led.until_committed(self.led.end)
                return b"null"
            self.seen += (request,)
            return await super().answer(request)

    monkeypatch.setattr("tests.recipes.partition_logs.nodes.Lines", Remembering)
    async with running(tmp_path, "a", replicas=1, minimum=1) as nodes, nodes.client() as client:
        await append(client, 0, "first")
        free["a"] = 0.9
        await until_full(nodes, "a")
        errors = await asyncio.gather(
            *(append(client, 0, "second") for _ in range(3)), return_exceptions=True
        )
        assert list(map(type, errors)) == [DiskFull] * 3
        free.clear()
        await until_full(nodes, "")
        await append(client, 0, "second")
        assert await read(client, 0, 2) == ["first", "second"]


async def test_a_reader_of_a_replaced_service_still_waits_for_records(tmp_path, free):
    async with running(tmp_path, "a", replicas=1, minimum=1) as nodes, nodes.client() as client:
        await append(client, 0, "first")
        led = nodes.logs["a"]._led.led[0]
        await led.read(led.end, wait=0.01)
        free["a"] = 0.9
        await until_full(nodes, "a")
        with pytest.raises(DiskFull):
            await append(client, 0, "second")
        free.clear()
        await until_full(nodes, "")
        await append(client, 0, "second")
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(led.read(led.end, wait=10), 0.2)
