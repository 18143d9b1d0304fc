"""Ends a child process together with its parent, as those of `incumbent demo`."""

import ctypes
import os
import signal
import sys
import time
from contextlib import suppress
from functools import partial
from typing import Final

from incumbent.system.process import process_start_ticks
from incumbent.system.process_watch import POLL_S, watch_process
from incumbent.system.unmocked import daemon_thread

_PR_SET_PDEATHSIG: Final = 1  # linux/prctl.h


def die_with(parent_pid: int) -> None:
    """End this process when its parent ends for any reason. Outside Linux, a suspended process does not notice."""
    if sys.platform == "linux":
        ctypes.CDLL(None, use_errno=True).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
        if os.getppid() != parent_pid:  # it died before that
            os._exit(1)
    else:
        daemon_thread("incumbent-parent", partial(_exit_after, parent_pid)).start()


def _exit_after(pid: int) -> None:
    with suppress(ProcessLookupError):
        watch = watch_process(pid, process_start_ticks(pid) or 0)
        while not watch.is_dead():
            time.sleep(POLL_S)
    os._exit(1)
