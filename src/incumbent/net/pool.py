"""Keeps connections open between requests, for the HTTP, PostgreSQL and Redis clients.

The pool never sends or repeats a request. An error from `take` therefore means that nothing was sent; only the caller
knows what happened after that.
"""

import asyncio
import math
from collections.abc import Awaitable, Callable, Iterator
from contextvars import Context
from typing import Final

from incumbent.system.clock import BoottimeClock

IDLE_S_MAX: Final = 60.0
"""How long an unused connection stays open. Proxies and NATs forget one after some minutes, often without telling."""


class ConnectionPool[C]:
    """The idle connections to one server. The most recently used one is reused first, so that spare ones expire.

    A connection that was taken belongs to the caller, who gives it back or discards it.
    """

    def __init__(
        self,
        connect: Callable[[], Awaitable[C]],
        *,
        is_usable: Callable[[C], bool],
        close: Callable[[C], None],
        idle_max: int,
        idle_s: float = IDLE_S_MAX,
    ) -> None:
        self.closed = False
        self._connect = connect
        self._is_usable = is_usable
        self._close = close
        self._idle_max = idle_max
        self._idle_s = idle_s
        self._now_ns: Callable[[], int] = BoottimeClock().now_ns
        self._idle: list[tuple[float, C]] = []  # with the time at which each expires, oldest first
        self._timer: asyncio.TimerHandle | None = None
        self._lost = 0

    def __iter__(self) -> Iterator[C]:
        """The idle connections."""
        return (connection for _, connection in self._idle)

    async def take(self) -> C:
        """Return an idle connection that is still usable, or a new one. Raises what `connect` raises."""
        connection = self.take_idle()
        return await self._connect() if connection is None else connection

    def take_idle(self) -> C | None:
        """Return an idle connection that is still usable, if there is one."""
        self._close_expired()  # the event loop's timers are late after a suspend
        while self._idle:
            _, connection = self._idle.pop()
            if self._is_usable(connection):
                return connection
            self._lose(connection)
        return None

    def count_lost(self) -> int:
        """Close the idle connections that are no longer usable, and return how many were lost or discarded so far."""
        for idle in [each for each in self._idle if not self._is_usable(each[1])]:
            self._idle.remove(idle)
            self._lose(idle[1])
        return self._lost

    def give_back(self, connection: C, *, keep: bool = True) -> None:
        if self.closed or not keep or len(self._idle) >= self._idle_max:
            self._close(connection)
            return
        self._idle.append((self._now_ns() / 1e9 + self._idle_s, connection))
        if self._timer is None and self._idle_s < math.inf:
            loop = asyncio.get_running_loop()
            self._timer = loop.call_later(self._idle_s, self._on_timer, context=Context())

    def discard(self, connection: C) -> None:
        """Close a connection whose request failed, timed out or was cancelled, and the idle ones with it.

        A balancer that forgot this connection may have forgotten those too, and each would cost another timeout.
        """
        self._lose(connection)
        self.clear()

    def clear(self) -> None:
        """Close the idle connections."""
        while self._idle:
            self._close(self._idle.pop()[1])

    def close(self) -> None:
        """Close the idle connections, and those that are given back later."""
        self.closed = True
        if self._timer is not None:
            self._timer.cancel()
        self.clear()

    def _lose(self, connection: C) -> None:
        self._lost += 1
        self._close(connection)

    def _close_expired(self) -> None:
        now_s = self._now_ns() / 1e9
        while self._idle and self._idle[0][0] <= now_s:
            self._close(self._idle.pop(0)[1])

    def _on_timer(self) -> None:
        self._timer = None
        self._close_expired()
        if self._idle:
            wait_s = self._idle[0][0] - self._now_ns() / 1e9
            self._timer = asyncio.get_running_loop().call_later(wait_s, self._on_timer)
