"""Replaces a file in one step, so that readers see either the old contents or the new ones, also after a crash."""

import os
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import Final

from incumbent.system import native
from incumbent.system.open_files import open_file

IN_USE_ATTEMPTS_MAX: Final = 50
IN_USE_PAUSE_S: Final = 0.02


class RenameNotDurable(OSError):
    """The file was replaced, but a power cut may bring the old one back."""


def write_atomically(
    path: Path, *parts: bytes, mode: int = 0o666, durable: bool = True, unfinished: Path | None = None
) -> None:
    """Write `parts` to `unfinished` (``path.new`` by default), and rename that to `path`.

    The umask applies to `mode`. Without `durable` nothing is synced, so the file outlives the process but perhaps not
    the machine. Concurrent writers need a lock, or an `unfinished` path each.

    Raises RenameNotDurable. After any other OSError, `path` is unchanged.
    """
    unfinished = unfinished or path.with_name(path.name + ".new")
    # A leftover file would keep its permissions, and a link would be followed.
    unfinished.unlink(missing_ok=True)
    fd = open_file(unfinished, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode)
    try:
        with os.fdopen(fd, "wb") as file:
            file.writelines(parts)
            if durable:
                file.flush()
                sync(fd)
        move_into_place(unfinished, path, durable=durable)
    except OSError:
        with suppress(OSError):
            unfinished.unlink()
        raise


def move_into_place(unfinished: Path, path: Path, *, durable: bool = True) -> None:
    """The last step of `write_atomically`, for callers that write and sync `unfinished` themselves. Raises the same errors."""
    _replace(unfinished, path)
    if durable:
        try:
            fsync_directory(path.parent)
        except OSError as error:
            raise RenameNotDurable(*error.args) from error


if sys.platform == "win32":
    from incumbent.system import windows

    def sync(fd: int) -> None:
        os.fsync(fd)

    def fsync_directory(path: Path) -> None:
        """Windows has no documented call for this. Renames are written through instead."""

    def link_into_place(unfinished: Path, path: Path) -> None:
        windows.move_file(unfinished, path, replace=False)

    def _replace(unfinished: Path, path: Path) -> None:
        """Windows cannot replace a file while a reader or a virus scanner has it open."""
        for _ in range(IN_USE_ATTEMPTS_MAX - 1):
            with suppress(PermissionError):
                return windows.move_file(unfinished, path, replace=True)
            time.sleep(IN_USE_PAUSE_S)
        return windows.move_file(unfinished, path, replace=True)

else:
    import fcntl

    def sync(fd: int) -> None:
        """Make a file durable, with its length."""
        # On macOS, fsync does not flush the drive's own cache.
        full_sync = getattr(fcntl, "F_FULLFSYNC", None)
        if full_sync is None:
            os.fsync(fd)
        else:
            fcntl.fcntl(fd, full_sync)

    def fsync_directory(path: Path) -> None:
        """Make new, renamed and deleted files of this directory durable."""
        fd = open_file(path, os.O_RDONLY | os.O_DIRECTORY)
        try:
            sync(fd)
        finally:
            native.close(fd)

    def link_into_place(unfinished: Path, path: Path) -> None:
        """Give a file the name `path`, or raise FileExistsError. The caller deletes `unfinished` if it is still there."""
        os.link(unfinished, path)

    def _replace(unfinished: Path, path: Path) -> None:
        unfinished.rename(path)
