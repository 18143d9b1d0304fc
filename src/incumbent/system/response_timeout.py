"""Timeouts for a server's response that don't count this process's own stalls.

A request needs a few turns of the event loop, and a new connection over ten. If the application makes each turn slow,
a plain timeout drops a healthy connection, and then expires before the next one is open. These timeouts pass in
ticks, so they are exact on an idle event loop, and leave a busy one a number of turns. No lease depends on them.
"""

import asyncio
from collections.abc import Callable
from contextvars import Context
from typing import Final, Self

TICKS: Final = 12
LATE_S: Final = 0.1
"""For a request whose time is already up, as after a stall. It is sent anyway, and giving up closes its connection."""


class ResponseTimer:
    """Like `loop.call_later`."""

    __slots__ = ("_callback", "_end_s", "_handle", "_left", "_loop", "_tick_s")

    def __init__(self, delay_s: float, callback: Callable[[], object]) -> None:
        self._loop = asyncio.get_running_loop()
        delay_s = delay_s if delay_s > 0 else LATE_S
        self._callback, self._tick_s = callback, delay_s / TICKS
        self._left, self._end_s = TICKS, self._loop.time() + delay_s
        self._tick()

    def restart(self) -> None:
        self._left, self._end_s = TICKS, self._loop.time() + self._tick_s * TICKS

    def cancel(self) -> None:
        self._handle.cancel()
        self._callback = bool  # breaks a reference cycle

    def cancelled(self) -> bool:
        return self._handle.cancelled()

    def _tick(self) -> None:
        if not self._left:
            self._callback()
            return
        self._left -= 1
        when_s = max(self._end_s - self._left * self._tick_s, self._loop.time() + self._tick_s / 2)
        self._handle = self._loop.call_at(when_s, self._tick, context=Context())


class ResponseTimeout:
    """Like `asyncio.timeout`."""

    __slots__ = ("_delay_s", "_limit", "timer")

    def __init__(self, delay_s: float) -> None:
        self._delay_s, self._limit = delay_s, asyncio.timeout(None)

    async def __aenter__(self) -> Self:
        await self._limit.__aenter__()
        self.timer = ResponseTimer(self._delay_s, lambda: self._limit.reschedule(0))
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, _: object
    ) -> None:
        self.timer.cancel()
        await self._limit.__aexit__(kind, error, None)
