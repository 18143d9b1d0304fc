"""Finds the tasks and threads that a leader's work has started and that are still running.

A context variable marks the work's code. Tasks inherit it, which tells them from those of request handlers.
Python doesn't record who started a thread, so `Thread.start` is wrapped to read the variable.
"""

from __future__ import annotations

import asyncio
import functools
import gc
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import Context, ContextVar
from typing import Any, Final
from weakref import WeakKeyDictionary

POOL_MODULES: Final = ("concurrent.futures.", "anyio.")
"""Their threads are shared by the whole program, and stay when they are idle."""

_marked: Final = ContextVar["Leftovers | None"]("incumbent_work", default=None)
_starters: Final = WeakKeyDictionary[threading.Thread, "Leftovers"]()


class Leftovers:
    """What the work of one term has started."""

    @contextmanager
    def tracking(self) -> Iterator[None]:
        """Attribute what this block starts to the work."""
        _wrap_thread_start()
        before = _marked.get()
        _marked.set(self)
        try:
            yield
        finally:
            _marked.set(before)  # `reset` would fail if the garbage collector closes the coroutine

    def running(self) -> list[str]:
        """Describe each task and thread, except incumbent's own. Call this on the event loop."""
        tasks = [
            f"task {task.get_name()!r} ({getattr(task.get_coro(), '__qualname__', 'unknown')})"
            for task in asyncio.all_tasks() - {asyncio.current_task()}
            if _context_of(task).get(_marked) is self and not task.cancelling() and not _is_our_task(task)
        ]
        threads = [
            f"thread {thread.name!r}"
            for thread in threading.enumerate()
            if _starters.get(thread) is self and not _is_shared(thread)
        ]
        return sorted(tasks) + sorted(threads)


def is_our_module(name: object) -> bool:
    return str(name).startswith("incumbent.")


@functools.cache
def _wrap_thread_start() -> None:
    start = threading.Thread.start

    @functools.wraps(start)
    def tracked_start(self: threading.Thread) -> None:
        if (leftovers := _marked.get()) is not None:
            _starters[self] = leftovers
        start(self)

    threading.Thread.start = tracked_start  # type: ignore[method-assign]


def _context_of(task: asyncio.Task[Any]) -> Context:
    if sys.version_info >= (3, 12):
        return task.get_context()
    # Python 3.11 has no accessor, but the context is the first one that the task refers to.
    return next((each for each in gc.get_referents(task) if isinstance(each, Context)), Context())


def _is_our_task(task: asyncio.Task[Any]) -> bool:
    frame = getattr(task.get_coro(), "cr_frame", None)
    module = None if frame is None else frame.f_globals.get("__name__")
    # Our recipes also have tasks that only wait for an `asyncio.Event`.
    return task.get_name().startswith("incumbent") or is_our_module(module) or module == "asyncio.locks"


def _is_shared(thread: threading.Thread) -> bool:
    module = str(getattr(getattr(thread, "_target", None) or thread, "__module__", ""))
    return thread.name.startswith("incumbent") or is_our_module(module) or module.startswith(POOL_MODULES)
