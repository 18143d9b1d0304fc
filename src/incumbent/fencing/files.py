"""A fence for one file, which rejects a former leader's writes. Each write replaces the whole file.

It uses these files::

    state.json              the data
    state.json.fence        the highest accepted token of each election
    state.json.lock         locked during a write; never deleted, so that all processes lock the same file
    state.json.new          unfinished files, which the next write overwrites after a crash
    state.json.fence.new

A write takes the lock, checks the token, and writes and syncs the new data next to the old. It then raises
the fence durably, and finally renames the data into place and syncs the directory. A crash before the last
step leaves a raised fence and the old data, as after `prime`.

The lock uses ``flock``, because a process loses its ``fcntl`` locks when it closes any descriptor of the
file.
"""

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from incumbent.errors import EngineError, EngineUnavailable, InvalidInput, OutcomeUnknown
from incumbent.fencing.filelock import FileLock
from incumbent.fencing.filestate import StoredFence, read_fences, write_fences
from incumbent.fencing.refusals import OnRefused, Refusals
from incumbent.fencing.rule import check_holder, check_token, key_of
from incumbent.fencing.turn import WAIT_S, check_wait
from incumbent.system.atomic_file import RenameNotDurable, move_into_place, sync
from incumbent.system.mounts import refuse_network_file_system
from incumbent.system.open_files import copy_access, open_file
from incumbent.text import get_logger

logger = get_logger(__name__)

DRAFT_BYTES_MAX: Final = 1 << 30
PATH_BYTES_MAX: Final = 3072


class Fence:
    """Protects one file from the former leaders of one election.

    Back up and move ``path.lock`` and ``path.fence`` together with the file. Threads can share the fence, and
    a forked child can use its copy.

    Args:
        path: The file, which need not exist. Its directory must exist, on a local disk.
        name: The election's name.
        wait_s: How long a write waits for another one. The default is 5 seconds.
        on_refused: A function to call for each rejected write.

    Raises:
        InvalidInput: An argument is invalid, or the path is on a network file system, where locks are
            unreliable.
    """

    exclusive: bool = True

    def __init__(
        self,
        path: str | os.PathLike[str],
        name: str,
        *,
        wait_s: float = WAIT_S,
        on_refused: OnRefused | None = None,
    ) -> None:
        self._key = key_of(name)
        self.name = name
        self.refusals = Refusals(name, on_refused)
        self.path = _checked(Path(path))
        self._lock = FileLock(self._beside(".lock"), name, check_wait(wait_s))

    @contextmanager
    def write(self, token: int, holder: str = "") -> Iterator[Draft]:
        """Atomically replace the file's contents if `token` is accepted.

        For example::

            with fence.write(term.token) as file:
                file.write(data)

        The token is accepted unless it is lower than the highest one so far. The block runs under the lock,
        so it can read the file first. If it raises an exception, neither the file nor the fence changes.
        After any of the following errors except the last, the file is unchanged.

        Raises:
            StaleToken: The fence has seen a newer leader.
            InvalidInput: An argument is invalid.
            StorageCorrupt: The fence's file is damaged.
            Overloaded: A limit has been reached.
            EngineUnavailable: The lock was not free in time, or the disk is full.
            OutcomeUnknown: The system didn't confirm that a rename is durable.
        """
        check_token(token)
        check_holder(holder)
        with self._lock.held():
            fences = read_fences(self._beside(".fence"))
            held = fences.get(self._key, StoredFence())
            if held.seen.refuses(token, holder):
                self._count({**fences, self._key: held.refused_once()})
                raise self.refusals.refuse(token, holder, held.seen)
            draft = Draft(self.path, self._beside(".new"))
            try:
                yield draft
                self._lock.check()
                draft.sync()
                raised = held.raised(token, holder)
                if raised != held:
                    self._keep({**fences, self._key: raised})
                draft.place()
            finally:
                draft.close()

    def prime(self, token: int, holder: str = "") -> None:
        """Durably raise the fence to `token` without writing. Errors are the same as for `write`."""
        with self.write(token, holder):
            pass

    def highest(self) -> int:
        """Return the highest accepted token, or 0. Can raise `StorageCorrupt` or `EngineUnavailable`."""
        return self._held().seen.token

    def refused(self) -> int:
        """Return the number of rejected writes across all processes. Errors are the same as for `highest`."""
        return self._held().refused

    def _held(self) -> StoredFence:
        return read_fences(self._beside(".fence")).get(self._key, StoredFence())

    def _keep(self, fences: dict[str, StoredFence]) -> None:
        write_fences(self._beside(".fence"), fences)

    def _count(self, fences: dict[str, StoredFence]) -> None:
        try:
            self._keep(fences)
        except (EngineError, OutcomeUnknown) as error:  # the token is stale, whether it can be counted or not
            logger.warning("could not count a rejected write: %s", error)

    def _beside(self, suffix: str) -> Path:
        return self.path.with_name(self.path.name + suffix)


