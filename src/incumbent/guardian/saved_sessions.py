"""The file in which a process saves its sessions, so that another process can end them after its death.

The process holds `PATH.lock` for as long as it lives (`system/process_lock.py`), and writes `PATH` only while it holds
that lock. `leadership/core/session_file.py` writes the file. A restarted process or the `sidecar` reads it.

These files are stored data, both for `resume=` and, since release 0.4.0, in a guard's directory. That includes their names
and locks.
"""

import re
import stat
from pathlib import Path
from typing import Annotated, Final

import msgspec

from incumbent.engines.api import TTL_MAX_S, TTL_MIN_S, Ref
from incumbent.system.linux import os

LOCK: Final = ".lock"
UNFINISHED: Final = ".new"
SOCKET: Final = ".sock"
_TEMPORARY: Final = re.compile(r"incumbent-[0-9a-f]{32}")
VERSION: Final = 1
SESSIONS_MAX: Final = 64
"""Sessions in one file: those of this process, and those of former ones that are not ended yet."""
FILE_BYTES_MAX: Final = 1 << 19
"""Enough for SESSIONS_MAX references of 4 KiB each, as text."""


class Origin(msgspec.Struct, frozen=True):
    """Where a file was written, and under which lock."""

    boot: str
    machine: str  # "" = not known: nothing is ever proven by it
    lock: tuple[int, int]  # device and number

    def doubt(self, former: Origin) -> str:
        """Return why this process's lock does not prove the death of the process that wrote `former`, or "" if it does.

        On one kernel no two existing files have the same device and number. So the same number means the same lock file, or a new
        file that was made after the former process had let go of its own.
        """
        # Example: the file was copied to a second host together with its lock. There the lock is free, and the leader still runs on
        # the first host. So a lock counts only on the kernel where the file was written, or after a reboot of that machine.
        if former.boot != self.boot:
            if self.machine and former.machine == self.machine:
                return ""  # this machine was restarted, so all its former processes are dead
            return "it was written on another host, or before a reboot that changed this host's identity"
        if former.lock != self.lock:
            return "it belongs to another lock: the lock's file was deleted, or this is a copy"
        return ""


class SavedSession(msgspec.Struct, frozen=True):
    """What is needed to end a session."""

    ref: Ref
    release_delay: Annotated[float, msgspec.Meta(ge=0, le=TTL_MAX_S)]
    ttl: Annotated[float, msgspec.Meta(ge=TTL_MIN_S, le=TTL_MAX_S)]

    def __repr__(self) -> str:  # the ref is a secret
        return f"SavedSession(release_delay={self.release_delay}, ttl={self.ttl})"


class Page(msgspec.Struct, frozen=True):
    """The file's content."""

    origin: Origin
    sessions: Annotated[tuple[SavedSession, ...], msgspec.Meta(max_length=SESSIONS_MAX)]
    version: int = VERSION
    # Releases before 0.4.0 ignore the following fields, and don't save them.
    scheme: str = ""  # the engine's
    supervisor: bool = False  # the work runs in other processes, so the lock alone proves nothing


class _FileVersion(msgspec.Struct, frozen=True):
    version: int


def read_page(path: Path) -> Page:
    """Raises OSError, also for another user's file, and ValueError for one that this release did not write."""
    fd: int = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC)
    with open(fd, "rb") as file:
        about = os.fstat(fd)
        if about.st_uid != os.geteuid():
            raise PermissionError("another user owns it; give each user its own file")
        if not stat.S_ISREG(about.st_mode) or about.st_mode & 0o077:
            raise ValueError("another user can access it; its mode must be 0600")
        data = file.read(FILE_BYTES_MAX + 1)
    if len(data) > FILE_BYTES_MAX:
        raise ValueError(f"it is longer than {FILE_BYTES_MAX} bytes")
    version = msgspec.json.decode(data, type=_FileVersion).version
    if version != VERSION:
        raise ValueError(f"it has version {version}, and this release reads {VERSION}")
    return msgspec.json.decode(data, type=Page)


def beside(path: Path, suffix: str) -> Path:
    return path.with_name(path.name + suffix)


def temporary_path(directory: Path) -> Path:
    """Return a name that is used by one process only, and never again."""
    return directory / f"incumbent-{os.urandom(16).hex()}"


def is_temporary(path: Path) -> bool:
    return _TEMPORARY.fullmatch(path.name) is not None


def remove_if_temporary(path: Path) -> None:
    """Delete the file and those beside it. The files of `resume=` stay, because the next process needs them. Raises OSError."""
    if is_temporary(path):
        for suffix in ("", UNFINISHED, SOCKET, LOCK):
            beside(path, suffix).unlink(missing_ok=True)
