"""Calls the program's health check, so that a check which hangs ends one term and blocks nothing else."""

import asyncio
import inspect
import math
from collections.abc import Callable
from concurrent.futures import Future
from functools import partial
from typing import Final

from incumbent.leadership.hosts.application_loop import application_loop, run_on, running_application_loop
from incumbent.leadership.hosts.options import Healthy
from incumbent.leadership.support.environment import Tasks
from incumbent.system import callbacks
from incumbent.system.background_thread import BackgroundThread
from incumbent.system.loop_ping import LoopPing

TIMEOUT_PARTS: Final = 100
"""A blocked event loop uses up at most one of this many parts of an async check's time limit."""
ATTEMPTS_MAX: Final = 2
"""An async check that fails after its loop was blocked is repeated, because a timeout inside it may have fired."""


def _without_work() -> float:
    return math.inf


class HealthProbe:
    """The health check of one election. One call at a time, also across terms: while one hangs, no other begins.

    An async check fails once its event loop has been blocked for `blocked_s_max` without any progress of the work.
    """

    def __init__(
        self, healthy: Healthy, timeout_s: float, tasks: Tasks, blocked_s_max: float = math.inf
    ) -> None:
        self._healthy = healthy
        self._timeout_s = timeout_s
        self._blocked_s_max = blocked_s_max
        self._tasks = tasks
        self._hanging: asyncio.Task[object] | None = None
        self._in_thread: asyncio.Future[tuple[object, Exception | None]] | None = None
        self._is_async = inspect.iscoroutinefunction(healthy)  # any other function may block
        self._running: asyncio.Task[object] | None = None  # in which an async check runs now

    async def complaint(self, since_beat_s: Callable[[], float] = _without_work) -> str | None:
        """Return what is wrong, or None if the program is healthy. `since_beat_s` returns the age of the latest progress."""
        loop = running_application_loop() if self._is_async else None
        if loop is None:
            answer = self._start()
            await asyncio.wait({answer}, timeout=self._timeout_s)
            return self._complaint_about(answer)
        was_cancelled = self._hanging is not None and self._hanging.done()
        if was_cancelled and (running := self._running) is not None and running.get_loop().is_running():
            return "has not returned since it was cancelled"
        complaint = None
        for _ in range(ATTEMPTS_MAX):
            answer = self._start()
            blocked_s, is_hung = await self._wait_while_loop_runs(answer, loop, since_beat_s)
            complaint = self._complaint_about(answer)
            if is_hung and complaint is not None:
                return f"could not run, because the event loop has been blocked for {blocked_s:.1f} s"
            if complaint is None or not blocked_s or not answer.done():
                break
        return complaint

    def _start(self) -> asyncio.Task[object]:
        if self._hanging is None or self._hanging.done():
            self._hanging = self._tasks.spawn(self._ask(), "incumbent-probe", calls_back=True)
        return self._hanging

    def _complaint_about(self, answer: asyncio.Task[object]) -> str | None:
        if not answer.done():
            # A call in a thread cannot be cancelled; the next check waits for its answer.
            if self._in_thread is None or self._in_thread.done():
                answer.cancel()
            return f"did not return within {self._timeout_s} s"
        if answer.cancelled():
            return "was cancelled"
        if (error := answer.exception()) is not None:
            return f"failed with {error!r}"
        return None if answer.result() else f"returned {answer.result()!r}"

    async def _wait_while_loop_runs(
        self, answer: asyncio.Task[object], loop: asyncio.AbstractEventLoop, since_beat_s: Callable[[], float]
    ) -> tuple[float, bool]:
        """Return the longest time for which other code blocked the loop, and whether that has ended the wait.

        That time doesn't count towards the check's time limit, because the code may be the leader's work.
        """
        ping = LoopPing()
        parts_left = TIMEOUT_PARTS
        blocked_s = 0.0
        while parts_left and not answer.done():
            ping.send(loop)
            await asyncio.wait({answer}, timeout=self._timeout_s / TIMEOUT_PARTS)
            is_in_check = self._running is not None and asyncio.current_task(loop) is self._running
            if is_in_check or not ping.is_pending or not loop.is_running():
                parts_left -= 1
            elif not answer.done():
                blocked_s = max(blocked_s, ping.age_s())
                if min(ping.age_s(), since_beat_s()) >= self._blocked_s_max:
                    return blocked_s, True
        return blocked_s, False

    async def _ask(self) -> object:
        if self._is_async:
            return await run_on(running_application_loop(), self._call_async())
        self._in_thread = asyncio.get_running_loop().create_future()
        # Python waits for asyncio's own threads at exit, so a check that hangs needs a daemon.
        BackgroundThread("incumbent-probe", partial(self._call, self._in_thread))
        result, error = await self._in_thread
        if error is not None:
            raise error
        if not callbacks.is_pending(result, is_check=True):
            return result
        return await run_on(application_loop.get(), callbacks.awaited(result, is_check=True, wait=_shielded))

    async def _call_async(self) -> object:
        self._running = asyncio.current_task()
        try:
            return await callbacks.awaited(self._healthy(), is_check=True, wait=_shielded)
        finally:
            self._running = None

    def _call(self, answer: asyncio.Future[tuple[object, Exception | None]]) -> None:
        result, error = None, None
        try:
            result = self._healthy()
        except Exception as raised:
            error = raised
        try:
            answer.get_loop().call_soon_threadsafe(
                lambda: callbacks.discard(result) if answer.done() else answer.set_result((result, error))
            )
        except RuntimeError:  # the loop is closed, so no caller waits
            callbacks.discard(result)


def _shielded(result: object) -> object:
    """The probe's timeout must not cancel a task or future of the application."""
    return (
        asyncio.shield(asyncio.wrap_future(result))
        if isinstance(result, (asyncio.Future, Future))
        else result
    )
