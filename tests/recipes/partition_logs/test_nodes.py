"""Partitions with records: what was acknowledged is read from the next leader."""

import asyncio
import logging

import pytest

from incumbent.errors import InvalidInput, OutcomeUnknown
from incumbent.recipes.partition_logs import PartitionClient, PartitionLogs
from tests.net.certificates import Authority
from tests.recipes.partition_logs.nodes import Lines, append, read, running


@pytest.mark.slow
async def test_records_are_read_from_the_next_leader(tmp_path):
    """P60."""
    async with running(tmp_path) as nodes, nodes.client() as client:
        for number in range(12):
            await append(client, number % 6, f"line {number}")
        await nodes.stop("a")
        assert [await read(client, number, 2) for number in range(6)] == [
            [f"line {number}", f"line {number + 6}"] for number in range(6)
        ]
        for number in range(6):
            await append(client, number, "after")
        nodes.start("a")
        await nodes.in_sync("a", "b", "c")
        await nodes.stop("b")
        assert [(await read(client, number, 3))[-1] for number in range(6)] == ["after"] * 6


@pytest.mark.slow
async def test_nodes_and_clients_speak_tls(tmp_path):
    tls = Authority(tmp_path / "certificates").issue("node.lines.incumbent")
    async with running(tmp_path, tls=tls) as nodes, nodes.client() as client:
        await append(client, 0, "tea")
        async with PartitionClient("lines", nodes.addresses.values()) as stranger:
            with pytest.raises(InvalidInput, match="requires TLS"):
                await append(stranger, 0, "milk")
        assert await read(client, 0, 1) == ["tea"]


@pytest.mark.slow
async def test_what_is_wrong_is_said(tmp_path, caplog):
    async with running(tmp_path) as nodes, nodes.client() as client:
        async with asyncio.timeout(40):
            assert await client.partitions() == 6
            with pytest.raises(InvalidInput, match="0 to 5"):
                await client.ask(6, b"")
            with pytest.raises(InvalidInput, match="one is empty"):
                await append(client, 0, "")
            with caplog.at_level(logging.CRITICAL), pytest.raises(OutcomeUnknown, match="service"):
                await client.ask(0, b"no json")
        async with PartitionClient("other", nodes.addresses.values()) as stranger:
            with pytest.raises(InvalidInput, match="serves 'lines'"):
                await append(stranger, 0, "tea")
            with pytest.raises(InvalidInput, match="serves 'lines'"):
                await stranger.partitions()
        assert "serves 'lines'" in caplog.text


@pytest.mark.slow
async def test_request_or_response_that_cannot_be_sent_raises(tmp_path, monkeypatch):
    async def answer(_, request):
        return {b"large": bytes(17 << 20), b"text": "text"}.get(request, request)

    monkeypatch.setattr(Lines, "answer", answer)
    async with running(tmp_path, "a", replicas=1, minimum=1) as nodes, nodes.client() as client:
        for partition, request in ((0, bytes(17 << 20)), (0, "text"), ("0", b""), (1 << 70, b"")):
            with pytest.raises(InvalidInput):
                await client.ask(partition, request)
        for request in (b"large", b"text"):
            with pytest.raises(OutcomeUnknown, match="returned"):
                await client.ask(0, request)
        assert await client.ask(0, b"small") == b"small"


@pytest.mark.parametrize(
    ("field", "options"),
    [
        ("listen", {"listen": "10.0.0.1:7001"}),
        ("listen", {"listen": "7001"}),
        ("address", {"address": "broker"}),
        ("partitions", {"partitions": 10_001}),
        ("partitions", {"partitions": 0}),
        ("retention_bytes", {"retention_bytes": 0}),
        ("retention_bytes", {"retention_bytes": "1GB"}),
        ("retention_age", {"retention_age": "soon"}),
        ("minimum", {"minimum": 4}),
        ("patience", {"patience": -1}),
    ],
)
def test_wrong_arguments_are_refused(field, options):
    right = {"node": "a", "listen": "127.0.0.1:7001", "directory": "a", "partitions": 6}
    with pytest.raises(InvalidInput) as refused:
        PartitionLogs(None, "lines", **{**right, **options})
    assert refused.value.field == field


@pytest.mark.slow
async def test_node_whose_certificate_is_not_a_nodes_receives_no_records(tmp_path, caplog):
    tls = Authority(tmp_path / "certificates").issue("node.lines.incumbent")
    async with running(tmp_path, "b", tls=tls, replicas=2, minimum=1) as nodes, nodes.client() as client:
        nodes.start("a", node_names=["*.nodes.example"])
        await append(client, 0, "tea")
        for rejected in ("b cannot follow a", "a cannot follow b"):
            await nodes.until(lambda text=f"{rejected}: the certificate for": text in caplog.text)
        assert nodes.log("b", 0).end == 0
