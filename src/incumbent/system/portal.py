"""Runs an event loop on a background thread, and carries calls and callbacks between it and the application.

A signal handler can raise at any line of the application's thread. So that thread takes no locks here, records
each change with one assignment, and waits only on an `Inbox`. If it is interrupted, its call is cancelled first.
"""

import asyncio
import math
import os
import queue
from collections.abc import AsyncGenerator, Callable, Coroutine, Generator
from contextlib import suppress
from contextvars import Context
from functools import partial
from typing import Any, Final

from incumbent.errors import EngineUnavailable, Unsupported
from incumbent.system import native
from incumbent.system.background import BackgroundLoop, BackgroundThread, Inbox, new_inbox
from incumbent.system.fork import call_in_child
from incumbent.system.tasks import require_asyncio
from incumbent.system.timers import Timers

type Work[T] = Coroutine[Any, Any, T] | Callable[[], Coroutine[Any, Any, T]]
"""A function is better where a signal may interrupt the caller, because a coroutine warns if it never runs."""
LOOK_S: Final = 0.5
"""How often to check whether a block can still be left, and how often a waiting thread runs Python code."""
STOP_S_MAX: Final = 5.0
"""How long closing waits for the event loop's thread. It is a daemon, so Python can exit without it."""
_running: Final[dict[asyncio.AbstractEventLoop, Portal]] = {}


