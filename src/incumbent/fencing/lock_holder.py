"""Finds the process that holds a lock, for error messages only.

SQLite locks with fcntl(2), and the kernel names the process whose lock is in the way (F_GETLK). The question must go through a
descriptor that SQLite has open: closing any other descriptor of the file would release all locks that this process has on it. The byte
positions belong to SQLite's file format: sqlite.org/lockingv3.html and sqlite.org/walformat.html.
"""

import os
import struct
from contextlib import suppress
from pathlib import Path
from typing import Final

from incumbent.system.linux import fcntl, is_linux
from incumbent.system.open_files import descriptors_of

PENDING_BYTE: Final = 0x4000_0000
SHARED_FIRST: Final = PENDING_BYTE + 2
SHARED_SIZE: Final = 510
WAL_WRITE_BYTE: Final = 120
FLOCK: Final = "hhqqi"
"""The layout of Linux's `struct flock`: type, whence, start, length, pid."""


def describe(pid: int | None) -> str:
    """The process in words, and whether it is stopped."""
    if pid is None:
        return "another process"
    with suppress(OSError):
        state = Path(f"/proc/{pid}/stat").read_text(errors="replace").rpartition(")")[2].split()[0]
        if state in ("T", "t"):
            return f"process {pid}, which is stopped,"
    return f"process {pid}"


def writer_of(database: str) -> int | None:
    """The process that has a write transaction open in this SQLite database. None: no other process has, or it is not known."""
    if not database:  # in memory
        return None
    of_journal = _in_the_way(database, PENDING_BYTE, SHARED_FIRST + SHARED_SIZE - PENDING_BYTE, shared=True)
    return of_journal or _in_the_way(f"{database}-shm", WAL_WRITE_BYTE, 1, shared=True)


def reader_of(database: str) -> int | None:
    """A process that reads this SQLite database, if that has a rollback journal. None as in `writer_of`."""
    return _in_the_way(database, SHARED_FIRST, SHARED_SIZE, shared=False) if database else None


def _in_the_way(path: str, start: int, length: int, *, shared: bool) -> int | None:
    """The process whose lock keeps this one from locking these bytes. None also when it is in another PID namespace."""
    if not is_linux():
        return None
    wanted = struct.pack(FLOCK, fcntl.F_RDLCK if shared else fcntl.F_WRLCK, os.SEEK_SET, start, length, 0)
    for descriptor in own_descriptors(path):
        with suppress(OSError):  # closed meanwhile
            kind, _, _, _, pid = struct.unpack(FLOCK, fcntl.fcntl(descriptor, fcntl.F_GETLK, wanted))
            if kind != fcntl.F_UNLCK and pid > 0:
                return int(pid)
    return None


def own_descriptors(path: str) -> list[int]:
    """The descriptors by which this process has the file open."""
    with suppress(OSError):
        file = Path(path).stat()
        return descriptors_of(file)
    return []
