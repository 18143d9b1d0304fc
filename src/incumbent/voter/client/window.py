"""Limits the bytes of a client's open requests, so that a burst waits in the client and not in a connection.

A renewal shares its connection with the other requests. It takes no part in this, and has only a few megabytes ahead of it.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext


class RequestWindow:
    """Admits requests in order. One that is larger than the window is admitted alone."""

    def __init__(self, bytes_max: int, calls_max: int) -> None:
        self._bytes_max = bytes_max
        # Even `calls_max` requests of this size fill only one more window, so they need not wait behind large ones.
        self._small_bytes = bytes_max // calls_max
        self._open_bytes = 0
        self._turn = asyncio.Lock()
        self._freed = asyncio.Event()

    def room_for(self, size: int) -> AbstractAsyncContextManager[None]:
        return nullcontext() if size <= self._small_bytes else self._reserve(size)

    @asynccontextmanager
    async def _reserve(self, size: int) -> AsyncIterator[None]:
        async with self._turn:
            while self._open_bytes and self._open_bytes + size > self._bytes_max:
                self._freed.clear()
                await self._freed.wait()
            self._open_bytes += size
        try:
            yield
        finally:
            self._open_bytes -= size
            self._freed.set()
