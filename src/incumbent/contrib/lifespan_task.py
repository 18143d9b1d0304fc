"""Lets the scheduled jobs of an application's lifespans finish when it shuts down."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager
from typing import Any, Final
from weakref import WeakKeyDictionary

from incumbent.errors import LeadershipLost
from incumbent.system.tasks import start_task

STOP_GRACE_S: Final = 8.0
"""How long a shutdown waits for running jobs, all together. Docker kills the process after 10 s."""
SHUTDOWN_S_MAX: Final = 2 * STOP_GRACE_S
"""A lifespan that is still open this long after a nested one has ended is not shutting down, so it continues."""

_nested: Final = WeakKeyDictionary[asyncio.Task[Any], list["LifespanTask"]]()
"""The open schedules, by the task that entered their lifespans. A server uses one task for all, and ends them in turn."""


class LifespanTask:
    """Runs `campaign` in the background. A stop cancels it, but first lets a job in `working` finish.

    Once `is_stopping` is set, `campaign` must return after any exception.
    """

    def __init__(self, campaign: Callable[[LifespanTask], Coroutine[Any, Any, None]], name: str) -> None:
        self._campaign, self._name = campaign, name
        self._is_working = False
        self._timers: list[asyncio.TimerHandle] = []
        self._siblings = [self]
        self._start()

    def _start(self) -> None:
        self.is_stopping = self._is_cancelled = False
        self._task = start_task(self._campaign(self), name=self._name)

    def stop_with_siblings(self) -> None:
        """Otherwise each schedule would wait in turn, while the outer ones started further jobs."""
        task = asyncio.current_task()
        assert task is not None
        self._siblings = _nested.setdefault(task, [])
        self._siblings.append(self)

    @asynccontextmanager
    async def working(self) -> AsyncIterator[None]:
        self._is_working = True
        try:
            yield
        except (asyncio.CancelledError, LeadershipLost):
            if self.is_stopping:
                self._cancel()  # or it would campaign again
            raise
        finally:
            self._is_working = False
        if self.is_stopping:
            raise asyncio.CancelledError  # before another job that is due can start

    async def stop(self) -> None:
        for each in self._siblings:
            each._begin_to_stop()  # noqa: SLF001
        self._siblings.remove(self)
        self._timers.pop().cancel()
        try:
            await asyncio.wait({self._task})
        finally:
            self._timers.pop().cancel()
            self._cancel()

    def _begin_to_stop(self) -> None:
        if not self.is_stopping:
            self.is_stopping, loop = True, asyncio.get_running_loop()
            self._timers = [
                loop.call_later(STOP_GRACE_S, self._cancel),
                loop.call_later(SHUTDOWN_S_MAX, self._resume),
            ]
            if not self._is_working:
                self._cancel()

    def _cancel(self) -> None:
        if not self._is_cancelled:  # a second one would interrupt the job's clean-up
            self._is_cancelled = True
            self._task.cancel()

    def _resume(self) -> None:
        if self._task.done():
            self._start()
        else:
            self._timers[-1] = asyncio.get_running_loop().call_later(STOP_GRACE_S, self._resume)