class Portal:
    """The event loop and its thread. Call `close` at the end."""

    def __init__(self) -> None:
        self.loop = Context().run(BackgroundLoop)  # or it would keep its first caller's context variables
        self.jobs = set[Job[Any]]()
        self.looks = Timers(LOOK_S)
        self.closed = False
        self._pid = os.getpid()
        try:
            self.thread = Context().run(BackgroundThread, "incumbent-loop", self._run, keeps_leases=True)
        except RuntimeError as error:
            self.loop.close()
            raise Unsupported(
                f"no thread can be started ({error}); connect before the main thread ends"
            ) from error
        call_in_child(self)

    @staticmethod
    def current() -> Portal | None:
        """Return the portal on whose event loop the caller runs."""
        return _running.get(asyncio.get_running_loop())

    def on_forked(self) -> None:
        self._pid = 0

    @property
    def forked(self) -> bool:
        """Whether this is a forked child, in which the thread doesn't exist. A fork from C runs no hooks."""
        return self._pid != os.getpid()

    def call[T](self, work: Work[T]) -> T:
        """Run a coroutine on the event loop, and return its result. Raises EngineUnavailable if the portal is closed."""
        job = Job(self, work)
        try:
            job.start()
            job.wait()
        except BaseException:
            job.cancel_and_wait()
            raise
        return job.result()

    async def call_async[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Like `call`, from any asyncio event loop."""
        if self.thread.is_current:
            return await work
        job = Job(self, work)
        try:
            require_asyncio()
            job.start()
            await job.wait_async()
        except BaseException:
            job.cancel()
            raise
        return job.result()

    def each[T](self, items: AsyncGenerator[T]) -> Generator[T]:
        """Yield the items of an async generator, each awaited by this thread."""
        try:
            while (item := self.call(_next(items))) is not None:
                yield item[0]
        finally:
            # A closed portal has closed the generator. On its own thread, where the garbage collector may run this, asyncio does.
            with suppress(EngineUnavailable, Unsupported):
                self.call(_close(items))

    async def each_async[T](self, items: AsyncGenerator[T]) -> AsyncGenerator[T]:
        """Like `each`, from any asyncio event loop."""
        try:
            while (item := await self.call_async(_next(items))) is not None:
                yield item[0]
        finally:
            with suppress(Unsupported):
                self.begin(_close(items))

    def begin[T](self, work: Coroutine[Any, Any, T]) -> Job[T]:
        job = Job(self, work)
        job.start()
        return job

    def soon(self, callback: Callable[[], object], context: Context | None = None) -> None:
        """Call it on the event loop, unless that has ended."""
        if not self.forked:
            with suppress(RuntimeError):
                self.loop.call_soon_threadsafe(callback, context=context)

    def stop(self) -> None:
        """Begin to end the event loop. What still runs is cancelled, but a block that doesn't end keeps the thread alive."""
        if not self.closed:
            self.closed = True
            self.soon(self.loop.stop)

    def close(self) -> None:
        """Call `stop`, and wait for the thread."""
        if not self.closed and not self.forked:
            self.stop()
            self.thread.join(STOP_S_MAX)

    def _run(self) -> None:
        asyncio.set_event_loop(self.loop)
        _running[self.loop] = self
        try:
            self.loop.run_forever()
            tasks = asyncio.all_tasks(self.loop)
            for task in tasks:
                task.cancel()
            self.loop.run_until_complete(asyncio.gather(*tasks, return_exceptions=True))
            self.loop.run_until_complete(self.loop.shutdown_asyncgens())
        finally:
            self.closed = True
            del _running[self.loop]
            self.loop.close()
            for job in tuple(self.jobs):
                job.finish()


async def _next[T](items: AsyncGenerator[T]) -> tuple[T] | None:
    try:
        return (await anext(items),)
    except StopAsyncIteration:
        return None


async def _close(items: AsyncGenerator[Any]) -> None:
    if not items.ag_running:  # type: ignore[attr-defined]  # otherwise a cancellation is ending it
        await items.aclose()


class Job[T]:
    """One coroutine on a portal's event loop, for which the application's threads and tasks can wait."""

    def __init__(self, portal: Portal, work: Work[T]) -> None:
        self.portal = portal
        self.has_ended = False
        self._work: Work[T] | None = work
        self._task: asyncio.Task[T] | None = None
        self._waiters: list[Callable[[], object]] = []

    def start(self, context: Context | None = None) -> None:
        """The default context is the caller's. Raises Unsupported if the caller could never get the result."""
        portal = self.portal
        if portal.forked or portal.thread.is_current:
            self.finish()
            raise Unsupported(
                "this object belongs to the parent process; after a fork, create it again in the child process"
                if portal.forked
                else "a blocking call from the event loop's own thread would wait for itself"
            )
        portal.jobs.add(self)  # before the check, so that a portal that closes now finishes this job
        if portal.closed:
            self.finish()
        else:
            portal.soon(self._begin, context)

    def wait(self, until: Callable[[], object] = bool, timeout_s: float | None = None) -> None:
        """Wait until the job has ended or `until` returns true. `notify` makes it check again."""
        inbox: Inbox[None] = new_inbox()
        self._waiters.append(wake := partial(inbox.put, None))
        end_s = math.inf if timeout_s is None else native.time.monotonic() + timeout_s
        while not (self.has_ended or until()) and (left_s := end_s - native.time.monotonic()) > 0:
            # An exception from another thread, such as a worker's time limit, only arrives between two waits.
            with suppress(queue.Empty):
                inbox.get(timeout=min(left_s, LOOK_S))
        self._waiters.remove(wake)

    async def wait_async(self, until: Callable[[], object] = bool) -> None:
        """Like `wait`, on the application's event loop."""
        loop, changed = asyncio.get_running_loop(), asyncio.Event()

        def wake() -> None:
            with suppress(RuntimeError):  # that loop is closed
                loop.call_soon_threadsafe(changed.set)

        self._waiters.append(wake)
        try:
            while not (self.has_ended or until()):
                await changed.wait()
                changed.clear()
        finally:
            self._waiters.remove(wake)

    def notify(self) -> None:
        for wake in tuple(self._waiters):
            wake()

    def cancel(self) -> None:
        self.portal.soon(self._cancel)

    def cancel_and_wait(self) -> None:
        self.cancel()
        if not self.portal.forked and self in self.portal.jobs:
            self.wait(lambda: self.portal.closed)

    def result(self, *, keep: bool = False) -> T:
        """Return the result, which is then forgotten unless `keep`. Raises EngineUnavailable if the portal was closed first."""
        if self._task is None or not self._task.done():
            raise EngineUnavailable("this cluster object is closed")
        try:
            return self._task.result()
        except asyncio.CancelledError as error:
            raise EngineUnavailable("this cluster object was closed") from error
        finally:
            if not keep:  # an error refers back to this job, and that cycle would keep a dropped cluster open
                self._task = None

    def finish(self, task: asyncio.Task[T] | None = None) -> None:
        if task is not None and not task.cancelled():
            task.exception()  # marks the error as retrieved, because an interrupted thread doesn't fetch it
        work, self._work = self._work, None
        if isinstance(work, Coroutine):
            work.close()
        self.has_ended = True
        self.portal.jobs.discard(self)
        self.notify()

    def _begin(self) -> None:
        if self.portal.closed or self._work is None:
            self.finish()
        else:
            work, self._work = self._work, None
            self._task = self.portal.loop.create_task(work() if callable(work) else work)
            self._task.add_done_callback(self.finish)

    def _cancel(self) -> None:
        if self._task is None:
            self.finish()
        else:
            self._task.cancel()


class Outlasted:
    """Lets the event loop wait for code that it can't cancel, because that runs on another thread."""

    def __init__(self, portal: Portal, is_running: Callable[[], bool]) -> None:
        self.cancelled = False
        self.on_cancelled: Callable[[], object] = bool
        self._portal, self._is_running = portal, is_running
        self._changed: asyncio.Future[None] | None = None

    def changed(self) -> None:
        """Call this from any thread when the code has ended. If the call is skipped, the end is noticed within LOOK_S."""
        self._portal.soon(self._look)

    async def wait(self) -> None:
        """Wait until the code has ended. A cancellation doesn't end the wait, but sets `cancelled`."""
        portal = self._portal
        while self._is_running():
            self._changed = portal.loop.create_future()
            portal.looks.set(self._look)
            try:
                await self._changed
            except asyncio.CancelledError:
                self.cancelled = True
                self.on_cancelled()
            finally:
                portal.looks.cancel(self._look)

    def _look(self) -> None:
        if self._changed is not None and not self._changed.done():
            self._changed.set_result(None)
