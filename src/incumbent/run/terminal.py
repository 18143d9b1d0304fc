"""Restores the terminal after COMMAND was stopped, as a shell does for a job that a signal ended."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

from incumbent.system.linux import os, termios


def has_terminal() -> bool:
    with suppress(OSError), _controlling_terminal():
        return True
    return False


class SavedTerminal:
    """The controlling terminal's current settings. A background job neither saves nor restores them."""

    def __init__(self) -> None:
        self._settings: list[Any] | None = None
        with suppress(OSError, termios.error), _controlling_terminal() as fd:
            if os.tcgetpgrp(fd) == os.getpgrp():
                self._settings = termios.tcgetattr(fd)

    def restore(self) -> None:
        if self._settings is None:
            return
        with suppress(OSError, termios.error), _controlling_terminal() as fd:
            try:
                os.killpg(os.tcgetpgrp(fd), 0)
            except ProcessLookupError:  # COMMAND did its own job control, and died in the foreground
                os.tcsetpgrp(fd, os.getpgrp())
            if os.tcgetpgrp(fd) == os.getpgrp():
                termios.tcsetattr(fd, termios.TCSANOW, self._settings)


@contextmanager
def _controlling_terminal() -> Iterator[int]:
    fd = os.open(os.ctermid(), os.O_RDWR | os.O_NONBLOCK)
    try:
        yield fd
    finally:
        os.close(fd)
