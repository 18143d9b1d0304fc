"""A host with several addresses is reached if one of them works."""

import asyncio
import socket
import ssl
from contextlib import ExitStack, closing

import pytest
import trustme

from incumbent.errors import EngineUnavailable
from incumbent.net import dialing
from incumbent.net.http import HttpClient
from tests.net.resolvers import NAME

pytestmark = pytest.mark.linux


def connect(address):
    return asyncio.get_running_loop().create_connection(asyncio.Protocol, *address)


@pytest.fixture
def addresses(monkeypatch):
    """Gives every name one address for each state that is passed, and returns the addresses."""
    found, stack = [], ExitStack()

    async def resolve(*_):
        return list(found)

    def create(*states):
        for state in states:
            sock = stack.enter_context(socket.socket())
            sock.bind(("127.0.0.1", 0))
            found.append(sock.getsockname())
            if state != "closed":
                sock.listen(0)
            if state == "unresponsive":  # Linux ignores further connections while the backlog is full
                stack.enter_context(socket.create_connection(found[-1]))
        return found

    monkeypatch.setattr(dialing, "resolve", resolve)
    monkeypatch.setattr(dialing, "NEXT_ADDRESS_S", 0.01)
    with stack:
        yield create


@pytest.mark.parametrize("first", ["closed", "unresponsive"])
async def test_next_address_is_used_and_other_attempts_end(addresses, first):
    _, working = addresses(first, "open")
    transport, _ = await dialing.connect_to_any(connect, "localhost")
    with closing(transport):
        assert transport.get_extra_info("peername") == working
    await asyncio.sleep(0.01)
    assert asyncio.all_tasks() == {asyncio.current_task()}


async def test_error_has_the_cause_if_no_address_works(addresses):
    addresses("closed", "closed")
    with pytest.raises(OSError, match="Errno 111"):
        await dialing.connect_to_any(connect, "localhost")


def tls_contexts():
    authority = trustme.CA()
    server, client = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    authority.issue_cert(NAME).configure_cert(server)
    authority.configure_trust(client)
    return server, client


class Greeter(asyncio.Protocol):
    def connection_made(self, transport):
        transport.write(b"hello")


@pytest.mark.parametrize("tls", [False, True])
async def test_protocol_sees_one_connection_if_all_addresses_respond(addresses, monkeypatch, tls):
    monkeypatch.setattr(dialing, "NEXT_ADDRESS_S", 0)
    addresses().extend(["127.0.0.1"] * 4)
    server, client = tls_contexts() if tls else (None, None)
    events = asyncio.Queue()

    class Recording(asyncio.Protocol):
        connection_made = data_received = connection_lost = events.put_nowait

    with closing(
        await asyncio.get_running_loop().create_server(Greeter, "127.0.0.1", 0, ssl=server)
    ) as listener:
        port = listener.sockets[0].getsockname()[1]
        transport = await dialing.connect_protocol(
            Recording(), NAME, port, ssl=client, server_hostname=NAME if tls else None
        )
        assert [await events.get(), await events.get()] == [transport, b"hello"]
        await asyncio.sleep(0.05)
        assert events.empty()
        transport.abort()
        assert await events.get() is None
        await asyncio.sleep(0.05)


async def test_certificate_is_checked_against_the_name_also_while_lookups_fail(dns):
    server, trusting = tls_contexts()
    dns.names["other.test"] = dns.names[NAME]

    class Responder(asyncio.Protocol):
        def connection_made(self, transport):
            transport.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")

    async def get(host):
        client = HttpClient(host, listener.sockets[0].getsockname()[1], trusting)
        try:
            return await client.request("GET", "/", {}, b"", timeout=10)
        finally:
            await client.close()

    loop = asyncio.get_running_loop()
    with closing(await loop.create_server(Responder, "127.0.0.1", 0, ssl=server)) as listener:
        for _ in range(2):
            assert (await get(NAME)).status == 200
            with pytest.raises(EngineUnavailable, match=r"not valid for 'other\.test'"):
                await get("other.test")
            dns.names.clear()
        await asyncio.sleep(0.05)
