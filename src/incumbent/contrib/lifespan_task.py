"""The background task of a lifespan. Stopping it lets a scheduled job finish, and any work that has asked for the notice."""

import asyncio
import math
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager
from typing import Any, Final
from weakref import WeakKeyDictionary, WeakSet

from incumbent.errors import LeadershipLost
from incumbent.leadership.campaign.shutdown import POLL_S
from incumbent.leadership.core.workers import Workers
from incumbent.leadership.hosts.awaited_threads import AwaitedThreads
from incumbent.leadership.notice import STOP_GRACE_S, Stop, enclosing_stop
from incumbent.leadership.reasons import State
from incumbent.system.tasks import start_task

GAP_S_MAX: Final = 30.0
"""Stops that are further apart don't belong to one shutdown."""


class NestedLifespans:
    """The lifespans that one task has entered. A server enters all of them in one task, and stops them in turn."""

    def __init__(self) -> None:
        self.spent_s = 0.0  # by the stops so far
        self.stopped_s = -math.inf  # when the last of them ended
        self.stops = WeakSet[Stop]()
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
        self.is_stopping = False
        self._is_working = False
        self._is_cancelled = False
        self._stop = Stop()
        self._nested.stops.add(self._stop)
        self._threads = Workers()  # those that its cancelled work has left running
        self._task = start_task(self._run(campaign), name=name)

    async def _run(self, campaign: Callable[[LifespanTask], Coroutine[Any, Any, None]]) -> None:
        enclosing_stop.set(self._stop)
        with AwaitedThreads(self._threads):
            await campaign(self)

    @asynccontextmanager
    async def working(self) -> AsyncIterator[None]:
        """Surrounds each job. None starts while an inner lifespan stops, because this one is probably next."""
        await self._until_none_stops()
        self._is_working = True
        try:
            yield
        except asyncio.CancelledError, LeadershipLost:
            if self.is_stopping:
                self._cancel()  # or it would campaign again
            raise
        finally:
            self._is_working = False
        self._end_if_stopping()

    async def between_terms(self) -> None:
        """Call this in the task when its work has made way, before it campaigns again."""
        self._end_if_stopping()
        await self._until_none_stops()

    async def _until_none_stops(self) -> None:
        while not self._nested.none_stops.is_set():
            await self._nested.none_stops.wait()

    def _end_if_stopping(self) -> None:
        """The work has finished, so the task's clean-up is awaited, and not cancelled."""
        if self.is_stopping:
            self._is_cancelled = True
            raise asyncio.CancelledError

    async def stop(self) -> None:
        nested = self._nested
        loop = asyncio.get_running_loop()
        began_s = loop.time()
        self.is_stopping = True
        self._stop.request()
        for stop in nested.stops:  # they share the grace period, which this one may use up
            stop.announce()
        if began_s - nested.stopped_s > GAP_S_MAX:
            nested.spent_s = 0.0
        nested.none_stops.clear()
        try:
            grace_end_s = began_s + STOP_GRACE_S - nested.spent_s
            while self._has_work_left() and loop.time() < grace_end_s:
                await asyncio.wait({self._task}, timeout=POLL_S)
            self._cancel()
            await asyncio.wait({self._task})
            # The server may end the process next, in the middle of a thread's step.
            await self._threads.close(max(0.0, grace_end_s - loop.time()))
        finally:
            self._cancel()
            self._stop.is_requested = False  # tasks that the work has left behind still have its context
            nested.stopped_s = loop.time()
            nested.spent_s += nested.stopped_s - began_s
            nested.none_stops.set()

    def _has_work_left(self) -> bool:
        """A release counts too, because the server may end the process next."""
        if self._task.done():
            return False
        states = (notice.body.term_state.state for notice in self._stop.awaited_notices())
        return self._is_working or any(state is not State.OUT for state in states)

    def _cancel(self) -> None:
        if not self._is_cancelled:  # a second one would interrupt the job's clean-up
            self._is_cancelled = True
            self._task.cancel()
