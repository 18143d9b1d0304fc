"""The calls that write to a disk, or make a write durable."""

import os
from pathlib import Path
from typing import Final

from incumbent.errors import InvalidInput
from incumbent.system.atomic_file import fsync_directory, sync
from incumbent.system.open_files import drop_cached, try_lock, write_at

__all__ = ["fsync_directory", "lock_file", "read_from_disk", "sync", "sync_data", "write_all", "write_zeros"]

ZEROS_BYTES: Final = 4 * 1024 * 1024
"""Files are extended with zeros in steps of this size. So most writes do not change a file's length."""
_ZEROS: Final = memoryview(bytes(ZEROS_BYTES))
"""Pages that are only read take no memory. A new buffer for each step would stay in the allocator's heap."""


def write_all(fd: int, data: bytes | bytearray | memoryview, offset: int) -> None:
    view = memoryview(data)
    while view:
        written = write_at(fd, view, offset)
        view, offset = view[written:], offset + written


def write_zeros(fd: int, size: int, offset: int) -> None:
    for done in range(0, size, len(_ZEROS)):
        write_all(fd, _ZEROS[: size - done], offset + done)


def sync_data(fd: int) -> None:
    """Make the written data of a file durable, but not a new length."""
    if hasattr(os, "fdatasync"):
        os.fdatasync(fd)
    else:
        sync(fd)


def read_from_disk(fd: int) -> bytes:
    """The content of a file as it is on the DISK.

    A killed process can leave data in the page cache that is not on the disk yet. It must be made durable before it is used, because an entry
    that was read is acknowledged and not written again. After a failed fsync the cache can hold data that the disk never gets. So the cache is
    dropped before reading.
    """
    sync(fd)
    drop_cached(fd)
    with open(fd, "rb", closefd=False) as file:
        file.seek(0)
        return file.read()


def lock_file(fd: int, path: Path) -> None:
    """Lock a file or directory for as long as `fd` is open.

    Raises InvalidInput if another process holds the lock.
    """
    if not try_lock(fd):
        raise InvalidInput(
            "data_dir",
            f"{path} is in use by another process",
            "stop that process and its children, or use another directory",
        )
