"""Identifies processes by pid and start time, because a pid can be used again."""

import os
import sys
from pathlib import Path
from typing import Final

from incumbent.errors import Unsupported
from incumbent.system import native
from incumbent.system.linux import is_macos_or_windows
from incumbent.system.shortage import is_shortage
from incumbent.system.syscalls import has_pidfd, pidfd_open

PID_NAMESPACE: Final = Path("/proc/self/ns/pid")
STAT_START_TIME = 19
"""The position of starttime after the closing bracket of the command's name; see proc(5), field 22."""


if sys.platform == "win32":
    from incumbent.system import windows

    def process_start_ticks(pid: int) -> int | None:
        try:
            process = windows.open_process(pid)
        except OSError:
            return None
        try:
            return windows.creation_time(process)
        finally:
            windows.close_handle(process)

    def read_own_start_ticks() -> int | None:
        return process_start_ticks(os.getpid())

else:

    def process_start_ticks(pid: int) -> int | None:
        """The start time of a process, in clock ticks since boot. With the pid it identifies the process within one boot.

        None if there is no such process, or no /proc.
        """
        try:
            return _read_start_ticks(pid)
        except OSError:
            return None

    def read_own_start_ticks() -> int | None:
        """The same for this process. Raises OSError during a shortage, because callers take None for a lack of /proc."""
        try:
            return _read_start_ticks(os.getpid())
        except OSError as error:
            if is_shortage(error):
                raise
            return None

    def _read_start_ticks(pid: int) -> int:
        stat = Path(f"/proc/{pid}/stat").read_bytes()  # the name of a command can hold any bytes
        # The name can hold blanks and brackets, so split at the last closing bracket.
        return int(stat.rpartition(b")")[2].split()[STAT_START_TIME])


def pid_namespace(own_ticks: int | None) -> str:
    """Processes with the same answer mean the same process by a pid. "" if it or this process's start time is unknown."""
    if is_macos_or_windows():
        return "pid:[1]"  # they have only one, and no namespace of Linux has this number
    try:
        return str(PID_NAMESPACE.readlink()) if own_ticks else ""
    except OSError:
        return ""


def open_pidfd(pid: int, start_ticks: int) -> int | None:
    """A descriptor that becomes readable when this process is dead. The caller must close it.

    None if the process is dead already, and another one may have its pid. Raises Unsupported if the kernel has no pidfd: then only the TTL
    protects.
    """
    if not has_pidfd():
        raise Unsupported(
            "this platform has no pidfd, so a process's death cannot be proven, and failover has to wait "
            "for the TTL"
        )
    try:
        pidfd = pidfd_open(pid)
    except ProcessLookupError:
        return None
    except OSError as error:
        raise Unsupported(f"pidfd_open failed, so a process's death cannot be proven: {error}") from error
    # Read the start time after opening: from then on the descriptor cannot refer to another process.
    now = process_start_ticks(pid)
    # None: /proc hides the processes of other users, which proves nothing. If another process has the pid now, the descriptor reports the
    # death too late and never too early. The TTL ends before that.
    if now is not None and now != start_ticks:
        native.close(pidfd)
        return None
    return pidfd
