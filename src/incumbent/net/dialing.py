"""Connects to a host that may have several addresses, on any event loop."""

from __future__ import annotations

import asyncio
import socket
from typing import Any, Final

from incumbent.system import native
from incumbent.system.tasks import start_task
from incumbent.system.threads import look_up

NEXT_ADDRESS_S: Final = 0.25
"""After this time without a connection, the next address is tried too (RFC 8305)."""


async def connect_to_any(host: str, port: int) -> socket.socket:
    """Return a socket to the first address that accepts the connection. Raises OSError."""
    try:
        parse = native.original("socket", "getaddrinfo")
        untried = parse(host, port, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST)
    except socket.gaierror:
        untried = await look_up(host, port)
    attempts, errors = set[asyncio.Task[socket.socket]](), list[OSError]()
    try:
        while untried or attempts:
            if untried:
                family, *_, address = untried.pop(0)
                attempts.add(start_task(_connect(family, address)))
            timeout_s = NEXT_ADDRESS_S if untried else None
            done, _ = await asyncio.wait(attempts, timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED)
            for attempt in done:
                attempts.remove(attempt)
                try:
                    return attempt.result()
                except OSError as error:
                    errors.append(error)
        raise errors[0] if len(errors) == 1 else OSError("; ".join(dict.fromkeys(map(str, errors))))
    finally:
        for attempt in attempts:
            if not attempt.cancel() and not attempt.cancelled() and attempt.exception() is None:
                attempt.result().close()


async def _connect(family: int, address: Any) -> socket.socket:
    # asyncio turns off Nagle's algorithm only if the protocol is specified.
    sock = socket.socket(family, socket.SOCK_STREAM, socket.IPPROTO_TCP)
    try:
        sock.setblocking(False)
        await asyncio.get_running_loop().sock_connect(sock, address)
    except BaseException:
        sock.close()
        raise
    return sock
