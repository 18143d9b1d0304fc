"""Calls the program's health check, so that a check which hangs ends one term and blocks nothing else."""

from __future__ import annotations

import asyncio
import inspect
from typing import Any

from incumbent.leadership.hosts.options import Healthy
from incumbent.leadership.support.environment import Tasks
from incumbent.system.background_thread import BackgroundThread


class HealthProbe:
    """The health check of one election. One call at a time, also across terms: while one hangs, no other begins."""

    def __init__(self, healthy: Healthy, timeout_s: float, tasks: Tasks) -> None:
        self._healthy = healthy
        self._timeout_s = timeout_s
        self._tasks = tasks
        self._hanging: asyncio.Future[Any] | None = None

    async def complaint(self) -> str | None:
        """Return what is wrong, or None if the program is healthy."""
        answer = self._hanging
        if answer is None or answer.done():
            answer = self._hanging = self._ask()
        await asyncio.wait({answer}, timeout=self._timeout_s)
        if not answer.done():
            # A call in a thread cannot be cancelled; the next check waits for its answer.
            if isinstance(answer, asyncio.Task):
                answer.cancel()
            return f"did not return within {self._timeout_s} s"
        if answer.cancelled():
            return "was cancelled"
        error = answer.exception()
        if error is not None:
            return f"failed with {error!r}"
        return None if answer.result() else f"returned {answer.result()!r}"

    def _ask(self) -> asyncio.Future[Any]:
        if inspect.iscoroutinefunction(self._healthy):
            return self._tasks.spawn(self._healthy(), "incumbent-probe")
        return _in_a_thread(self._healthy)


def _in_a_thread(healthy: Healthy) -> asyncio.Future[Any]:
    """Run on a daemon thread. Python waits for the threads of asyncio's own pool when it ends, and a check that hangs would keep
    it from ending."""
    loop = asyncio.get_running_loop()
    answer: asyncio.Future[Any] = loop.create_future()

    def settle(result: object, error: Exception | None) -> None:
        if answer.done():
            return
        if error is None:
            answer.set_result(result)
        else:
            answer.set_exception(error)
            answer.exception()  # marks the error as retrieved, in case no caller waits

    def run() -> None:
        result: object = None
        error: Exception | None = None
        try:
            result = healthy()
        except Exception as raised:
            error = raised
        try:
            loop.call_soon_threadsafe(settle, result, error)
        except RuntimeError:
            return  # the loop is closed, so no caller waits

    BackgroundThread("incumbent-probe", run)
    return answer
