"""Makes SIGTERM end the first process of a container.

Linux does not deliver a signal to the first process of a pid namespace unless that process has a handler for it. Without one,
`docker stop` and Kubernetes wait for their grace period and then kill the leader, which had no chance to hand over. For every
other process SIGTERM works by default.
"""

from __future__ import annotations

import os
import signal
import sys
import threading
from types import FrameType
from typing import Final, NoReturn

EXIT_TERMINATED: Final = 128 + signal.SIGTERM


def end_on_sigterm() -> None:
    """Make SIGTERM end this process as Ctrl-C does, if it is the first process and the program has not set a handler."""
    if (
        os.getpid() == 1
        and threading.current_thread() is threading.main_thread()  # only this thread may set a handler
        and signal.getsignal(signal.SIGTERM) is signal.SIG_DFL
    ):
        signal.signal(signal.SIGTERM, _end)


def _end(_signal: int, _frame: FrameType | None) -> NoReturn:
    sys.exit(EXIT_TERMINATED)
