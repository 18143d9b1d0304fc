"""Keeps a forked child from using its parent's threads and connections.

An engine checks its `OwningProcess` before each use. Objects that cannot afford that register with `call_in_child`.
"""

import os
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final, Protocol
from weakref import WeakSet

from incumbent.errors import Unsupported
from incumbent.system import native

FORK_WAIT_S_MAX: Final = 2.0
"""How long a fork waits for another thread to reach a safe point."""


class OwningProcess:
    """The process that created an engine, and owns its connections."""

    def __init__(self) -> None:
        self._pid = os.getpid()

    @property
    def is_current(self) -> bool:
        return os.getpid() == self._pid

    def check(self) -> None:
        """Raise Unsupported in a forked child."""
        if os.getpid() != self._pid:
            raise Unsupported(
                f"this engine belongs to process {self._pid}; after a fork, call connect() again in the child process"
            )


class ForkAware(Protocol):
    """An object that a forked child must not use as it is."""

    def on_forked(self) -> None:
        """Runs in the child, before any other Python code. It must not take a lock: another thread may have held it at the fork, and that
        thread does not exist in the child."""
        ...


# os.register_at_fork cannot remove a function again. So there is one function for the whole process, and a set that does not keep the
# objects alive.
_told: Final[WeakSet[ForkAware]] = WeakSet()


def call_in_child(one: ForkAware) -> None:
    """Call `one.on_forked()` in every child that this process forks while `one` exists."""
    _told.add(one)


def _tell() -> None:
    for one in list(_told):
        one.on_forked()


before_fork: Final[list[Callable[[], Callable[[], None] | None]]] = []
"""Functions to call before each fork, in order. Each can return a function to call afterwards, in both processes.

Unlike with `os.register_at_fork`, a function that is added while an earlier one waits is still called.
"""
_after_fork: Final[dict[object, list[Callable[[], None]]]] = {}  # by the thread that forks
_no_forks: Final = native.new_rlock()


@contextmanager
def delaying_forks() -> Iterator[None]:
    """Make other threads wait before they fork. The block must not await.

    A child would inherit the lock of a running import, or the pipe whose end `subprocess.Popen` waits for.
    """
    release = _lock_forks()
    try:
        yield
    finally:
        if release is not None:
            release()


def _lock_forks() -> Callable[[], None] | None:
    return _no_forks.release if _no_forks.acquire(timeout=FORK_WAIT_S_MAX) else None


before_fork.append(_lock_forks)


def _before() -> None:
    after = _after_fork[threading.get_ident()] = []
    after.extend(filter(None, (before() for before in before_fork)))


def _after() -> None:
    for after in reversed(_after_fork.pop(threading.get_ident(), ())):
        after()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_before, after_in_parent=_after, after_in_child=_after)
    os.register_at_fork(after_in_child=_tell)
