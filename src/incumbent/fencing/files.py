"""A fence for one file: refuses writes of a former leader. Each write replaces the whole file.

    state.json              the data
    state.json.fence        the highest accepted token of each election; durable before the data that it protects
    state.json.lock         a process holds its flock while it checks and writes; never deleted, so that all lock the same file. A process would
                            lose fcntl's locks when it closes any descriptor of the file
    state.json.new, state.json.fence.new    unfinished; after a crash the next write overwrites them

The steps of a write: lock; check the token; write the new data beside the old and sync it; raise the fence (sync, rename, sync the
directory); rename the data into place and sync the directory. A crash before the last step leaves a raised fence and the old data,
as after `prime`.
"""

from __future__ import annotations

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
    """The fence of one election for one file. The file may be missing. Its directory must exist, on a local disk.

    Back up and move ``path.lock`` and ``path.fence`` together with the file. `wait_s` limits how long a write waits for another one.
    Threads may share this object, and a forked child may use its copy.

    Raises InvalidInput, also on a network file system: locks there are not reliable (P50).
    """

    exclusive: Final = True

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
        """``with fence.write(term.token) as file: file.write(data)`` Replaces the file's contents by `data`, or leaves the file as it is.

        The fence accepts a token that is not below the highest accepted one. When the block raises, neither the file nor the fence
        changes. The block runs under the lock, so it may read the file first.

        Raises StaleToken, InvalidInput, StorageCorrupt, Overloaded, and EngineUnavailable (the lock was not free in time, or the disk
        is full): the file is unchanged. OutcomeUnknown: the system did not confirm that a rename is durable.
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
        """Raise the fence without a write, durably. Raises as `write` does."""
        with self.write(token, holder):
            pass

    def highest(self) -> int:
        """The highest token accepted so far; 0 before the first. Raises StorageCorrupt, EngineUnavailable."""
        return self._held().seen.token

    def refused(self) -> int:
        """How many writes were refused so far, by any process. Raises StorageCorrupt, EngineUnavailable."""
        return self._held().refused

    def _held(self) -> StoredFence:
        return read_fences(self._beside(".fence")).get(self._key, StoredFence())

    def _keep(self, fences: dict[str, StoredFence]) -> None:
        write_fences(self._beside(".fence"), fences)

    def _count(self, fences: dict[str, StoredFence]) -> None:
        try:
            self._keep(fences)
        except (EngineError, OutcomeUnknown) as error:  # the token is stale, whether it can be counted or not
            logger.warning("a refusal was not counted: %s", error)

    def _beside(self, suffix: str) -> Path:
        return self.path.with_name(self.path.name + suffix)


class Draft:
    """The file's new contents. Without any call of `write`, not even with ``b""``, the file stays as it is."""

    def __init__(self, path: Path, making: Path) -> None:
        self._path = path
        self._making = making
        self._fd = -1
        self._size = 0
        self._pid = os.getpid()

    def write(self, data: bytes) -> None:
        """Append to the new contents.

        Raises InvalidInput (too much, or a forked child) and EngineUnavailable (the disk takes no more).
        """
        if os.getpid() != self._pid:
            fix = "only the process that began the write goes on with it"
            raise InvalidInput("draft", "was begun by another process, before a fork", fix)
        self._size += len(data)
        if self._size > DRAFT_BYTES_MAX:
            raise InvalidInput("data", "is too much", f"at most {DRAFT_BYTES_MAX} bytes in one file")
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
                f"{self._path} is replaced, perhaps not durably: {error.strerror}"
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
        raise InvalidInput("path", f"{real.parent} is no directory", "make it first")
    if real.exists() and not real.is_file():
        raise InvalidInput("path", f"{real} is no regular file", "name a file, or one that is not there yet")
    refuse_network_file_system("path", real.parent)
    return real
