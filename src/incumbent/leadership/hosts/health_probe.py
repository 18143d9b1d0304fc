"""Calls the program's health check, so that a check which hangs ends one term and blocks nothing else."""

from __future__ import annotations

import asyncio
import inspect
from concurrent.futures import Future
from contextvars import ContextVar
from functools import partial

from incumbent.leadership.hosts.options import Healthy
from incumbent.leadership.support.environment import Tasks
from incumbent.system import callbacks
from incumbent.system.background_thread import BackgroundThread

application_loop = ContextVar[asyncio.AbstractEventLoop | None]("incumbent_application_loop", default=None)
"""On a blocking cluster, the event loop of the ``async with``. The application's clients only work there."""


class HealthProbe:
    """The health check of one election. One call at a time, also across terms: while one hangs, no other begins."""

    def __init__(self, healthy: Healthy, timeout_s: float, tasks: Tasks) -> None:
        self._healthy = healthy
        self._timeout_s = timeout_s
        self._tasks = tasks
        self._hanging: asyncio.Task[object] | None = None
        self._in_thread: asyncio.Future[tuple[object, Exception | None]] | None = None

    async def complaint(self) -> str | None:
        """Return what is wrong, or None if the program is healthy."""
        answer = self._hanging
        if answer is None or answer.done():
            answer = self._hanging = self._tasks.spawn(self._ask(), "incumbent-probe", calls_back=True)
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

    async def _ask(self) -> object:
        # The type only decides where to call it: any other function may block.
        if inspect.iscoroutinefunction(self._healthy):
            result: object = self._healthy()
        else:
            self._in_thread = asyncio.get_running_loop().create_future()
            # Python waits for asyncio's own threads at exit, so a check that hangs needs a daemon.
            BackgroundThread("incumbent-probe", partial(self._call, self._in_thread))
            result, error = await self._in_thread
            if error is not None:
                raise error
            if (loop := application_loop.get()) is not None and callbacks.is_pending(result, is_check=True):
                there = callbacks.awaited(result, is_check=True, wait=_shielded)
                return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(there, loop))
        return await callbacks.awaited(result, is_check=True, wait=_shielded)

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
