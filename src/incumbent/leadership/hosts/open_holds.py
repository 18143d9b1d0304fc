"""Finds the hold that ``lock.release()`` or the end of ``with lock:`` refers to.

Many threads and tasks can use one lock or semaphore object, so it keeps a record of each hold that it has entered.
Nothing here takes a mutex, because a signal handler can raise at any line: whoever removes a record ends its hold.
"""

# ruff: noqa: SLF001  - this module reads the state of holds

import os
import weakref
from enum import Enum, auto
from typing import Any

import msgspec

from incumbent.leadership.hosts.frames import Presence
from incumbent.leadership.hosts.hold import Hold


class EndsBy(Enum):
    """How a hold is expected to end."""

    STATEMENT = auto()
    """``with lock:`` keeps the hold, and passes it to the exit method."""
    EXIT_CALL = auto()
    """Other code has called the enter method, such as an exit stack. The exit method has to find the hold."""
    RELEASE = auto()
    """It is from ``acquire()``. Other threads and tasks may release it too."""


class OpenHold(msgspec.Struct, frozen=True):
    ends_by: EndsBy
    pid: int
    caller: weakref.ref[Any]  # a task or thread
    # Weak for a statement, which may be in a generator that gets dropped.
    reference: Hold[Any] | weakref.ref[Hold[Any]]


type OpenHolds = dict[Presence, OpenHold]
"""Oldest first. The keys aren't weak, because the garbage collector would clear them before a finalizer can release."""


def add(holds: OpenHolds, hold: Hold[Any], ends_by: EndsBy, caller: object) -> None:
    _sweep(holds)
    reference = weakref.ref(hold) if ends_by is EndsBy.STATEMENT else hold
    holds[hold._presence] = OpenHold(ends_by, os.getpid(), weakref.ref(caller), reference)


def remove(holds: OpenHolds, hold: Hold[Any]) -> bool:
    """Returns False if another thread was faster."""
    return holds.pop(hold._presence, None) is not None


def acquired(holds: OpenHolds) -> list[Hold[Any]]:
    """Return this process's holds from ``acquire()``, oldest first."""
    return [hold for hold, record in _of_process(holds) if record.ends_by is EndsBy.RELEASE]


def own(holds: OpenHolds, caller: object) -> list[Hold[Any]]:
    """Return the holds of this task or thread, newest first."""
    return [hold for hold, record in reversed(_of_process(holds)) if record.caller() is caller]


def own_acquired(holds: OpenHolds, caller: object) -> list[Hold[Any]]:
    """Return those of them that are from ``acquire()``."""
    return [
        hold
        for hold, record in reversed(_of_process(holds))
        if record.caller() is caller and record.ends_by is EndsBy.RELEASE
    ]


def for_release(holds: OpenHolds, caller: object, value: object, *, reentrant: bool) -> list[Hold[Any]]:
    """Return the holds that ``release(value)`` may end, in order of preference. Another caller's block is never one."""
    if value is not None:
        return [hold for hold in own(holds, caller) + acquired(holds) if hold._value is value]
    found = own_acquired(holds, caller) or own(holds, caller)
    if found or reentrant:  # like a `threading.RLock`, a reentrant lock belongs to its caller
        return found
    return acquired(holds)


def for_exit_call(holds: OpenHolds, caller: object) -> list[Hold[Any]]:
    """Return the holds that an exit method may end if no statement has called it, in order of preference.

    An exit stack can be closed by another task or thread, or in a forked child.
    """
    found = [hold for hold, record in _sweep(holds) if record.ends_by is not EndsBy.STATEMENT]
    return [hold for hold in own(holds, caller) if hold in found] or found


def take_one(holds: OpenHolds, candidates: list[Hold[Any]]) -> Hold[Any] | None:
    """Remove the record of one candidate, and return it. The caller must then leave that hold."""
    # Lost ones come first, because ending a valid one by mistake would allow two holders.
    for hold in sorted(candidates, key=is_valid):
        if remove(holds, hold):
            return hold
    return None


def is_valid(hold: Hold[Any]) -> bool:
    term = getattr(hold._value, "term", hold._value)  # a semaphore's value is a `Slot`
    return bool(term.is_valid)


def _of_process(holds: OpenHolds) -> list[tuple[Hold[Any], OpenHold]]:
    pid = os.getpid()
    return [(hold, record) for hold, record in _sweep(holds) if record.pid == pid]


def _sweep(holds: OpenHolds) -> list[tuple[Hold[Any], OpenHold]]:
    """Forget statements that have ended without their exit method, and return the other holds."""
    found = []
    for key, record in holds.copy().items():
        if not isinstance(record.reference, weakref.ref):
            found.append((record.reference, record))
        elif (hold := record.reference()) is not None and hold._runs():
            found.append((hold, record))
        else:
            holds.pop(key, None)
    return found
