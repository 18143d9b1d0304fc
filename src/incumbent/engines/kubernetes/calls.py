"""Run the engine's calls: repeat after a conflict, finish when the caller is cancelled, refuse after `close`."""

import asyncio
import random
from collections.abc import Awaitable, Callable
from typing import Final
from weakref import WeakValueDictionary

from incumbent.engines.call_queue import CallQueue
from incumbent.engines.kubernetes.cell_store import Undecidable
from incumbent.engines.kubernetes.client import ApiServer, Conflict, Exists, Leases, NotThere
from incumbent.errors import EngineUnavailable, OutcomeUnknown, Overloaded
from incumbent.ports import report_retry
from incumbent.system.backoff import Backoff
from incumbent.system.fork import OwningProcess
from incumbent.system.tasks import start_task
from incumbent.system.unmocked import sleep

CONFLICT_PAUSE_S_MIN: Final = 0.002
CONFLICT_PAUSE_S_MAX: Final = 0.25
UNKNOWN_PAUSE_S: Final = 0.05
RUNNING_MAX: Final = 16
"""Calls that run at the same time, each on its own connection. Calls for sessions don't count, and never wait."""


class Calls:
    """Belongs to one engine. Usable in the process and the event loop that created it."""

    def __init__(self, server: ApiServer, timeout_s: float) -> None:
        self._server = server
        self._timeout_s = timeout_s
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._tasks: set[asyncio.Task[object]] = set()
        self._rng = random.Random()
        self._owner = OwningProcess()
        self._closed = False
        self._queue = CallQueue(RUNNING_MAX)

    async def close(self) -> bool:
        """Cancel running calls. Returns False when it was closed already, or in a forked child."""
        if self._closed or not self._owner.is_current:
            return False  # in a forked child the connections belong to the parent
        self._closed = True
        for task in tuple(self._tasks):
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        return True

    def check(self) -> None:
        """Raises Unsupported in a forked child, EngineUnavailable when closed."""
        self._owner.check()
        if self._closed:
            raise EngineUnavailable("this client is closed")

    def leases(self) -> Leases:
        """The Lease API for one call, with a deadline."""
        return self._server.until(asyncio.get_running_loop().time() + self._timeout_s)

    async def settle(self) -> None:
        """Wait until nothing runs in the background."""
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def finish[T](
        self, act: Callable[[Leases], Awaitable[T]], *, one_at_a_time: str = "", urgent: bool = False
    ) -> T:
        """Run `act` to its end, also when the caller is cancelled, so that the answer to a request that was sent is still read."""
        self.check()

        async def run() -> T:
            if not one_at_a_time:
                return await self.ask(act, urgent=urgent)
            lock = self._locks.setdefault(one_at_a_time, asyncio.Lock())
            async with lock:
                return await self.ask(act)

        task = self.spawn(run)
        try:
            return await asyncio.shield(task)
        except asyncio.CancelledError:
            caller = asyncio.current_task()
            if task.cancelled() and not (caller is not None and caller.cancelling()):
                raise OutcomeUnknown("this client was closed while it was waiting for a response") from None
            raise

    async def ask[T](self, act: Callable[[Leases], Awaitable[T]], *, urgent: bool = False) -> T:
        """Repeat `act` after a conflict and after a lost answer. It must be harmless when done twice."""
        self.check()
        if urgent:
            return await self._repeat(act)
        async with self._queue.turn():
            self.check()
            return await self._repeat(act)

    async def _repeat[T](self, act: Callable[[Leases], Awaitable[T]]) -> T:
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + self._timeout_s
        leases = self._server.until(deadline_s)
        unknown: OutcomeUnknown | None = None
        backoff = Backoff(min_s=CONFLICT_PAUSE_S_MIN, max_s=CONFLICT_PAUSE_S_MAX)
        while True:
            try:
                return await act(leases)
            except Undecidable:
                raise
            except OutcomeUnknown as error:
                unknown = error
                report_retry(error)
                wait_s = UNKNOWN_PAUSE_S
            except Conflict, Exists, NotThere:
                wait_s = backoff.next_s() * self._rng.uniform(0.5, 1.5)
            except (EngineUnavailable, Overloaded) as error:
                if unknown is not None or leases.wrote:
                    raise unknown or OutcomeUnknown(
                        f"the operation was partly applied before this error: {error}"
                    ) from error
                raise
            if loop.time() + wait_s >= deadline_s:
                if leases.wrote:
                    raise unknown or OutcomeUnknown(
                        "the operation was partly applied, but other clients changed the same Lease during "
                        "each attempt to finish it"
                    )
                raise unknown or EngineUnavailable("other clients changed the same Lease during each attempt")
            await sleep(wait_s)

    def spawn[T](self, act: Callable[[], Awaitable[T]]) -> asyncio.Task[T]:
        """Run `act` in the background, until it is done or this is closed."""

        async def run() -> T:
            return await act()

        task = start_task(run())
        self._tasks.add(task)
        task.add_done_callback(self._on_done)
        return task

    def _on_done(self, task: asyncio.Task[object]) -> None:
        self._tasks.discard(task)
        if not task.cancelled():
            task.exception()  # retrieved here too, because a cancelled caller does not ask for it
