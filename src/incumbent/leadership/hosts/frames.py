"""Finds out which ``with`` statement runs a block, and whether the program can still leave that block."""

from __future__ import annotations

import inspect
import sys
import threading
from collections.abc import Callable
from functools import partial
from types import FrameType
from typing import Any, Final, TypeVar, cast

F = TypeVar("F", bound=Callable[..., Any])

GENERATOR: Final = inspect.CO_GENERATOR | inspect.CO_ASYNC_GENERATOR
ENTERING: Final = ("__enter__", "__aenter__")
STACKS: Final = ("enter_context", "enter_async_context")


class Presence:
    """True for as long as another object keeps `token`.

    A weak reference would not do. The garbage collector clears those before it closes a dropped generator, whose
    clean-up code is still inside the block.
    """

    __slots__ = ("token",)

    def __init__(self) -> None:
        self.token = object()

    def references(self) -> int:
        return sys.getrefcount(self.token)

    def __bool__(self) -> bool:
        return self.references() > _REFERENCES_ALONE


_REFERENCES_ALONE: Final = Presence().references()


class Tracked:
    """The base of a context manager that uses `tracked_exit`."""

    def __init__(self) -> None:
        self._statements: dict[int, Presence] = {}  # by thread

    def _running_statement(self) -> Presence | None:
        """While this is being entered, return its ``with`` statement, or None if it is entered by other means."""
        return self._statements.get(threading.get_ident()) or None


class _Exit(partial[Any]):
    __slots__ = ("token",)
    token: object


class _TrackedExit:
    def __init__(self, method: Callable[..., Any]) -> None:
        self._method = method

    def __get__(self, manager: Tracked | None, _: type | None = None) -> Callable[..., Any]:
        if manager is None:
            return self._method
        bound = _Exit(self._method, manager)
        manager._statements[threading.get_ident()] = statement = Presence()  # noqa: SLF001
        bound.token = statement.token
        return bound


def tracked_exit(method: F) -> F:
    """Decorate `__exit__` or `__aexit__`, so that `Tracked._running_statement` works.

    A signal handler can raise at the last line of `__enter__` or the first of `__exit__`, where no ``try`` helps, and
    the traceback then keeps the context manager alive. But a ``with`` statement looks up the exit method before it
    enters, and drops the result when it ends. So each lookup returns a new object.
    """
    return cast(F, _TrackedExit(method))


def statement_frame(frame: FrameType | None, statement: Presence | None) -> FrameType | None:
    """Return the call whose ``with`` statement runs the block that `frame` enters, also through other context managers.

    Returns None for an exit stack and for a direct call of `__enter__`, because those blocks can be handed to
    another thread or task.
    """
    if frame is None or (statement is None and frame.f_code.co_name not in ENTERING):
        return None
    while frame is not None and (frame.f_code.co_name in ENTERING or is_context_manager(frame)):
        frame = frame.f_back
    return None if frame is None or frame.f_code.co_name in STACKS else frame


def is_context_manager(frame: FrameType) -> bool:
    """Whether this is a generator that `contextlib.contextmanager` is entering."""
    caller = frame.f_back if frame.f_code.co_flags & GENERATOR else None
    return caller is not None and caller.f_code.co_name in ENTERING


def is_on_stack(wanted: FrameType | None) -> bool:
    frame: FrameType | None = sys._getframe()  # noqa: SLF001
    while frame is not None and frame is not wanted:
        frame = frame.f_back
    return frame is not None
