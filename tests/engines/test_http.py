"""The connections that `engines.http` keeps between requests."""

import asyncio
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

import pytest

from incumbent.errors import OutcomeUnknown
from incumbent.net import http
from incumbent.net.http import HttpClient
from incumbent.ports import reserves_connection

FORGETS_S = 0.2
ANSWER = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"


@asynccontextmanager
async def forgetful() -> AsyncIterator[tuple[HttpClient, set[asyncio.Task[object]]]]:
    """Behind a balancer that forgets a connection once it was idle for a while, and says nothing when it is used again."""
    open_ones = set[asyncio.Task[object]]()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.current_task()
        assert task is not None
        open_ones.add(task)
        task.add_done_callback(open_ones.discard)
        loop = asyncio.get_running_loop()
        used_s = loop.time()
        with suppress(OSError, asyncio.IncompleteReadError):
            while await reader.readuntil(b"\r\n\r\n"):
                if loop.time() - used_s < FORGETS_S:
                    await asyncio.sleep(0.01)  # so that several are under way at once
                    writer.write(ANSWER)
                used_s = loop.time()
        writer.close()

    server = await asyncio.start_server(serve, "127.0.0.1", 0)
    client = HttpClient("127.0.0.1", server.sockets[0].getsockname()[1], None)
    try:
        yield client, open_ones
    finally:
        await client.close()
        server.close()
        if open_ones:
            await asyncio.wait(open_ones, timeout=5)


async def ask(client: HttpClient) -> bytes:
    return (await client.request("GET", "/", {}, b"", timeout=0.5)).body


@pytest.mark.slow
async def test_a_connection_that_was_idle_is_closed_before_others_forget_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(http, "IDLE_S_MAX", FORGETS_S / 2)
    async with forgetful() as (client, open_ones):
        assert await asyncio.gather(*(ask(client) for _ in range(4))) == [b"ok"] * 4
        assert len(open_ones) == 4
        for _ in range(6):  # one of them stays in use
            await asyncio.sleep(FORGETS_S / 4)
            assert await ask(client) == b"ok"
        assert len(open_ones) == 1
        assert await asyncio.gather(ask(client), ask(client)) == [b"ok"] * 2
        await asyncio.sleep(FORGETS_S)
        assert not open_ones  # also when nobody asks any more


@pytest.mark.slow
@pytest.mark.timing
async def test_a_connection_that_was_forgotten_costs_one_timeout_and_not_two() -> None:
    async with forgetful() as (client, _):
        assert await ask(client) == b"ok"
        await asyncio.sleep(1.5 * FORGETS_S)
        begun_s = asyncio.get_running_loop().time()
        with pytest.raises(OutcomeUnknown):
            await ask(client)
        assert asyncio.get_running_loop().time() - begun_s < 0.9
        assert await ask(client) == b"ok"


@pytest.mark.slow
@pytest.mark.parametrize("cancelled", [False, True])
async def test_the_request_after_a_timeout_uses_a_new_connection(*, cancelled: bool) -> None:
    async with forgetful() as (client, _):
        await asyncio.gather(*(client.warm_up() for _ in range(4)))
        await asyncio.sleep(1.5 * FORGETS_S)
        with pytest.raises(TimeoutError if cancelled else OutcomeUnknown):
            await asyncio.wait_for(ask(client), 0.05 if cancelled else None)
        assert await ask(client) == b"ok"


async def renew(client):
    token = reserves_connection.set(True)
    try:
        return await ask(client)
    finally:
        reserves_connection.reset(token)


async def test_other_requests_neither_take_nor_close_a_reserved_connection(monkeypatch):
    monkeypatch.setitem(globals(), "FORGETS_S", 60)
    async with forgetful() as (client, open_ones):
        await ask(client)
        await renew(client)
        assert len(open_ones) == 1
        await ask(client)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(ask(client), 0.001)
        monkeypatch.setattr(client, "_connect", None)
        assert await renew(client) == b"ok"


@pytest.mark.slow
async def test_a_timeout_on_a_reserved_connection_closes_all_idle_ones():
    async with forgetful() as (client, _):
        await asyncio.gather(renew(client), renew(client), ask(client))
        await asyncio.sleep(1.5 * FORGETS_S)
        with pytest.raises(OutcomeUnknown):
            await renew(client)
        assert await renew(client) == b"ok"


async def test_the_kernel_watches_over_connections() -> None:
    async with forgetful() as (client, _):
        await client.warm_up()
        (connection,) = client._pool
        connected: socket.socket = connection._writer.get_extra_info("socket")
        assert connected.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
        if hasattr(socket, "TCP_USER_TIMEOUT"):
            assert connected.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT) == 5000
