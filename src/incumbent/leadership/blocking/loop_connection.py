"""A client's second connection, on an event loop of the application.

A data system calls the application's code and reads its lease on that loop, so it can't use the client's own. All data
systems of one client and loop share this connection, which closes after the last of them.
"""

import asyncio
from asyncio import events
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, AsyncExitStack, suppress
from random import Random
from typing import Any, Final

from incumbent.errors import EngineUnavailable
from incumbent.leadership.connect import Cluster
from incumbent.leadership.support.engine_status import EngineStatus
from incumbent.leadership.support.environment import until_answered
from incumbent.system import native
from incumbent.system.clock import BoottimeClock
from incumbent.system.tasks import background_context, start_task

CLOSE_POLL_S: Final = 0.01

type Connect = Callable[[], AbstractAsyncContextManager[Cluster]]


class LoopConnection:
    """It connects once `former` has closed, because both would use one resume file. Only `close` is thread-safe."""

    def __init__(self, connect: Connect, former: LoopConnection | None) -> None:
        self.closing = asyncio.Event()
        self._loop = asyncio.get_running_loop()
        self._users = 0
        self._status = EngineStatus(BoottimeClock())
        self._cluster: asyncio.Future[Cluster] = self._loop.create_future()
        self.task = start_task(self._serve(connect, former), context=background_context())

    async def acquire(self) -> Cluster:
        """Wait however long an outage lasts, and raise the errors that are permanent. Call `release` in either case."""
        self._users += 1
        ends: list[asyncio.Future[Any]] = [self._cluster, self.task]
        await asyncio.wait(ends, return_when=asyncio.FIRST_COMPLETED)
        if not self._cluster.done():
            if self.task.cancelled():
                raise EngineUnavailable("this cluster object is closed")
            self.task.result()
        return self._cluster.result()

    async def release(self) -> None:
        self._users -= 1
        if not self._users:
            self._begin_closing()
            await asyncio.wait([self.task])

    def close(self, within_s: float) -> None:
        """End the terms and disconnect. This only waits if the event loop can run meanwhile."""
        with suppress(RuntimeError):  # the event loop is closed
            self._loop.call_soon_threadsafe(self._begin_closing)
        if events._get_running_loop() is self._loop:  # noqa: SLF001
            return
        deadline_s = self._status.now_s() + within_s
        while self._loop.is_running() and not self.task.done() and self._status.now_s() < deadline_s:
            native.sleep(CLOSE_POLL_S)

    def _begin_closing(self) -> None:
        # Once it is connected, a cancellation could interrupt the closing that the end of `asyncio.run` has begun.
        if not self._cluster.done() and not self.closing.is_set():
            self.task.cancel()
        self.closing.set()

    async def _serve(self, connect: Connect, former: LoopConnection | None) -> None:
        if former is not None:
            await asyncio.wait([former.task])
        async with AsyncExitStack() as stack:
            cluster = await until_answered(
                lambda: stack.enter_async_context(connect()), Random(), self._status
            )
            self._cluster.set_result(cluster)
            await self.closing.wait()
