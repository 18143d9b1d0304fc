"""Connects to a host that may have several addresses, on any event loop.

uvloop lacks asyncio's `happy_eyeballs_delay`. Passing it a connected socket is no alternative: up to version 0.22,
a cancellation then closes the descriptor twice.
"""

import asyncio
import ssl
from collections.abc import Callable, Coroutine, Iterable
from contextvars import Context
from typing import Any, Final

from incumbent.net.resolver import resolve
from incumbent.system.tasks import start_task

NEXT_ADDRESS_S: Final = 0.25
"""After this time without a connection, the next address is tried too (RFC 8305)."""
CLOSED_IN_HANDSHAKE: Final = "the server closed the connection during the handshake, so it may not use TLS"


async def open_streams[P](
    connect: Callable[[str], Coroutine[Any, Any, tuple[P, asyncio.StreamWriter]]], host: str
) -> tuple[P, asyncio.StreamWriter]:
    """Like `connect_to_any`, for `asyncio.open_connection`."""
    return await _race(connect, await resolve(host), lambda opened: opened[1].transport)


async def connect_to_any[P](
    connect: Callable[[str], Coroutine[Any, Any, tuple[asyncio.Transport, P]]], host: str
) -> tuple[asyncio.Transport, P]:
    """Call `connect` with the host's IP addresses, and return the first connection. Raises OSError."""
    return await _race(connect, await resolve(host), lambda opened: opened[0])


async def connect_protocol(
    protocol: asyncio.BaseProtocol, host: str, port: int, **options: Any
) -> asyncio.Transport:
    """Like `connect_to_any`, for an existing protocol, which must see only one of the connections."""
    loop, addresses, chosen = asyncio.get_running_loop(), await resolve(host), list[object]()
    if len(addresses) == 1:
        return (await loop.create_connection(lambda: protocol, addresses[0], port, **options))[0]

    class FirstOnly(asyncio.Protocol):
        def connection_made(self, transport: asyncio.BaseTransport) -> None:
            if not chosen:
                chosen.append(self)
                transport.set_protocol(protocol)
                protocol.connection_made(transport)

    async def connect(address: str) -> asyncio.Transport:
        transport, attempt = await loop.create_connection(FirstOnly, address, port, **options)
        if attempt not in chosen:
            transport.abort()
            raise ConnectionAbortedError("another address responded first")
        return transport

    return await _race(connect, addresses, lambda transport: transport)


async def _race[P](
    connect: Callable[[str], Coroutine[Any, Any, P]],
    addresses: list[str],
    transport_of: Callable[[P], asyncio.WriteTransport],
) -> P:
    errors = list[OSError]()

    def on_error(error: Exception) -> None:
        if isinstance(error, ssl.SSLError) or not isinstance(error, OSError):
            raise error  # after a TLS error, the server was reached
        is_reset = isinstance(error, ConnectionResetError)  # asyncio's has no message
        errors.append(ConnectionResetError(CLOSED_IN_HANDSHAKE) if is_reset else error)

    opened = await first_to_respond(connect, addresses, on_error, lambda spare: transport_of(spare).abort())
    if opened is None:
        causes = dict.fromkeys(map(str, errors))
        raise errors[0] if len(causes) == 1 else OSError("; ".join(causes))
    return opened


async def first_to_respond[A, P](
    ask: Callable[[A], Coroutine[Any, Any, P]],
    addresses: Iterable[A],
    on_error: Callable[[Exception], None],
    discard: Callable[[P], None] = lambda _: None,
) -> P | None:
    """Try the addresses in order, and return the first result, or None if all fail.

    The next attempt starts after a failure or after `NEXT_ADDRESS_S`. `on_error` can raise to end the search.
    `discard` gets the results that came too late.
    """
    untried = list(addresses)
    attempts: set[asyncio.Task[P]] = set()
    try:
        while untried or attempts:
            if untried:  # in an empty context, because a connection keeps its context's variables alive
                attempts.add(start_task(ask(untried.pop(0)), context=Context()))
            done, timeout_s = set(attempts), NEXT_ADDRESS_S if untried else None
            if untried or len(attempts) > 1:  # awaiting the only one directly saves a turn of the loop
                done, _ = await asyncio.wait(attempts, timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED)
            for attempt in done:
                try:
                    await attempt
                except Exception as error:
                    on_error(error)
                attempts.remove(attempt)
                if attempt.exception() is None:
                    return attempt.result()
        return None
    finally:
        for attempt in attempts:
            if not attempt.cancel() and not attempt.cancelled() and attempt.exception() is None:
                discard(attempt.result())
