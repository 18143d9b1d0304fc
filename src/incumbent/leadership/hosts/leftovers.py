"""Finds the tasks and threads that a leader's work has started and that are still running.

A context variable marks the work's code. Tasks inherit it, which tells them from those of request handlers.
Python doesn't record who started a thread, so every thread that is newer than the work counts.
"""

import asyncio
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any, Final
from weakref import WeakSet

from incumbent.leadership.hosts.frames import module_of_task
from incumbent.system.unmocked import Thread

POOL_MODULES: Final = ("concurrent.futures.", "anyio.")
"""Their threads are shared by the whole program, and stay when they are idle."""

_marked: Final = ContextVar["Leftovers | None"]("incumbent_work", default=None)


class Leftovers:
    """What the work of one term has started."""

    def __init__(self) -> None:
        self._earlier_threads = WeakSet(threading.enumerate())

    @contextmanager
    def tracking(self) -> Iterator[None]:
        """Attribute what this block starts to the work."""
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
            if task.get_context().get(_marked) is self and not task.cancelling() and not _is_our_task(task)
        ]
        threads = [
            f"thread {thread.name!r}"
            for thread in threading.enumerate()
            if thread not in self._earlier_threads and not _is_shared(thread)
        ]
        return sorted(tasks) + sorted(threads)


def is_our_module(name: object) -> bool:
    return str(name).startswith("incumbent.")


def _is_our_task(task: asyncio.Task[Any]) -> bool:
    module = module_of_task(task)
    # Our recipes also have tasks that only wait for an `asyncio.Event`.
    return task.get_name().startswith("incumbent") or is_our_module(module) or module == "asyncio.locks"


def _is_shared(thread: Thread) -> bool:
    module = str(getattr(getattr(thread, "_target", None) or thread, "__module__", ""))
    return thread.name.startswith("incumbent") or is_our_module(module) or module.startswith(POOL_MODULES)
