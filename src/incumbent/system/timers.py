"""Timers and timeouts that all have the same delay, and that are usually cancelled before they fire.

Each lock cycle sets several. They expire in the order in which they were set, so they can share one timer of the
event loop, which is much cheaper than `loop.call_later` or `asyncio.timeout` for each.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Callable
from contextvars import Context
from typing import Any, Self


class Timers:
    """Calls functions `delay_s` after they were set. Use it on one event loop."""

    def __init__(self, delay_s: float) -> None:
        self.delay_s = delay_s
        self._due = OrderedDict[Callable[[], object], float]()
        self._loop: asyncio.AbstractEventLoop | None = None  # set while the shared timer is pending

    def set(self, callback: Callable[[], object]) -> None:
        """Call `callback` once, in an empty context. It must not be set already."""
        if self._loop is None:
            self._loop = asyncio.get_running_loop()
            self._arm(self._loop, self._loop.time() + self.delay_s)
        self._due[callback] = self._loop.time() + self.delay_s

    def cancel(self, callback: Callable[[], object]) -> None:
        self._due.pop(callback, None)

    def _arm(self, loop: asyncio.AbstractEventLoop, when_s: float) -> None:
        loop.call_at(when_s, self._fire, loop, when_s, context=Context())

    def _fire(self, loop: asyncio.AbstractEventLoop, when_s: float) -> None:
        now_s = max(when_s, loop.time())  # the loop may call this up to one clock tick early
        try:
            while self._due and next(iter(self._due.values())) <= now_s:
                callback, _ = self._due.popitem(last=False)
                callback()
        finally:
            if self._due:
                self._arm(loop, next(iter(self._due.values())))
            else:
                self._loop = None


class Timeout:
    """``with Timeout(timers):`` behaves like ``async with asyncio.timeout(timers.delay_s):``."""

    __slots__ = ("_cancelling", "_expired", "_task", "_timers")

    def __init__(self, timers: Timers) -> None:
        task = asyncio.current_task()
        assert task is not None
        self._task: asyncio.Task[Any] = task
        self._timers = timers
        self._cancelling = task.cancelling()
        self._expired = False

    def __enter__(self) -> Self:
        self._timers.set(self._expire)
        return self

    def restart(self) -> None:
        if not self._expired:
            self._timers.cancel(self._expire)
            self._timers.set(self._expire)

    def __exit__(self, _: object, error: BaseException | None, __: object) -> None:
        if not self._expired:
            self._timers.cancel(self._expire)
        elif self._task.uncancel() <= self._cancelling and isinstance(error, asyncio.CancelledError):
            raise TimeoutError from error

    def _expire(self) -> None:
        self._expired = True
        self._task.cancel()
