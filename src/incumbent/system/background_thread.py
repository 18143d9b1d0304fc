"""A thread that works in the background of an application, and the queue by which it wakes the application."""

import os
import queue
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, Protocol

from incumbent.system import native
from incumbent.system.unmocked import Thread, daemon_thread


class Inbox[T](Protocol):
    """A queue that any thread can fill, and that one thread or greenlet of the application reads at a time.

    It remains usable if a signal handler raises during a call, although the item of an interrupted `get` may be lost.
    """

    def put(self, item: T, /) -> None: ...

    def get(self, *, timeout: float | None = None) -> T:
        """Wait for an item. Raises `queue.Empty`."""
        ...


def new_inbox() -> Inbox[Any]:
    return native.GreenletInbox() if native.is_patched() else native.new_queue()


class BackgroundThread:
    """A real daemon thread, which starts immediately. Raises RuntimeError if the interpreter can't start one.

    If it `keeps_leases`, debugpy doesn't suspend it at the application's breakpoints.
    """

    def __init__(self, name: str, target: Callable[[], object], *, keeps_leases: bool = False) -> None:
        self._pid = os.getpid()
        self._id: int | None = None  # while it runs
        self._has_ended = False
        self._joiners: list[Inbox[None]] = []
        self._thread: Thread | None = None
        run = partial(self._run, target)
        if native.is_patched():
            native.start_thread(name, run)
        else:
            self._thread = daemon_thread(name, partial(native.survive_patch, run))
            vars(self._thread).update(pydev_do_not_trace=keeps_leases, is_pydev_daemon_thread=keeps_leases)
            self._thread.start()

    @property
    def is_current(self) -> bool:
        # A forked child reuses the ids of its parent's threads.
        return native.thread_id() == self._id and os.getpid() == self._pid

    def join(self, timeout_s: float | None = None) -> None:
        if self._thread is not None:
            self._thread.join(timeout_s)
            return
        ended = new_inbox()
        self._joiners.append(ended)
        if not self._has_ended and os.getpid() == self._pid:
            with suppress(queue.Empty):
                ended.get(timeout=timeout_s)

    def _run(self, target: Callable[[], object]) -> None:
        self._id = native.thread_id()
        try:
            target()
        finally:
            self._id, self._has_ended = None, True
            for joiner in self._joiners:
                joiner.put(None)
