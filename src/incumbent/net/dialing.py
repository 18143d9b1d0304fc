"""Connects to a host that may have several addresses, on any event loop.

uvloop lacks asyncio's `happy_eyeballs_delay`. Passing it a connected socket is no alternative: up to version 0.22,
a cancellation then closes the descriptor twice.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Callable, Coroutine
from contextvars import Context
from ipaddress import ip_address
from typing import Any, Final, TypeVar

from incumbent.system.tasks import start_task
from incumbent.system.threads import connect_by_name, resolve

P = TypeVar("P")

NEXT_ADDRESS_S: Final = 0.25
"""After this time without a connection, the next address is tried too (RFC 8305)."""


async def open_streams(
    connect: Callable[[str], Coroutine[Any, Any, tuple[P, asyncio.StreamWriter]]], host: str
) -> tuple[P, asyncio.StreamWriter]:
    """`connect_by_name` in an empty context, because a connection keeps its context's variables alive."""
    opening = start_task(connect_by_name(connect, host), context=Context())
    try:
        return await opening
    except asyncio.CancelledError:
        if not opening.cancelled() and opening.exception() is None:
            opening.result()[1].transport.abort()
        raise


async def connect_to_any(
    connect: Callable[[str], Coroutine[Any, Any, tuple[asyncio.Transport, P]]], host: str
) -> tuple[asyncio.Transport, P]:
    """Call `connect` with the host's IP addresses, and return the first connection. Raises OSError."""
    try:
        untried = [str(ip_address(host))]
    except ValueError:
        untried = await resolve(host, None)
    attempts, errors = set[asyncio.Task[tuple[asyncio.Transport, P]]](), list[OSError]()
    try:
        while untried or attempts:
            if untried:
                attempts.add(start_task(connect(untried.pop(0)), context=Context()))
            timeout_s = NEXT_ADDRESS_S if untried else None
            done, _ = await asyncio.wait(attempts, timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED)
            for attempt in done:
                attempts.remove(attempt)
                try:
                    return attempt.result()
                except ssl.SSLError:
                    raise  # the server was reached
                except OSError as error:
                    errors.append(error)
        causes = dict.fromkeys(map(str, errors))
        raise errors[0] if len(causes) == 1 else OSError("; ".join(causes))
    finally:
        for attempt in attempts:
            if not attempt.cancel() and not attempt.cancelled() and attempt.exception() is None:
                attempt.result()[0].abort()
