"""Runs blocking calls on real threads, also under gevent and after the program's main thread has ended.

Python stops every `ThreadPoolExecutor` when the *main* thread ends, and waits for the other threads after that. A leader in such a thread
would lose its lease, because its renewals need the disk.
"""

import asyncio
import os
import queue
import threading
from collections.abc import Callable
from concurrent.futures import Executor, Future
from functools import partial
from typing import Any, Final

from incumbent.system import native
from incumbent.system.background_thread import BackgroundThread

Call = tuple[Future[Any], Callable[[], Any]]
END: Final = None


class DaemonExecutor(Executor):
    """Runs calls on up to `threads` daemon threads. One thread runs them in order. The owner must call `shutdown`."""

    def __init__(self, threads: int, name: str) -> None:
        self._threads_max = threads
        self._name = name
        self._begin()

    def _begin(self) -> None:
        self._pid = os.getpid()
        self._lock = native.new_lock()
        self._calls: queue.SimpleQueue[Call | None] = native.new_queue()
        self._threads: list[BackgroundThread] = []
        self._busy = 0  # calls that were submitted and have not ended
        self._closed = False

    def submit[**P, T](self, fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        """Raises RuntimeError after `shutdown`."""
        if os.getpid() != self._pid:
            self._begin()  # a forked child: the threads, and the one that held the lock, stayed in the parent
        future: Future[T] = Future()
        if native.is_patched():
            future._condition = threading.Condition(native.new_rlock())  # noqa: SLF001  - two threads share it
        with self._lock:
            if self._closed:
                raise RuntimeError(f"{self._name} was shut down")
            self._busy += 1
            self._calls.put((future, partial(fn, *args, **kwargs)))
            if len(self._threads) < min(self._busy, self._threads_max):
                self._start_thread()
        return future

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:  # noqa: FBT001, FBT002  - Executor's
        """Calls that were submitted before are still run, unless `cancel_futures` is true."""
        with self._lock:
            self._closed = True
            threads = tuple(self._threads)
        while cancel_futures and not self._calls.empty():
            call = self._calls.get()
            if call is not END:
                call[0].cancel()
        for _ in threads:
            self._calls.put(END)
        for thread in threads if wait else ():
            thread.join()

    def _start_thread(self) -> None:
        try:
            thread = BackgroundThread(self._name, self._serve, keeps_leases=True)
        except RuntimeError:  # the process has reached its limit of threads, or is exiting
            if not self._threads:
                raise
        else:
            self._threads.append(thread)

    def _serve(self) -> None:
        while (call := self._calls.get()) is not END:
            future, work = call
            if future.set_running_or_notify_cancel():
                try:
                    result = work()
                except BaseException as error:
                    future.set_exception(error)
                else:
                    future.set_result(result)
            # else the objects of the last call would stay in memory until the next call
            del call, future, work
            with self._lock:
                self._busy -= 1


async def in_thread[**P, T](fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
    """Like `asyncio.to_thread`, but works after the main thread has ended too."""
    executor = DaemonExecutor(1, f"incumbent-{fn.__name__}")
    try:
        return await asyncio.wrap_future(executor.submit(fn, *args, **kwargs))
    finally:
        executor.shutdown(wait=False)


def on_loop[T](loop: asyncio.AbstractEventLoop, fn: Callable[[], T], timeout_s: float) -> T:
    """Call `fn` on an event loop from another thread. Raises TimeoutError.

    This waits for one turn of the loop. `run_coroutine_threadsafe` waits for three, which adds up on a busy loop.
    """
    future = Future[T]()

    def call() -> None:
        if future.set_running_or_notify_cancel():
            try:
                future.set_result(fn())
            except Exception as error:
                future.set_exception(error)

    loop.call_soon_threadsafe(call)
    try:
        return future.result(timeout_s)
    finally:
        future.cancel()


def yield_to_other_threads() -> None:
    """For a short wait in which no lock may be taken."""
    native.sleep(0)
