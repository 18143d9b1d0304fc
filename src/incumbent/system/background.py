"""Threads and event loops that work in the background of an application, and the queue by which they wake it."""

from __future__ import annotations

import asyncio
import queue
import threading
from collections.abc import Callable
from concurrent.futures import Executor
from typing import Any, Final, Protocol, TypeVar, TypeVarTuple

from incumbent.system.threads import DaemonExecutor

T = TypeVar("T")
Ts = TypeVarTuple("Ts")
HELPERS_MAX: Final = 8
"""Threads for calls that block, such as looking up host names."""


class Inbox(Protocol[T]):
    """A queue that any thread can fill, and that one thread or greenlet of the application reads at a time.

    It remains usable if a signal handler raises during a call, although the item of an interrupted `get` may be lost.
    """

    def put(self, item: T, /) -> None: ...

    def get(self, *, timeout: float | None = None) -> T:
        """Wait for an item. Raises `queue.Empty`."""
        ...


def new_inbox() -> Inbox[Any]:
    return queue.SimpleQueue()


class BackgroundThread:
    """A daemon thread, which starts immediately. Raises RuntimeError if the interpreter can't start one."""

    def __init__(self, name: str, target: Callable[[], object]) -> None:
        self._thread = threading.Thread(target=target, name=name, daemon=True)
        self._thread.start()

    @property
    def is_current(self) -> bool:
        return threading.current_thread() is self._thread

    def join(self, timeout_s: float | None = None) -> None:
        self._thread.join(timeout_s)


class BackgroundLoop(asyncio.SelectorEventLoop):
    """An event loop with its own threads for blocking calls.

    asyncio's pool ends with the main thread, but another thread of the program may still lead.
    """

    def __init__(self) -> None:
        super().__init__()
        self._helpers = DaemonExecutor(HELPERS_MAX, "incumbent-helper")
        # Starts one thread now: Python 3.12 starts none after the main thread has ended.
        self._helpers.submit(int)

    def run_in_executor(
        self, executor: Executor | None, func: Callable[[*Ts], T], *args: *Ts
    ) -> asyncio.Future[T]:
        return super().run_in_executor(executor or self._helpers, func, *args)

    def close(self) -> None:
        self._helpers.shutdown(wait=False)
        super().close()
