"""Retention, truncation and moved partitions, on real connections and disks."""

import pytest

from incumbent.errors import Compacted, InvalidInput
from incumbent.recipes.partition_logs import archive, following, journal, leading, retention
from tests.recipes.partition_logs.nodes import (
    append,
    assert_lines,
    call,
    fill,
    first_from,
    records_of,
    running,
)

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def _small_limits(monkeypatch):
    monkeypatch.setattr(journal, "CHECKPOINT_S", 0.05)
    monkeypatch.setattr(retention, "RETENTION_S", 0.05)
    monkeypatch.setattr(archive, "CHUNK_RECORDS_MAX", 1)
    monkeypatch.setattr(leading, "SENT_AT_ONCE_BYTES_MAX", 1)
    monkeypatch.setattr(following, "UNWRITTEN_BYTES_MAX", 1)


async def test_truncation_survives_restarts_and_reaches_a_replica_that_was_away(tmp_path):
    async with running(tmp_path) as nodes, nodes.client() as client:
        await append(client, 0, "one")
        await nodes.stop("c")
        await append(client, 0, "two")
        kept = await append(client, 0, "three")
        with pytest.raises(InvalidInput, match="offset"):
            await call(client, 0, "truncate", kept + 100)
        await call(client, 0, "truncate", kept)
        await nodes.stop_all()
        nodes.start("b")
        nodes.start("c")
        await nodes.in_sync("b", "c")
        await append(client, 0, "four")
        await nodes.stop("b")
        assert await first_from(client, 0, kept) == [kept, "three"]
        with pytest.raises(Compacted, match=f"starts at offset {kept}"):
            await call(client, 0, "read", kept - 1)


@pytest.mark.parametrize(("limit", "kept"), [({"retention_bytes": 300}, 3), ({"retention_age": "100ms"}, 0)])
async def test_retention_deletes_on_every_replica(tmp_path, limit, kept):
    async with running(tmp_path, **limit) as nodes, nodes.client() as client:
        offsets = [await append(client, 0, f"{number:100}") for number in range(10)]
        await nodes.until(lambda: all(nodes.log(name, 0).start > offsets[-kept - 1] for name in "abc"))
        for name in "abc":
            await nodes.until(lambda name=name: nodes.log(name, 0).end > offsets[-1])
            assert sum(bool(payload) for _, payload in records_of(nodes.log(name, 0)).values()) == kept
        await nodes.stop("a")
        assert await append(client, 0, "next") > offsets[-1]


async def test_moved_partition_is_dropped_and_can_come_back(tmp_path):
    """By default everything else is kept, and the new node copies it from the leaders' disks."""
    async with running(tmp_path) as nodes, nodes.client() as client:
        await fill(client, "first")
        await nodes.until(lambda: all(nodes.log(name, 5).cached > 1 for name in "abc"))
        nodes.start("d")

        def only_replicas_have_copies():
            table = nodes.table()
            return table.leads("d") and all(
                bool(nodes.log(name, number).end) == (name in table.replicas(number))
                for name in "abcd"
                for number in range(6)
            )

        await nodes.until(only_replicas_have_copies)
        await fill(client, "second")
        await nodes.stop("d")
        await nodes.until(lambda: not nodes.logs["a"]._partitions.table.nodes["d"].id)
        await nodes.logs["a"].remove("d")
        await nodes.in_sync("a", "b", "c")
        await assert_lines(client, "first", "second")
    assert not list(tmp_path.glob("*/aside*"))
