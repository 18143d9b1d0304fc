"""Ends the supervisor soon after a stop, however long the engine takes to respond."""

import os
import threading
from collections.abc import Callable
from functools import partial
from typing import Final

from incumbent.run import signals
from incumbent.run.token_file import TokenFile
from incumbent.system.unmocked import daemon_thread
from incumbent.text import get_logger

logger = get_logger("incumbent.run")

LEAVE_S_MAX: Final = 5.0
"""Together with the default --stop-grace, this stays below the 15 s that the example unit allows for a stop."""


class ExitLimit:
    """Leaving an election takes several requests, and each waits for a part of the TTL during an outage.

    Exiting without them is as safe as a crash: the guardian ends the session, or it expires. The limit has its own thread,
    so that it also covers a driver that blocks while it closes.
    """

    def __init__(self, code: Callable[[], int], token_file: TokenFile) -> None:
        self._code = code
        self._token_file = token_file
        self._is_started = False

    def start(self, extra_s: float = 0.0) -> None:
        """Call this once COMMAND's tree is dead and won't start again. Later calls give no more time."""
        if not self._is_started:
            self._is_started = True
            daemon_thread("incumbent-exit-limit", partial(self._exit_after, LEAVE_S_MAX + extra_s)).start()

    def _exit_after(self, delay_s: float) -> None:
        threading.Event().wait(delay_s)
        code = self._code()
        logger.warning(
            "exiting, although the engine has not confirmed within %g s that this host has left. "
            "Its session expires after the TTL at the latest",
            delay_s,
        )
        self._token_file.close()
        signals.die_of_ctrl_c(code)
        os._exit(code)
