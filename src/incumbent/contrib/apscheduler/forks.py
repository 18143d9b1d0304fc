"""Gives a process that is forked from a running scheduler its own locks, connections and thread pools."""

# ruff: noqa: SLF001  - neither APScheduler nor Python's pools have a public way to do this

import concurrent.futures
import os
import queue
import sys
import threading
import traceback
from typing import Any, Final
from weakref import WeakSet

WAIT_S_MAX: Final = 5.0
"""How long a fork waits for a call to a job store to finish."""
SETTLE_S: Final = 1.0
"""How long a child waits before it campaigns. Until then it may still close its files, or call `exec`."""
HELPER_MAKERS: Final = frozenset({"apscheduler", "billiard", "multiprocessing", "subprocess"})
"""A child that is forked inside these packages, or by a job, has a task of its own and never campaigns."""

_schedulers: Final = WeakSet[Any]()
_forking: Final = threading.local()


def watch(scheduler: Any) -> None:
    """Call `scheduler._on_forked` in each child that is forked while it runs."""
    _schedulers.add(scheduler)


def renew_pools(scheduler: Any) -> None:
    """Make the executors forget the parent's workers, which would never take a job."""
    for executor in scheduler._executors.copy().values():
        pool: Any = getattr(executor, "_pool", None)
        if isinstance(pool, concurrent.futures.ThreadPoolExecutor):
            pool._work_queue, pool._threads = queue.SimpleQueue(), set()
            pool._idle_semaphore, pool._shutdown_lock = threading.Semaphore(0), threading.Lock()
        elif isinstance(pool, concurrent.futures.ProcessPoolExecutor):
            executor._pool = type(pool)(vars(pool)["_max_workers"], **getattr(executor, "pool_kwargs", {}))


def _before() -> None:
    # A child can't finish its parent's call, and SQLite would stay locked in it.
    locks = (scheduler._jobstores_lock for scheduler in list(_schedulers) if scheduler.running)
    _forking.held = [lock for lock in locks if lock.acquire(timeout=WAIT_S_MAX)]


def _in_parent() -> None:
    for lock in vars(_forking).pop("held", ()):
        lock.release()


def _in_child() -> None:
    modules = (str(frame.f_globals.get("__name__")) for frame, _ in traceback.walk_stack(sys._getframe()))
    is_helper = any(name.partition(".")[0] in HELPER_MAKERS for name in modules)
    for scheduler in list(_schedulers):
        for name in ("_executors_lock", "_jobstores_lock", "_listeners_lock"):
            setattr(scheduler, name, scheduler._create_lock())
        if not scheduler.running:
            continue
        for executor in scheduler._executors.values():
            executor._lock = scheduler._create_lock()
            executor._instances.clear()
        for store in scheduler._jobstores.values():
            # The clients of Redis and MongoDB notice a fork by themselves, but SQLAlchemy doesn't.
            if dispose := getattr(getattr(store, "engine", None), "dispose", None):
                dispose(close=False)
        scheduler._on_forked(campaign=not is_helper)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_before, after_in_parent=_in_parent, after_in_child=_in_child)
