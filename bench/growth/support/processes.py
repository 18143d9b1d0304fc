"""Reads the CPU time and peak memory of a tree of processes from Linux."""

import ctypes
import os
import time
from collections import defaultdict
from contextlib import suppress
from pathlib import Path
from typing import Final

PR_SET_CHILD_SUBREAPER: Final = 36
RESET_PEAK: Final = "5"


def adopt_orphans() -> None:
    """Keep the processes below this one in its tree when their parents exit."""
    if ctypes.CDLL(None, use_errno=True).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) != 0:
        raise OSError(ctypes.get_errno(), "prctl")


def descendants(root: int) -> list[int]:
    children = defaultdict[int, list[int]](list)
    for path in Path("/proc").glob("[0-9]*"):
        pid = int(path.name)
        with suppress(FileNotFoundError, ProcessLookupError):
            children[int(_stat(pid)[1])].append(pid)
    found = []
    waiting = children[root]
    while waiting:
        found.append(waiting.pop())
        waiting += children[found[-1]]
    return found


def cpu_s(pid: int) -> float:
    """The time of a process and of the children that it has waited for, or 0 if it has gone."""
    # As clock_getcpuclockid(3) computes it. The figure in /proc only has steps of 10 ms.
    clock = ~pid << 3 | 2
    try:
        return time.clock_gettime(clock) + sum(map(int, _stat(pid)[13:15])) / os.sysconf("SC_CLK_TCK")
    except OSError:
        return 0.0


def reset_peak(pid: int) -> None:
    with suppress(FileNotFoundError, ProcessLookupError):
        Path(f"/proc/{pid}/clear_refs").write_text(RESET_PEAK)


def peak_mib(pid: int) -> float:
    """The highest resident memory of a process, or 0 if it has exited."""
    with suppress(FileNotFoundError, ProcessLookupError):
        for line in Path(f"/proc/{pid}/status").read_text().splitlines():
            if line.startswith("VmHWM:"):
                return int(line.split()[1]) / 1024
    return 0.0


def _stat(pid: int) -> list[str]:
    """The fields that follow the command's name."""
    return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
