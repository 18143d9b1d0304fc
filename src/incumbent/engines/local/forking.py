"""Closes SQLite databases while the process forks, so that no process relies on locks that it does not hold.

SQLite counts the file locks of a process in memory, and a fork copies that memory. The child then has the counts but not the locks.
For example, with a database that stays open over the fork:

    the child opens the database     SQLite believes that it holds the shared lock already, and takes none
    another process closes it        it sees no lock, deletes the write-ahead log, and so loses the child's writes

So every database is closed before a fork. Parent and child open it again when they need it.
"""

import os
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Final, Protocol
from weakref import WeakSet

from incumbent.errors import Unsupported
from incumbent.system.fork import before_fork

Inode = tuple[int, int]


class DatabaseUser(Protocol):
    in_use: threading.Lock
    """Held during each use of the database."""
    opened: tuple[int, Inode] | None
    """The process that opened the database, and the file's identity. None: the database is closed."""

    def close_files(self) -> None: ...


_users: Final[WeakSet[DatabaseUser]] = WeakSet()
_held: Final[list[DatabaseUser]] = []  # while this process forks
_one_fork_at_a_time: Final = threading.Lock()


def close_at_forks(user: DatabaseUser) -> None:
    _users.add(user)


def refuse_inherited(database: Path) -> None:
    """Raises Unsupported if the parent process had the database open during the fork. That happens when a C program that embeds Python
    forks without calling Python's fork hooks."""
    status = database.stat()
    inode = status.st_dev, status.st_ino
    for user in list(_users):
        if user.opened is not None and user.opened[1] == inode and user.opened[0] != os.getpid():
            raise Unsupported(
                f"url: process {user.opened[0]} had {database} open when it forked this process without "
                "running Python's fork hooks; connect only after the fork (in uWSGI: lazy-apps = true)"
            )


def _before() -> Callable[[], None]:
    """Waits for running transactions: they wait for other processes for `busy_timeout` at most."""
    _one_fork_at_a_time.acquire()
    for user in list(_users):
        user.in_use.acquire()
        _held.append(user)
        user.close_files()
    return _after


def _after() -> None:
    while _held:
        _held.pop().in_use.release()
    _one_fork_at_a_time.release()


before_fork.append(_before)
