"""Tells whether another process on this host is dead or stopped. For reports only: no election depends on it."""

import hashlib
import os
import sys
from contextlib import closing
from enum import Enum, auto
from functools import lru_cache
from pathlib import Path

from incumbent.errors import Unsupported
from incumbent.system.process import STAT_START_TIME, process_start_ticks
from incumbent.system.process_watch import watch_process


class ProcessState(Enum):
    DEAD = auto()
    STOPPED = auto()  # by a signal or a debugger
    UNKNOWN = auto()  # running, or on another host, or hidden


def process_identity() -> str | None:
    """A text with which `state_of` finds this process later. None without /proc."""
    return _identity(os.getpid())


def state_of(identity: str) -> ProcessState:
    """The state of the process that returned this from `process_identity`."""
    scope, _, rest = identity.partition(":")
    pid, _, ticks = rest.partition(":")
    own = process_identity()
    if own is None or own.partition(":")[0] != scope or not (pid.isdecimal() and ticks.isdecimal()):
        return ProcessState.UNKNOWN
    return process_state(int(pid), int(ticks))


def process_state(pid: int, start_ticks: int | None = None) -> ProcessState:
    if sys.platform == "win32":  # where signal 0 is Ctrl-C
        return _state_by_watch(pid, start_ticks or process_start_ticks(pid) or 0)
    else:
        return _state_by_signal_and_proc(pid, start_ticks)


def _state_by_watch(pid: int, start_ticks: int) -> ProcessState:
    try:
        with closing(watch_process(pid, start_ticks)) as watch:
            return ProcessState.DEAD if watch.is_dead() else ProcessState.UNKNOWN
    except ProcessLookupError:
        return ProcessState.DEAD
    except Unsupported:
        return ProcessState.UNKNOWN


def _state_by_signal_and_proc(pid: int, start_ticks: int | None) -> ProcessState:
    try:
        os.kill(pid, 0)  # /proc may hide the processes of other users
    except ProcessLookupError:
        return ProcessState.DEAD
    except PermissionError, OverflowError:
        pass
    try:
        fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
    except OSError:
        return ProcessState.UNKNOWN
    if fields[0] in (b"Z", b"X") or start_ticks not in (None, int(fields[STAT_START_TIME])):
        return ProcessState.DEAD
    return ProcessState.STOPPED if fields[0] in (b"T", b"t") else ProcessState.UNKNOWN


@lru_cache(maxsize=1)
def _identity(pid: int) -> str | None:
    """A pid and a start time only mean something within one boot, PID namespace and time namespace."""
    try:
        if Path("/proc/self").readlink().name != str(pid):
            return None  # /proc belongs to another PID namespace
        scope = [Path("/proc/sys/kernel/random/boot_id").read_text()]
        scope += [
            str(path.readlink()) for kind in ("pid", "time") if (path := Path("/proc/self/ns", kind)).exists()
        ]
    except OSError:
        return None
    return f"{hashlib.blake2s(' '.join(scope).encode(), digest_size=8).hexdigest()}:{pid}:{process_start_ticks(pid)}"
