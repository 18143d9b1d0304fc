"""A lock between the processes of one host, with a timeout. It ends with its process, and a forked child does not inherit it."""

import os
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from incumbent.errors import EngineUnavailable, InvalidInput
from incumbent.fencing.lock_holder import describe
from incumbent.fencing.turn import Turn
from incumbent.system.backoff import Backoff
from incumbent.system.clock import BoottimeClock
from incumbent.system.fork import call_in_child
from incumbent.system.open_files import NO_FOLLOW, open_file, read_at, set_mode, try_lock, unlock, write_at

POLL_LEAST_S: Final = 0.001
POLL_MOST_S: Final = 0.05
"""Pauses between two attempts to take a lock that is held. flock(2) has no timeout."""


class FileLock:
    """The flock of one file, and a lock for the threads of this process. The file is created if it is missing; never delete it."""

    def __init__(self, path: Path, name: str, wait_s: float) -> None:
        self._path = path
        self._name = name
        self._wait_s = wait_s
        self._clock = BoottimeClock()
        self._turn = Turn(name)
        self._fd = -1
        # A forked child inherits the descriptor, which would keep the parent's lock, and a thread lock that no thread of the child
        # releases. So the child closes the one and replaces the other.
        call_in_child(self)

    @contextmanager
    def held(self) -> Iterator[None]:
        """Hold the lock during the block. Raises EngineUnavailable after the timeout, and names the process that holds the lock."""
        with self._turn.taken(self._wait_s):
            fd = self._take()
            try:
                yield
            finally:
                if self._fd == fd:  # else this is a forked child, which has closed the descriptor
                    self._note_holder("")
                    unlock(fd)  # explicitly: closing is not enough while a child has a copy open
                    self._close()

    def check(self) -> None:
        """Make sure that this process still holds the lock, right before the write that it protects.

        Raises InvalidInput in a forked child, and EngineUnavailable when the lock's file was deleted.
        """
        if self._fd < 0:
            fix = "end the child with os._exit, and let the parent finish the block"
            raise InvalidInput("fence", "a forked child cannot leave its parent's block", fix)
        if not self._is_in_place():
            raise EngineUnavailable(
                f"{self._name}: {self._path} was deleted during the write; nothing was written"
            )

    def _take(self) -> int:
        until_ns = self._clock.now_ns() + int(self._wait_s * 1e9)
        backoff = Backoff(min_s=POLL_LEAST_S, max_s=POLL_MOST_S)
        while True:
            self._fd = self._open()
            if self._try():
                self._note_holder(f"{os.getpid()}\n")
                return self._fd
            holder = read_at(self._fd, 20, 0).decode(errors="replace").strip()
            self._close()
            if self._clock.now_ns() >= until_ns:
                who = describe(int(holder) if holder.isdecimal() else None)
                raise EngineUnavailable(
                    f"{self._name}: {who} did not release {self._path} within {self._wait_s} s"
                )
            time.sleep(backoff.next_s())

    def _open(self) -> int:
        flags = os.O_RDWR | NO_FOLLOW
        try:
            with suppress(FileExistsError):
                made = open_file(self._path, flags | os.O_CREAT | os.O_EXCL, 0o666)
                # Every user who may read a file can lock it, and so block all writes. Only users who may write get to read it.
                writers = os.fstat(made).st_mode & 0o222
                set_mode(made, writers | writers << 1)
                return made
            return open_file(self._path, flags | os.O_CREAT, 0o600)
        except OSError as error:
            raise EngineUnavailable(
                f"{self._name}: {self._path} cannot be opened: {error.strerror}"
            ) from error

    def _try(self) -> bool:
        try:
            if not try_lock(self._fd):
                return False
        except OSError as error:
            self._close()
            raise EngineUnavailable(
                f"{self._name}: {self._path} cannot be locked: {error.strerror}"
            ) from error
        return (
            self._is_in_place()
        )  # if it was deleted meanwhile, other processes lock a new file: this lock excludes nobody

    def _is_in_place(self) -> bool:
        try:
            there = self._path.stat()
        except FileNotFoundError:
            return False
        here = os.fstat(self._fd)
        return (there.st_dev, there.st_ino) == (here.st_dev, here.st_ino)

    def _note_holder(self, text: str) -> None:
        """Write this process's id into the file, for the error message of a process that waits. A full disk does no harm."""
        with suppress(OSError):
            os.ftruncate(self._fd, 0)
            write_at(self._fd, text.encode(), 0)

    def _close(self) -> None:
        os.close(self._fd)
        self._fd = -1

    def on_forked(self) -> None:
        self._turn = Turn(self._name)
        if self._fd >= 0:
            self._close()
