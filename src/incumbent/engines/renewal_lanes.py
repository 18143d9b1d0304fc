"""Lets sessions with different TTLs share one connection for renewals, without harming each other.

A short lease gives up on a renewal sooner than a long one, and cancelling a request closes its connection. On a slow
server, the long lease may not be able to open another. So that request continues, and while the shared connection is
busy, the short lease uses one of its own. That also saves it if the shared one hangs.
"""

import asyncio
from collections.abc import Callable, Coroutine
from contextvars import ContextVar
from typing import Any, Final

from incumbent.system.tasks import start_task

uses_own_connection: Final = ContextVar("incumbent_own_connection", default=False)
"""If set, the engine sends the request on a new connection, and closes it afterwards."""
type Renewal = Callable[[], Coroutine[Any, Any, None]]


class RenewalLanes:
    def __init__(self) -> None:
        self._until_s: dict[float, float] = {}  # by TTL: until when such a session may be alive
        self._apart = set[float]()  # the TTLs whose last renewal on the shared connection was given up
        self._in_flight = 0  # on the shared connection
        self._tasks = set[asyncio.Task[None]]()  # asyncio doesn't keep them alive

    def saw(self, ttl: float) -> None:
        """Call this when a session is opened."""
        now_s = asyncio.get_running_loop().time()
        self._until_s = {each: until_s for each, until_s in self._until_s.items() if until_s > now_s}
        self._until_s[ttl] = now_s + ttl

    async def run(self, ttl: float, renew: Renewal) -> None:
        """`renew` must have a timeout of its own."""
        self.saw(ttl)
        if ttl == max(self._until_s):
            await self._on_shared(renew)
        elif ttl in self._apart and self._in_flight:
            before = uses_own_connection.set(True)
            try:
                await renew()
            finally:
                uses_own_connection.reset(before)
        else:
            self._tasks.add(task := start_task(self._on_shared(renew), name="incumbent-shared-renewal"))
            task.add_done_callback(self._forget)
            try:
                await asyncio.wait([task])
            except asyncio.CancelledError:
                self._apart.add(ttl)
                raise
            self._apart.discard(ttl)
            task.result()

    def close(self) -> None:
        for task in self._tasks:
            task.cancel()

    async def _on_shared(self, renew: Renewal) -> None:
        self._in_flight += 1
        try:
            await renew()
        finally:
            self._in_flight -= 1

    def _forget(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if not task.cancelled():
            task.exception()  # its caller may have given up
