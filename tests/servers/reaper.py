"""Runs a command, and adopts the processes that it detaches, so that they stay in the family: `COMMAND...`.

It passes SIGTERM on, and ends when no child is left. It needs Linux, and imports nothing from this project.
"""

import ctypes
import os
import signal
import sys
from contextlib import suppress

PR_SET_CHILD_SUBREAPER = 36

if __name__ == "__main__":
    if ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0):
        sys.exit("this process can't adopt others")
    child = os.posix_spawn(sys.argv[1], sys.argv[1:], os.environ)
    signal.signal(signal.SIGTERM, lambda number, _: os.kill(child, number))
    with suppress(ChildProcessError):
        while True:
            os.wait()
