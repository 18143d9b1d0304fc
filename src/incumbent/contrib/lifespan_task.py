"""The background task of a lifespan. Stopping it lets a scheduled job finish."""

from __future__ import annotations

import asyncio
import math
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager
from typing import Any, Final
from weakref import WeakKeyDictionary

from incumbent.errors import LeadershipLost
from incumbent.leadership.campaign.shutdown import STOP_GRACE_S
from incumbent.leadership.core.workers import Workers
from incumbent.leadership.hosts.awaited_threads import AwaitedThreads
from incumbent.system.tasks import start_task

GAP_S_MAX: Final = 30.0
"""Stops that are further apart don't belong to one shutdown."""


class NestedLifespans:
    """The lifespans that one task has entered. A server enters all of them in one task, and stops them in turn."""

    def __init__(self) -> None:
        self.spent_s = 0.0  # by the stops so far
        self.stopped_s = -math.inf  # when the last of them ended
        self.none_stops = asyncio.Event()
        self.none_stops.set()


_nested: Final = WeakKeyDictionary[asyncio.Task[Any], NestedLifespans]()


class LifespanTask:
    """Runs `campaign`, which must return after any exception once `is_stopping` is set."""

    def __init__(self, campaign: Callable[[LifespanTask], Coroutine[Any, Any, None]], name: str) -> None:
        entering = asyncio.current_task()
        assert entering is not None
        self._nested = _nested.setdefault(entering, NestedLifespans())
        self._nested.spent_s = 0.0
        self.is_stopping = self._is_working = self._is_cancelled = False
        self._threads = Workers()  # those that its cancelled work has left running
        self._task = start_task(self._run(campaign), name=name)

    async def _run(self, campaign: Callable[[LifespanTask], Coroutine[Any, Any, None]]) -> None:
        with AwaitedThreads(self._threads):
            await campaign(self)

    @asynccontextmanager
    async def working(self) -> AsyncIterator[Callable[[], bool]]:
        """Surrounds each job, and provides a function that tells whether it is too late to start it.

        None starts while an inner lifespan stops, because this one is probably next.
        """
        while not self._nested.none_stops.is_set():
            await self._nested.none_stops.wait()
        self._is_working = True
        try:
            yield lambda: self.is_stopping
        except asyncio.CancelledError, LeadershipLost:
            if self.is_stopping:
                self._cancel()  # or it would campaign again
            raise
        finally:
            self._is_working = False
        if self.is_stopping:
            raise asyncio.CancelledError

    async def stop(self) -> None:
        nested, loop = self._nested, asyncio.get_running_loop()
        self.is_stopping, began_s = True, loop.time()
        if began_s - nested.stopped_s > GAP_S_MAX:
            nested.spent_s = 0.0
        nested.none_stops.clear()
        try:
            if self._is_working:
                await asyncio.wait({self._task}, timeout=max(0.0, STOP_GRACE_S - nested.spent_s))
            self._cancel()
            await asyncio.wait({self._task})
            # The server may end the process next, in the middle of a thread's step.
            spent_s = nested.spent_s + loop.time() - began_s
            await self._threads.close(max(0.0, STOP_GRACE_S - spent_s))
        finally:
            self._cancel()
            nested.stopped_s = loop.time()
            nested.spent_s += nested.stopped_s - began_s
            nested.none_stops.set()

    def _cancel(self) -> None:
        if not self._is_cancelled:  # a second one would interrupt the job's clean-up
            self._is_cancelled = True
            self._task.cancel()
