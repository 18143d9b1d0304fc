"""Sets our SIGTERM handlers, keeps them out of forked children, and makes that signal end a container's first process.

Linux does not deliver a signal to the first process of a pid namespace unless that process has a handler for it. Without one,
`docker stop` and Kubernetes wait for their grace period and then kill the leader, which had no chance to hand over. For every
other process SIGTERM works by default.
"""

import ctypes
import os
import signal
import sys
import threading
from collections.abc import Callable
from types import FrameType
from typing import Final, NoReturn

from incumbent.system.fork import before_fork

type Handler = Callable[[int, FrameType | None], object]

EXIT_TERMINATED: Final = 128 + signal.SIGTERM

_replaced: Final = list[tuple[Handler, Handler | int]]()
"""Each of our handlers, with the application's that it has replaced. A handler need not be hashable."""

# Unlike `signal`, these see the handlers of C code such as gevent's, and work in any thread.
_get_c_handler: Final = ctypes.PYFUNCTYPE(ctypes.c_size_t, ctypes.c_int)(("PyOS_getsig", ctypes.pythonapi))
_set_c_handler: Final = ctypes.PYFUNCTYPE(ctypes.c_size_t, ctypes.c_int, ctypes.c_size_t)(
    ("PyOS_setsig", ctypes.pythonapi)
)


def end_on_sigterm() -> None:
    """Make SIGTERM end this process as Ctrl-C does, if it is the first process and the program has not set a handler."""
    if os.getpid() == 1 and may_set_handler() and _has_no_handler():
        handle_sigterm(_end)


def may_set_handler() -> bool:
    return threading.current_thread() is threading.main_thread()


def _has_no_handler() -> bool:
    return not _get_c_handler(signal.SIGTERM)  # SIG_DFL is the null pointer


def end_by_sigterm() -> None:
    """End the process as the signal does without a handler. The first process of a container can't, so there this returns."""
    if os.getpid() != 1:
        _set_c_handler(signal.SIGTERM, signal.SIG_DFL)
        signal.raise_signal(signal.SIGTERM)


class TemporaryHandler:
    """A handler that never replaces one of the program's, whichever is set first. Use it in the main thread."""

    def __init__(self, handler: Handler) -> None:
        self._handler = handler
        self._c_handler: int | None = None  # Python's own, through which it calls ours

    @property
    def is_set(self) -> bool:
        is_ours = signal.getsignal(signal.SIGTERM) == self._handler
        return is_ours and self._c_handler in (None, _get_c_handler(signal.SIGTERM))

    @property
    def is_needed(self) -> bool:
        return self.is_set or _has_no_handler() or signal.getsignal(signal.SIGTERM) is _end

    def set(self) -> None:
        handle_sigterm(self._handler)
        self._c_handler = _get_c_handler(signal.SIGTERM)

    def remove(self) -> None:
        if self.is_set:
            signal.signal(signal.SIGTERM, signal.SIG_DFL)
            end_on_sigterm()


def handle_sigterm(handler: Handler) -> None:
    """Set a handler for this process alone. `multiprocessing` relies on SIGTERM to end a forked child."""
    current = signal.getsignal(signal.SIGTERM)
    previous = _replaced_by(current)
    if previous is None:
        previous = signal.SIG_DFL if current is None else current
    _replaced[:] = [(handler, previous), *(pair for pair in _replaced if pair[0] != handler)]
    signal.signal(signal.SIGTERM, handler)


def _replaced_by(handler: object) -> Handler | int | None:
    """Return None unless the handler is ours."""
    return next((previous for ours, previous in _replaced if ours == handler), None)


def _restore_in_child() -> Callable[[], None] | None:
    """Block the signal during a fork, because the child would drop one that arrived before its handler is back."""
    previous = _replaced_by(signal.getsignal(signal.SIGTERM))
    # After an early return, mypy would report the rest as unreachable on Windows.
    if sys.platform != "win32" and previous is not None:
        parent = os.getpid()
        mask = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})

        def unblock() -> None:
            if os.getpid() != parent:
                signal.signal(signal.SIGTERM, previous)
            signal.pthread_sigmask(signal.SIG_SETMASK, mask)

        return unblock
    return None


before_fork.append(_restore_in_child)


def _end(_signal: int, _frame: FrameType | None) -> NoReturn:
    sys.exit(EXIT_TERMINATED)
