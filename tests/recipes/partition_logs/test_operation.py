"""Draining, readiness, metrics and the blocking client."""

import asyncio
import json
from contextlib import closing
from http.client import HTTPConnection

import msgspec
import pytest

from incumbent.errors import InvalidInput, OutcomeUnknown
from incumbent.leadership.state.member_value import member_value
from incumbent.recipes.partition_logs import blocking
from incumbent.server import recipes
from incumbent.server.http import StatusServer
from tests.recipes.partition_logs.nodes import fill, running

pytestmark = pytest.mark.slow


async def test_drain_by_the_program_and_by_an_operator_are_independent(tmp_path):
    async with running(tmp_path) as nodes, nodes.client() as client:
        await fill(client, "first")
        await nodes.logs["a"].drain()
        assert not nodes.table().leads("a")
        operations = nodes.logs["c"]._cluster.election("lines").operations
        await operations.drain("b")
        await nodes.until(lambda: nodes.logs["c"].status().led == 6)
        await nodes.stop("b")
        nodes.start("b")
        await nodes.until(lambda: "b" in nodes.logs and nodes.logs["b"].status().ready)
        await nodes.logs["b"].lead_again()
        await fill(client, "second")
        await nodes.until(lambda: nodes.logs["c"].status().led == 6)
        await operations.undrain("b")
        await nodes.logs["a"].lead_again()
        await nodes.until(lambda: all(nodes.logs[name].status().led == 2 for name in "abc"))


async def test_readiness_and_metrics(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(recipes, "STATUS_TIMEOUT_S", 30)

    def get(path):
        with closing(HTTPConnection(*server.address)) as connection:
            connection.request("GET", path)
            response = connection.getresponse()
            return response.status, response.read().decode()

    (tmp_path / "a" / "lost+found").mkdir(parents=True)  # as on a mount point
    async with running(tmp_path, "a", ttl=3) as nodes, nodes.client() as client:
        await nodes.until(lambda: "a" in nodes.logs)
        with StatusServer(recipes.pages(nodes.logs["a"]), ("127.0.0.1", 0)) as server:
            assert (await asyncio.to_thread(get, "/livez"))[0] == 200
            assert (await asyncio.to_thread(get, "/readyz"))[0] == 503
            nodes.start("b")
            nodes.start("c")
            await fill(client, "first")
            await nodes.in_sync("a", "b", "c")
            await nodes.until(lambda: nodes.logs["a"].status().ready)
            assert await asyncio.to_thread(get, "/readyz") == (200, "ok\n")
            await nodes.stop("c")
            await fill(client, "second")
            assert nodes.logs["a"].status().lag_records > 0
            await nodes.stop("b")
            await nodes.until(
                lambda: (
                    "blocked in 6 partitions: fewer than 2 replicas are in sync: start b, c" in caplog.text
                )
            )
            await nodes.until(lambda: nodes.logs["a"].status().led == 6)
            _, metrics = await asyncio.to_thread(get, "/metrics")
            for gauge in ("led 6", "blocked 6", "under_replicated 6", "out_of_sync 0"):
                assert f"\nincumbent_partitions_{gauge}\n" in metrics
        await nodes.stop("a")
        nodes.start("c")
        await nodes.until(
            lambda: "c" in nodes.logs and "not in sync in 6" in nodes.logs["c"].status().problem
        )


async def test_blocking_client_across_a_failover(tmp_path):
    def ask(line, timeout=30):
        return asyncio.to_thread(client.ask, 0, json.dumps(["append", line]).encode(), timeout=timeout)

    async with running(tmp_path) as nodes:
        with blocking.PartitionClient("lines", nodes.addresses.values()) as client:
            assert await asyncio.to_thread(client.partitions) == 6
            offsets = await asyncio.gather(*map(ask, "wxyz"))
            assert len(set(offsets)) == 4
            await nodes.stop("a")
            assert await ask("w") == offsets[0]
            await nodes.stop("b")
            with pytest.raises(OutcomeUnknown):
                await ask("blocked", timeout="100ms")
        with pytest.raises(InvalidInput, match="not open"):
            await ask("closed")


async def test_member_value_that_a_late_update_overwrote_is_repaired(tmp_path):
    async with running(tmp_path, ttl=2) as nodes:
        await nodes.in_sync("a", "b", "c")
        node = nodes.logs["a"]._partitions
        late = member_value("a", msgspec.msgpack.encode(msgspec.structs.replace(node._said, heard=-1)))
        engine = nodes.logs["a"]._cluster.engine
        await engine.update(node._member._member, late)
        async with asyncio.timeout(30):
            while late in [one.value for one in (await engine.roster("membership/lines")).members]:
                await asyncio.sleep(0.1)
