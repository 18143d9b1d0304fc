"""Takes the locks on a SQLite database in WAL mode that SQLite in a forked process wrongly believes to hold.

SQLite counts its locks in memory. A fork copies these counts but not the locks, so a new connection in the child takes no locks while
the child has an open connection of its parent. Example: the parent exits, another process closes the database, sees no other lock and
deletes the write-ahead log, to which the child still writes: its writes are lost. The byte positions are as in `lock_holder`.
"""

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from incumbent.errors import InvalidInput
from incumbent.fencing.lock_holder import SHARED_FIRST, SHARED_SIZE, own_descriptors
from incumbent.system.linux import fcntl

CONNECTED_BYTE: Final = 128
"""A byte of the log's index. Every connection holds a shared lock on it."""


def take_inherited_locks(database: str) -> None:
    """Call it after the connection's first read. Does nothing without a write-ahead log, or when the locks are there."""
    if not database or not hasattr(os, "fork"):
        return
    for path, start, size in ((database, SHARED_FIRST, SHARED_SIZE), (f"{database}-shm", CONNECTED_BYTE, 1)):
        descriptors = own_descriptors(path) if Path(f"{database}-shm").exists() else []
        if descriptors and not _has_locks(path):
            with suppress(OSError):  # another process is recovering the log; SQLite waits for that by itself
                fcntl.lockf(descriptors[0], fcntl.LOCK_SH | fcntl.LOCK_NB, size, start)


def reject_deleted_index(database: str) -> None:
    """Raises InvalidInput if it was too late for those locks: the log was deleted, and SQLite still uses its inherited index.

    Its writes would miss those of other processes, and corrupt the database. Only Linux shows this.
    """
    index = f"{database}-shm"
    if own_descriptors(index):
        return
    try:
        links = list(Path("/proc/self/fd").iterdir())
    except OSError:
        return
    for link in links:
        with suppress(OSError):  # closed meanwhile
            if str(link.readlink()) == f"{index} (deleted)":
                raise InvalidInput(
                    "connection",
                    f"shares a deleted write-ahead log with a connection to {database} from before a fork",
                    "close all connections to it before you fork",
                )


def _has_locks(path: str) -> bool:
    """Whether this process holds a lock on the file, as the kernel sees it.

    False where the kernel does not tell: taking a shared lock that the process already has changes nothing.
    """
    try:
        locks = Path("/proc/locks").read_text()
    except OSError:
        return False
    inode, own = Path(path).stat().st_ino, str(os.getpid())
    for line in locks.splitlines():
        words = line.split()
        if words[1] == "POSIX" and words[4] == own and words[5].rpartition(":")[2] == str(inode):
            return True
    return False
