"""The security tests that every listener must pass. Add a new one to listeners.py."""

import asyncio
import logging
from contextlib import asynccontextmanager, closing

import pytest

from incumbent.errors import InvalidInput
from incumbent.net.address import address_of
from incumbent.net.security import SILENT_CLOSES_MAX
from incumbent.net.tls import TlsFiles
from tests.net.certificates import Authority
from tests.security.listeners import LISTENERS, RECIPES, SECRET, WITHIN_S

pytestmark = pytest.mark.slow
NODES = [f"{name}.app.incumbent" for name in "abc"]
recipes_only = pytest.mark.parametrize("listener", RECIPES, indirect=True)
"""Voters have no `node_names`, and their clients raise other errors: see tests/voter/test_tls.py."""


@pytest.fixture(params=LISTENERS)
def listener(request):
    return LISTENERS[request.param]


@pytest.fixture
def ca(tmp_path):
    return Authority(tmp_path / "ca")


@asynccontextmanager
async def serving(listener, path, **options):
    async with listener.running(path, **options) as nodes:
        assert await listener.request(listener.addresses(nodes), SECRET, tls=options.get("tls"))
        yield nodes


async def test_only_node_certificates_can_replicate(listener, ca, tmp_path):
    async with serving(listener, tmp_path, tls=ca.issue(*NODES)) as nodes:
        assert await listener.request(listener.addresses(nodes), tls=ca.issue("app"))
        assert not await listener.can_replicate(nodes, ca.issue("app"))
        assert not await listener.can_replicate(nodes, ca.issue("b.other.incumbent"))
        assert await listener.can_replicate(nodes, ca.issue("b.app.incumbent"))


@recipes_only
async def test_node_names_support_other_naming_schemes(listener, ca, tmp_path):
    async with serving(listener, tmp_path, tls=ca.issue("db-1.test"), node_names=["DB-*.test"]) as nodes:
        assert not await listener.can_replicate(nodes, ca.issue("app.test"))
        assert await listener.can_replicate(nodes, ca.issue("db-2.test"))


@recipes_only
async def test_a_replica_with_a_shared_certificate_needs_node_names(listener, ca, tmp_path):
    files = ca.issue("everyone")
    as_strings = TlsFiles(str(files.certificate), str(files.key), str(files.ca))
    with pytest.raises(InvalidInput, match="could act as a replica"):
        async with serving(listener, tmp_path / "rejected", tls=as_strings):
            pass
    async with serving(listener, tmp_path, tls=as_strings, node_names=["everyone"]) as nodes:
        assert not await listener.can_replicate(nodes, ca.issue("app"))


@recipes_only
async def test_server_with_client_certificate_is_rejected(listener, ca, tmp_path, caplog):
    async with serving(listener, tmp_path, tls=ca.issue("app"), node_names=["app"]) as nodes:
        with pytest.raises(InvalidInput, match="for app is not a node certificate"):
            await listener.request(listener.addresses(nodes), tls=ca.issue("web"), node_names=NODES)
        await nodes.stop("c")
        assert await listener.request(listener.addresses(nodes), tls=ca.issue("web"))
        caplog.clear()
        nodes.start("c", tls=ca.issue(*NODES), node_names=())
        await nodes.until(lambda: "for app is not a node certificate" in caplog.text)


@recipes_only
async def test_wrong_tls_settings_raise_without_flooding_the_log(listener, ca, tmp_path, caplog):
    caplog.set_level(logging.INFO, "incumbent.recipes")
    foreign = Authority(tmp_path / "foreign").issue("app")
    async with serving(listener, tmp_path, tls=ca.issue(*NODES)) as nodes:
        await nodes.stop("c")  # an unreachable node must not hide the error
        for tls, problem in (
            (None, "requires TLS"),
            (foreign, "peer's certificate"),
            (TlsFiles(foreign.certificate, foreign.key, ca.file), "rejects this certificate"),
            (ca.issue("app", expired=True), "rejects this certificate"),
        ):
            with pytest.raises(InvalidInput, match=problem):
                await listener.request(listener.addresses(nodes), tls=tls)
    assert 0 < caplog.text.count("a connection was rejected") < 12


@recipes_only
async def test_tls_client_of_plain_nodes_raises(listener, ca, tmp_path):
    async with serving(listener, tmp_path) as nodes:
        with pytest.raises(InvalidInput, match="does not speak TLS"):
            await listener.request(listener.addresses(nodes), tls=ca.issue("app"))


async def test_oversized_and_malformed_input_stops_no_node(listener, tmp_path):
    async with serving(listener, tmp_path) as nodes:
        with pytest.raises(InvalidInput, match="bytes"):
            await listener.request(listener.addresses(nodes), b"1" * (17 << 20))
        for data in (b"\xff\xff\xff\xff", b"\0\0\0\x01\xc1"):
            reader, writer = await asyncio.open_connection(
                *address_of("address", listener.addresses(nodes)[0])
            )
            writer.write(data)
            with closing(writer):
                response = await asyncio.wait_for(reader.read(), WITHIN_S)
            assert response == b"" or b"refuse" in response  # a voter says why it closes
        assert await listener.request(listener.addresses(nodes))
        assert listener.all_run(nodes)


@recipes_only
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
