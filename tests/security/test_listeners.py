"""The security tests that every recipe's listener must pass. Add a new listener to LISTENERS."""

from __future__ import annotations

import asyncio
import logging
from contextlib import asynccontextmanager

import pytest

from incumbent.errors import InvalidInput
from incumbent.net.address import address_of
from incumbent.net.security import SILENT_CLOSES_MAX, ConnectionSecurity
from incumbent.net.streams import MessageStream
from incumbent.net.tls import TlsFiles
from incumbent.recipes.log.messages import LogPosition
from incumbent.recipes.standby import StandbyClient
from incumbent.recipes.standby import frames as standby_frames
from tests.net.certificates import Authority
from tests.recipes.standby import replicas

pytestmark = pytest.mark.slow
NODE = "a.shop.incumbent"
WITHIN_S = 30


class StandbyListener:
    codec = standby_frames.CODEC
    running = staticmethod(replicas.steady)

    async def request(self, addresses, body=b"1", **options):
        async with asyncio.timeout(WITHIN_S), StandbyClient("total", addresses, **options) as client:
            return await client.send(body)

    def follow(self, nodes):
        """The address of a leader, and the frames that ask it for its records."""
        known = nodes.standbys[nodes.active]._known
        joins = standby_frames.ReplicaJoins(1, "total", "x", "x1", known.history, known.epoch)
        return known.address, [joins, LogPosition(known.epoch, 0, 0)]


LISTENERS = {"standby": StandbyListener()}


@pytest.fixture(params=LISTENERS)
def listener(request):
    return LISTENERS[request.param]


@pytest.fixture
def ca(tmp_path):
    return Authority(tmp_path / "ca")


@asynccontextmanager
async def serving(listener, path, **options):
    async with listener.running(path, **options) as nodes:
        assert await listener.request(nodes.addresses.values(), b"271828", tls=options.get("tls"))
        yield nodes


async def can_replicate(listener, nodes, tls):
    received = []
    stream = MessageStream(listener.codec, lambda _, frame: received.append(frame))
    address, frames = listener.follow(nodes)
    await ConnectionSecurity(tls).dial(stream, address_of("address", address))
    for frame in frames:
        stream.send(frame)
    await nodes.until(lambda: stream.closed.is_set() or "271828" in repr(received))
    stream.close()
    await stream.closed.wait()
    return "271828" in repr(received)


async def test_only_node_certificates_can_replicate(listener, ca, tmp_path):
    async with serving(listener, tmp_path, tls=ca.issue(NODE)) as nodes:
        assert await listener.request(nodes.addresses.values(), tls=ca.issue("app"))
        assert not await can_replicate(listener, nodes, ca.issue("app"))
        assert not await can_replicate(listener, nodes, ca.issue("x.other.incumbent"))
        assert await can_replicate(listener, nodes, ca.issue("x.shop.incumbent"))


async def test_node_names_support_other_naming_schemes(listener, ca, tmp_path):
    async with serving(listener, tmp_path, tls=ca.issue("db-1.test"), node_names=["DB-*.test"]) as nodes:
        assert not await can_replicate(listener, nodes, ca.issue("app.test"))
        assert await can_replicate(listener, nodes, ca.issue("db-2.test"))


async def test_shared_certificate_still_works_with_a_warning(listener, ca, tmp_path, caplog):
    files = ca.issue("everyone")
    as_strings = TlsFiles(str(files.certificate), str(files.key), str(files.ca))
    async with serving(listener, tmp_path, tls=as_strings):
        assert "any client of the same CA can act as a replica" in caplog.text


async def test_server_with_client_certificate_is_rejected(listener, ca, tmp_path, caplog):
    async with serving(listener, tmp_path, tls=ca.issue("app")) as nodes:
        with pytest.raises(InvalidInput, match="for app is not a node certificate"):
            await listener.request(nodes.addresses.values(), tls=ca.issue("web"), node_names=[NODE])
        await nodes.stop("c")
        assert await listener.request(nodes.addresses.values(), tls=ca.issue("web"))
        caplog.clear()
        nodes.start("c", tls=ca.issue(NODE))
        await nodes.until(lambda: "for app is not a node certificate" in caplog.text)


async def test_wrong_tls_settings_raise_without_flooding_the_log(listener, ca, tmp_path, caplog):
    caplog.set_level(logging.INFO, "incumbent.recipes")
    foreign = Authority(tmp_path / "foreign").issue("app")
    async with serving(listener, tmp_path, tls=ca.issue(NODE)) as nodes:
        await nodes.stop("c")  # an unreachable node must not hide the error
        for tls, problem in (
            (None, "requires TLS"),
            (foreign, "other side's certificate"),
            (TlsFiles(foreign.certificate, foreign.key, ca.file), "rejects this certificate"),
            (ca.issue("app", expired=True), "rejects this certificate"),
        ):
            with pytest.raises(InvalidInput, match=problem):
                await listener.request(nodes.addresses.values(), tls=tls)
    assert 0 < caplog.text.count("a connection was rejected") < 12


async def test_tls_client_of_plain_nodes_raises(listener, ca, tmp_path):
    async with serving(listener, tmp_path) as nodes:
        with pytest.raises(InvalidInput, match="does not speak TLS"):
            await listener.request(nodes.addresses.values(), tls=ca.issue("app"))


async def test_oversized_and_malformed_input_stops_no_node(listener, tmp_path):
    async with serving(listener, tmp_path) as nodes:
        with pytest.raises(InvalidInput, match="bytes"):
            await listener.request(nodes.addresses.values(), bytes(17 << 20))
        for data in (b"\xff\xff\xff\xff", b"\0\0\0\x01\xc1"):
            reader, writer = await asyncio.open_connection(*address_of("address", nodes.addresses["a"]))
            writer.write(data)
            assert await asyncio.wait_for(reader.read(), WITHIN_S) == b""
            writer.close()
        assert await listener.request(nodes.addresses.values())
        assert not any(task.done() for task in nodes.tasks.values())


async def test_proxy_without_backend_is_a_temporary_error(listener):
    connections = asyncio.Queue()

    def close(_, writer):
        writer.close()
        connections.put_nowait(None)

    async with await asyncio.start_server(close, "127.0.0.1", 0) as proxy:
        request = asyncio.create_task(listener.request([f"127.0.0.1:{proxy.sockets[0].getsockname()[1]}"]))
        for _ in range(SILENT_CLOSES_MAX + 3):
            await asyncio.wait_for(connections.get(), WITHIN_S)
        assert not request.done()
        await asyncio.sleep(0.05)
        request.cancel()
        await asyncio.wait([request])
