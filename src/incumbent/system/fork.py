"""Calls methods of objects in a forked child, before any other Python code runs there.

So an object learns that its threads and connections are gone, and need not ask for its process id before every use.
"""

from __future__ import annotations

import os
from typing import Final, Protocol
from weakref import WeakSet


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


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_tell)
