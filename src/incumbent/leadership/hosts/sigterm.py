"""Sets our SIGTERM handlers, keeps them out of forked children, and makes that signal end a container's first process.

Linux does not deliver a signal to the first process of a pid namespace unless that process has a handler for it. Without one,
`docker stop` and Kubernetes wait for their grace period and then kill the leader, which had no chance to hand over. For every
other process SIGTERM works by default.
"""

from __future__ import annotations

import os
import signal
import sys
import threading
from collections.abc import Callable
from types import FrameType
from typing import Final, NoReturn, TypeAlias

from incumbent.system.fork import before_fork

Handler: TypeAlias = Callable[[int, FrameType | None], object]

EXIT_TERMINATED: Final = 128 + signal.SIGTERM

_replaced: Final = list[tuple[Handler, Handler | int]]()
"""Each of our handlers, with the application's that it has replaced. A handler need not be hashable."""


def end_on_sigterm() -> None:
    """Make SIGTERM end this process as Ctrl-C does, if it is the first process and the program has not set a handler."""
    if (
        os.getpid() == 1
        and threading.current_thread() is threading.main_thread()  # only this thread may set a handler
        and signal.getsignal(signal.SIGTERM) is signal.SIG_DFL
    ):
        handle_sigterm(_end)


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
