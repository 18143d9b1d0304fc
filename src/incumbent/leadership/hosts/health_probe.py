"""Calls the program's health check, so that a check which hangs ends one term and blocks nothing else."""

from __future__ import annotations

import asyncio
import inspect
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


class HealthProbe:
    """The health check of one election. One call at a time, also across terms: while one hangs, no other begins."""

    def __init__(self, healthy: Healthy, timeout_s: float, tasks: Tasks) -> None:
        self._healthy = healthy
        self._timeout_s = timeout_s
        self._tasks = tasks
        self._hanging: asyncio.Task[object] | None = None
        self._in_thread: asyncio.Future[tuple[object, Exception | None]] | None = None
        self._is_async = inspect.iscoroutinefunction(healthy)  # any other function may block
        self._running: asyncio.Task[object] | None = None  # in which an async check runs now

    async def complaint(self) -> str | None:
        """Return what is wrong, or None if the program is healthy."""
        answer = self._hanging
        if answer is None or answer.done():
            if (running := self._running) is not None and running.get_loop().is_running():
                return "has not returned since it was cancelled"
            answer = self._hanging = self._tasks.spawn(self._ask(), "incumbent-probe", calls_back=True)
        if self._is_async and (loop := running_application_loop()) is not None:
            await self._wait_while_loop_runs(answer, loop)
        else:
            await asyncio.wait({answer}, timeout=self._timeout_s)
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
        self, answer: asyncio.Task[object], loop: asyncio.AbstractEventLoop
    ) -> None:
        """The time for which other code blocks the loop doesn't count, because that may be the leader's work."""
        ping = LoopPing()
        parts_left = TIMEOUT_PARTS
        while parts_left and not answer.done():
            ping.send(loop)
            await asyncio.wait({answer}, timeout=self._timeout_s / TIMEOUT_PARTS)
            is_in_check = self._running is not None and asyncio.current_task(loop) is self._running
            if is_in_check or not ping.is_pending or not loop.is_running():
                parts_left -= 1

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