class Draft:
    """The new contents of a fenced file. If you never call `write`, the file is left unchanged."""

    def __init__(self, path: Path, making: Path) -> None:
        self._path = path
        self._making = making
        self._fd = -1
        self._size = 0
        self._pid = os.getpid()

    def write(self, data: bytes) -> None:
        """Append to the new contents.

        Raises:
            InvalidInput: The contents exceed 1 GiB, or this is a forked child.
            EngineUnavailable: The data can't be written, for example because the disk is full.
        """
        if os.getpid() != self._pid:
            fix = "continue the write in the process that began it"
            raise InvalidInput("draft", "was begun by another process, before a fork", fix)
        self._size += len(data)
        if self._size > DRAFT_BYTES_MAX:
            raise InvalidInput("data", "is too large", f"write at most {DRAFT_BYTES_MAX} bytes to one file")
        try:
            if self._fd < 0:
                self._fd = self._open()
            view = memoryview(data)
            while view:
                view = view[os.write(self._fd, view) :]
        except OSError as error:
            raise EngineUnavailable(f"{self._making} cannot be written: {error.strerror}") from error

    def sync(self) -> None:
        """Make the new contents durable beside the file. Raises EngineUnavailable."""
        if self._fd < 0:
            return
        try:
            sync(self._fd)
        except OSError as error:
            raise EngineUnavailable(f"{self._making} cannot be synced: {error.strerror}") from error

    def place(self) -> None:
        """Replace the file, durably. Raises EngineUnavailable: not done. OutcomeUnknown: done, perhaps not durably."""
        if self._fd < 0:
            return
        try:
            move_into_place(self._making, self._path)
        except RenameNotDurable as error:
            raise OutcomeUnknown(
                f"{self._path} was replaced, but the change may not be durable: {error.strerror}"
            ) from error
        except OSError as error:
            raise EngineUnavailable(f"{self._path} cannot be replaced: {error.strerror}") from error

    def close(self) -> None:
        """Close the unfinished file. The next write overwrites it."""
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1

    def _open(self) -> int:
        """Create the unfinished file with the permissions of the file that it will replace, and with its owner and group if this user may."""
        with suppress(FileNotFoundError):
            self._making.unlink()
        flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL
        try:
            old = self._path.stat()
        except FileNotFoundError:
            return open_file(self._making, flags, 0o666)
        fd = open_file(self._making, flags, old.st_mode & 0o600)
        copy_access(fd, old)
        return fd


def _checked(path: Path) -> Path:
    real = path.resolve()  # a rename replaces a symbolic link, not what it leads to
    if len(os.fsencode(real)) > PATH_BYTES_MAX:
        raise InvalidInput("path", "is too long", f"use at most {PATH_BYTES_MAX} bytes")
    if not real.parent.is_dir():
        raise InvalidInput("path", f"{real.parent} is not a directory", "create it first")
    if real.exists() and not real.is_file():
        raise InvalidInput(
            "path",
            f"{real} is not a regular file",
            "specify a regular file, or a path that does not exist yet",
        )
    refuse_network_file_system("path", real.parent)
    return real
