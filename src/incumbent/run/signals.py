"""Signals to the supervisor: which of them COMMAND must still get.

COMMAND shares the terminal's foreground process group, so Ctrl-C reaches both. Forwarded once more it would count twice, and many
programs end at once at the second. The kernel says of each signal whether a process or the terminal sent it, and only
`sigwaitinfo` passes that on. So the signals are blocked, and a thread waits for them.
"""

import asyncio
import threading
from contextlib import suppress
from functools import partial
from typing import Final, Protocol

from incumbent.system.linux import os, signal, signals_named
from incumbent.system.unmocked import daemon_thread

ENDING: Final = signals_named("TERM", "INT", "HUP", "QUIT")
"""These can end a supervisor while COMMAND is not running."""
GRACEFUL: Final = signals_named("QUIT", "WINCH")
"""The stop signals of nginx and Apache. Other programs keep running after them."""
SUSPENDING: Final = signals_named("TSTP", "TTIN", "TTOU")
FROM_TERMINALS: Final = SUSPENDING | signals_named("INT", "QUIT", "HUP", "CONT", "WINCH")
NOT_FORWARDED: Final = signals_named(
    "KILL", "STOP", "ABRT", "BUS", "FPE", "ILL", "SEGV", "SYS", "TRAP", "PIPE", "XCPU", "XFSZ"
)
"""These cannot be caught, or report a fault of the process that receives them."""
WATCHED: Final = frozenset(signal.valid_signals()) - NOT_FORWARDED

INTERRUPTED: Final = 130
"""The exit code that shells report for a process that SIGINT has killed."""

_continued = threading.Event()  # whether SIGCONT arrived after the last suspending signal
_had_ctrl_c = threading.Event()


def block() -> None:
    """Block the signals in this thread, and in those that it starts from now on. Call it before any other thread runs."""
    signal.pthread_sigmask(signal.SIG_BLOCK, WATCHED)
    if not is_ignored(signal.SIGINT):
        signal.signal(signal.SIGINT, signal.SIG_DFL)  # for `die_of_ctrl_c`


def is_ignored(number: int) -> bool:
    """Whether whoever started this process wants it to ignore the signal, as `nohup` does."""
    return signal.getsignal(number) is signal.SIG_IGN


def suspend(number: int) -> None:
    """Take the default action for a suspending signal, so that the shell sees its job stop."""
    if not _continued.is_set() and signal.SIGCONT not in signal.sigpending():
        _take_default_action(number)


def die_of_ctrl_c(code: int) -> None:
    """If Ctrl-C caused this exit code, die of SIGINT. A calling shell reports the same code, but only then stops its script."""
    if code == INTERRUPTED and _had_ctrl_c.is_set():
        _take_default_action(signal.SIGINT)


def _take_default_action(number: int) -> None:
    signal.raise_signal(number)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, {number})
    signal.pthread_sigmask(signal.SIG_BLOCK, {number})


class OnSignal(Protocol):
    def __call__(self, number: int, *, from_terminal: bool) -> None: ...


def watch(on_signal: OnSignal) -> None:
    """Call `on_signal` on the event loop for each signal from now on."""
    loop = asyncio.get_running_loop()

    def wait() -> None:
        while True:
            info = signal.sigwaitinfo(WATCHED)
            if info.si_signo == signal.SIGCONT:
                _continued.set()
            elif info.si_signo in SUSPENDING:
                _continued.clear()
            elif info.si_signo == signal.SIGINT and _is_from_terminal(info):
                _had_ctrl_c.set()
            with suppress(RuntimeError):  # the loop is closed: this process ends
                loop.call_soon_threadsafe(
                    partial(on_signal, info.si_signo, from_terminal=_is_from_terminal(info))
                )

    daemon_thread("incumbent-signals", wait).start()


def _is_from_terminal(info: signal.struct_siginfo) -> bool:
    """Whether the terminal sent the signal to the whole process group."""
    if info.si_signo in (signal.SIGHUP, signal.SIGCONT) and os.getsid(0) == os.getpid():
        return False  # a hangup reaches only the session leader, as under `ssh -t`
    return info.si_code > 0 and info.si_signo in FROM_TERMINALS
