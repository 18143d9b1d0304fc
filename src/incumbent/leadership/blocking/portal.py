"""Runs an event loop on a thread of its own, and carries calls, blocks and callbacks between it and blocking threads.

It knows nothing of elections. What was begun is always awaited: if a waiting thread is interrupted (Ctrl-C), its call is
cancelled and undone first.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import AsyncGenerator, Callable, Coroutine, Generator
from contextlib import AbstractAsyncContextManager, suppress
from types import TracebackType
from typing import Any, Final, Generic, TypeVar
from weakref import WeakSet

from incumbent.errors import EngineUnavailable, Unsupported
from incumbent.leadership.supervision.body import BodyDied
from incumbent.system.background import BackgroundLoop, BackgroundThread, Inbox, new_inbox
from incumbent.system.fork import call_in_child

T = TypeVar("T")
DEAD_LOOK_S: Final = 0.5
"""How often to check whether a block's thread still exists."""
STOP_S_MAX: Final = 5.0
"""How long closing waits for the event loop's thread. It is a daemon, so Python can end without it."""


class BlockFailed(Exception):
    """A block in a blocking thread raised an exception that must not reach the event loop: a KeyboardInterrupt would end it. The
    exception continues in its own thread."""


class Portal:
    """The event loop and its thread. Call `close` at the end."""

    def __init__(self) -> None:
        self._loop = BackgroundLoop()
        self._blocks = WeakSet[Block]()
        self._forked = False
        self._closed = False
        self._lock = threading.Lock()  # held while a call is begun, so that `close` comes after it
        try:
            self._thread = BackgroundThread("incumbent-loop", self._run)
        except RuntimeError as error:
            self._loop.close()
            raise Unsupported(
                f"no thread can be started ({error}); connect before the main thread ends"
            ) from error
        call_in_child(self)

    def on_forked(self) -> None:
        """In a forked child the thread does not exist, so a call here would wait for ever."""
        self._forked = True

    @property
    def forked(self) -> bool:
        return self._forked

    def call(self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine on the event loop, and return its result or raise its error. Raises EngineUnavailable if the portal is
        closed."""
        job = self.begin(work)
        job.wait()
        return job.result()

    def each(self, make: Callable[[], AsyncGenerator[T, None]]) -> Generator[T, None, None]:
        """Yield the items of an async generator, each awaited by this thread."""
        items = make()
        try:
            while (item := self.call(_next(items))) is not None:
                yield item[0]
        finally:
            with suppress(EngineUnavailable):  # the portal is closed, and has closed the generator
                self.call(items.aclose())

    def begin(self, work: Coroutine[Any, Any, T]) -> Job[T]:
        if self._thread.is_current:
            work.close()
            raise Unsupported("a blocking call from the event loop's own thread would wait for itself")
        if self._forked:  # before the lock, which another thread of the parent may have held at the fork
            work.close()
            raise Unsupported(
                "this cluster object belongs to the parent process; after a fork, call connect() again in the child process"
            )
        with self._lock:
            if not self._closed:
                return Job(self._loop, work)
        work.close()
        raise EngineUnavailable("this cluster object is closed")

    def block(self) -> Block:
        """Note that the caller's code begins now."""
        block = Block()
        self._blocks.add(block)
        return block

    def end_blocks_here(self) -> None:
        """The program ends in this thread: the blocks that it never left have ended."""
        for block in list(self._blocks):
            if block.thread is threading.current_thread():
                block.end(None)

    def close(self) -> None:
        """End the event loop and its thread. What still runs is cancelled. A block that does not end keeps the thread alive."""
        if self._forked:
            return
        with self._lock:
            if self._closed:
                return
            self._closed = True
            self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join(STOP_S_MAX)

    def _run(self) -> None:
        asyncio.set_event_loop(self._loop)
        try:
            self._loop.run_forever()
            tasks = asyncio.all_tasks(self._loop)
            for task in tasks:
                task.cancel()
            self._loop.run_until_complete(asyncio.gather(*tasks, return_exceptions=True))
            self._loop.run_until_complete(self._loop.shutdown_asyncgens())
        finally:
            self._loop.close()


async def _next(items: AsyncGenerator[T, None]) -> tuple[T] | None:
    try:
        return (await anext(items),)
    except StopAsyncIteration:
        return None


class Job(Generic[T]):
    """One coroutine on the event loop, awaited by one thread."""

    def __init__(self, loop: asyncio.AbstractEventLoop, work: Coroutine[Any, Any, T]) -> None:
        self._loop = loop
        self._work = work
        self._task: asyncio.Task[T] | None = None
        self._ended = threading.Event()
        loop.call_soon_threadsafe(self._begin)

    def wait(self, timeout_s: float | None = None) -> None:
        """Wait until it has ended, or for `timeout_s`. If this thread is interrupted, cancel the coroutine, wait for its end, and
        let the interruption continue."""
        try:
            self._ended.wait(timeout_s)
        except BaseException:
            self.cancel()
            self._ended.wait()
            raise

    @property
    def has_ended(self) -> bool:
        return self._ended.is_set()

    def cancel(self) -> None:
        with suppress(RuntimeError):  # the loop is closed, so the coroutine has ended
            self._loop.call_soon_threadsafe(self._cancel)

    def result(self) -> T:
        """Return the result. Raises EngineUnavailable if it was cancelled because the portal was closed."""
        assert self._task is not None
        try:
            return self._task.result()
        except asyncio.CancelledError as error:
            raise EngineUnavailable("this cluster object was closed") from error

    def when_ended(self, tell: Callable[[], object]) -> None:
        """Call `tell` once it has ended, on the event loop's thread."""
        try:
            self._loop.call_soon_threadsafe(self._when_ended, tell)
        except RuntimeError:  # the loop is closed, so the coroutine has ended
            tell()

    def _begin(self) -> None:
        self._task = self._loop.create_task(self._work)
        self._task.add_done_callback(self._on_done)

    def _on_done(self, task: asyncio.Task[T]) -> None:
        if not task.cancelled():
            task.exception()  # marks the error as retrieved, because an interrupted thread does not ask for it
        self._ended.set()

    def _cancel(self) -> None:
        assert self._task is not None
        self._task.cancel()

    def _when_ended(self, tell: Callable[[], object]) -> None:
        assert self._task is not None
        self._task.add_done_callback(lambda _: tell())


class BlockingContext(Generic[T]):
    """``with BlockingContext(portal, make) as value:`` enters an async context manager for a block in this thread. One task of
    the event loop enters and leaves it.

    If the manager cancels that task to end the block, the task waits until the block has ended: a thread cannot be cancelled, and
    the manager must not be left before.
    """

    def __init__(
        self,
        portal: Portal,
        make: Callable[[], AbstractAsyncContextManager[T]],
        *,
        of_one_thread: bool = True,
    ) -> None:
        """`make` is called on the event loop. With `of_one_thread` the block ends at the latest with the thread that entered it."""
        self._portal = portal
        self._of_one_thread = of_one_thread
        self._make = make
        self._entered: Inbox[tuple[T] | None] = new_inbox()
        self._job: Job[None] | None = None
        self._block = portal.block()

    def __enter__(self) -> T:
        self._block.thread = threading.current_thread() if self._of_one_thread else None
        self._job = job = self._portal.begin(self._hold())
        job.when_ended(lambda: self._entered.put(None))
        try:
            entered = self._entered.get()
        except BaseException:
            job.cancel()
            self._block.end(BlockFailed())
            job.wait()
            raise
        if entered is None:
            job.result()
            raise AssertionError("the block ended without being entered and without an error")
        return entered[0]

    def __exit__(
        self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.leave(exc, traceback)

    def leave(
        self,
        exc: BaseException | None = None,
        traceback: TracebackType | None = None,
        *,
        within_s: float | None = None,
    ) -> None:
        """The block has ended, with `exc`. Waits until the manager was left, or for `within_s`."""
        if self._portal.forked:
            return
        assert self._job is not None
        self._block.end(exc)
        self._job.wait(within_s)
        if not self._job.has_ended:
            return
        try:
            self._job.result()
        except BlockFailed:
            return  # the block's own exception continues
        except Exception as error:
            if error is not exc:
                raise
            error.__traceback__ = traceback  # without the frames of the event loop

    async def _hold(self) -> None:
        async with self._make() as value:
            self._entered.put((value,))
            await self._block.outlast()


class Block:
    """Code that runs in a thread, as the event loop sees it. It ends by itself or with its thread."""

    def __init__(self) -> None:
        self.thread: threading.Thread | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        self._ended = asyncio.Event()
        self._error: BaseException | None = None
        self._lock = threading.Lock()
        self._over = False

    def end(self, error: BaseException | None) -> None:
        """Called by its thread at its end, with the exception that it raised."""
        with self._lock:
            self._error = error
            self._over = True
            loop = self._loop
        if loop is not None:
            with suppress(RuntimeError):  # the loop is closed, so no caller waits
                loop.call_soon_threadsafe(self._ended.set)

    async def outlast(self, on_cancelled: Callable[[], object] = lambda: None) -> None:
        """Wait until the block has ended. A cancellation that comes meanwhile is raised after that; `on_cancelled` can tell the
        thread of it.

        Raises what the block raised, or BlockFailed.
        """
        with self._lock:
            self._loop = asyncio.get_running_loop()
            if self._over:
                self._ended.set()
        cancelled = False
        while not self._ended.is_set():
            try:
                async with asyncio.timeout(DEAD_LOOK_S):
                    await self._ended.wait()
            except TimeoutError:
                if self.thread is not None and not self.thread.is_alive() and not self._over:
                    raise BodyDied("the thread of a block ended without leaving it") from None
            except asyncio.CancelledError:
                cancelled = True
                on_cancelled()
        if isinstance(self._error, Exception) and not isinstance(self._error, StopIteration):
            raise self._error
        if self._error is not None:
            raise BlockFailed
        if cancelled:
            raise asyncio.CancelledError


class CallingThread:
    """A thread that waits for a job of the event loop, and meanwhile runs the functions that the job gives to `do`."""

    def __init__(self) -> None:
        self._orders: Inbox[Callable[[], None] | None] = new_inbox()
        self._error: BaseException | None = None
        self._thread = threading.current_thread()

    def until_ended(self, job: Job[T]) -> T:
        """In the waiting thread. Return the job's result. An exception that was raised in this thread continues here."""
        job.when_ended(lambda: self._orders.put(None))
        interrupted: BaseException | None = None
        while True:
            try:
                order = self._orders.get()
            except BaseException as error:  # Ctrl-C while this thread was only waiting
                interrupted = error
                job.cancel()
                continue
            if order is None:
                break
            order()
        if interrupted is not None:
            raise interrupted
        try:
            return job.result()
        except BlockFailed:
            assert self._error is not None
            raise self._error from None

    async def do(self, work: Callable[[], T]) -> T:
        """On the event loop. Run `work` in the waiting thread. Returns when it has ended, also if cancelled meanwhile."""
        block = Block()
        block.thread = self._thread
        results: list[T] = []

        def order() -> None:
            try:
                results.append(work())
            except BaseException as error:
                self._error = error
                block.end(error)
            else:
                block.end(None)

        self._orders.put(order)
        await block.outlast()
        return results[0]
