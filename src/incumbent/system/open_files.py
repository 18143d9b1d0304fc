"""Opens, reads, writes and locks files in the same way on every platform."""

import os
import stat
import sys
import threading
from contextlib import suppress
from pathlib import Path
from typing import Final

if sys.platform == "win32":
    from incumbent.system import native, windows

    NO_FOLLOW: Final = 0  # only administrators and developers may create links
    READ_AND_SYNC: Final = os.O_RDWR
    _position: Final = threading.Lock()
    _appending: Final = native.new_rlock()  # reentrant, because a signal handler may append too

    def open_file(path: Path, flags: int, mode: int = 0o666) -> int:  # noqa: ARG001  - files inherit permissions
        return windows.open_file(path, flags)

    def open_directory_lock(path: Path) -> int:
        return open_file(path / ".lock", os.O_RDWR | os.O_CREAT)

    def read_at(fd: int, length: int, offset: int) -> bytes:
        with _position:
            os.lseek(fd, offset, os.SEEK_SET)
            return os.read(fd, length)

    def write_at(fd: int, data: bytes | memoryview, offset: int) -> int:
        with _position:
            os.lseek(fd, offset, os.SEEK_SET)
            return os.write(fd, data)

    def append(fd: int, data: bytes) -> int:
        with _appending:  # the C library seeks to the end and writes in two steps
            return os.write(fd, data)

    def try_lock(fd: int) -> bool:
        return windows.try_lock(fd)

    def unlock(fd: int) -> None:
        windows.unlock(fd)

    def set_mode(fd: int, mode: int) -> None:
        pass

    def copy_access(fd: int, old: os.stat_result) -> None:
        pass

else:
    import fcntl
    import resource

    NO_FOLLOW: Final = os.O_NOFOLLOW
    READ_AND_SYNC: Final = os.O_RDONLY
    """The flag for a file that is only read and synced."""

    def open_file(path: Path, flags: int, mode: int = 0o666) -> int:
        """Open a file for bytes. It can be renamed or deleted while it is open, and programs do not inherit it."""
        return os.open(path, flags | os.O_CLOEXEC, mode)

    def open_directory_lock(path: Path) -> int:
        """A descriptor with which `try_lock` locks this directory."""
        return open_file(path, os.O_RDONLY | os.O_DIRECTORY)

    def read_at(fd: int, length: int, offset: int) -> bytes:
        return os.pread(fd, length, offset)

    def write_at(fd: int, data: bytes | memoryview, offset: int) -> int:
        return os.pwrite(fd, data, offset)

    def append(fd: int, data: bytes) -> int:
        """Write to a file in append mode. No other thread overwrites it, nor, except on Windows, another process."""
        return os.write(fd, data)

    def try_lock(fd: int) -> bool:
        """Lock the file until `unlock` or the close. Returns False if it is locked through another descriptor."""
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return False
        return True

    def unlock(fd: int) -> None:
        fcntl.flock(fd, fcntl.LOCK_UN)

    def set_mode(fd: int, mode: int) -> None:
        """On Windows a file has no mode, and keeps the permissions of its directory."""
        os.fchmod(fd, mode)

    def copy_access(fd: int, old: os.stat_result) -> None:
        """Give the file the mode of another one, and also its owner and group if this user may."""
        for owner, group in ((old.st_uid, -1), (-1, old.st_gid)):
            with suppress(PermissionError):
                os.fchown(fd, owner, group)
        set_mode(fd, stat.S_IMODE(old.st_mode))  # last, because a change of the owner clears some bits


def drop_cached(fd: int) -> None:
    """Make the next read come from the disk, where the platform can."""
    if sys.platform == "linux" and hasattr(os, "posix_fadvise"):
        os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_DONTNEED)


DESCRIPTORS_SCANNED_MAX: Final = 65536


def descriptors_max() -> int:
    """The limit on this process's open files. 0 if there is none."""
    if sys.platform == "win32":
        return 0
    else:
        return max(0, resource.getrlimit(resource.RLIMIT_NOFILE)[0])


def descriptors_of(file: os.stat_result) -> list[int]:
    """The descriptors by which this process has the file open."""
    try:
        candidates = [int(name) for name in os.listdir("/dev/fd")]  # noqa: PTH208  - only names are needed
    except OSError:  # Linux without /proc
        candidates = list(range(min(descriptors_max(), DESCRIPTORS_SCANNED_MAX)))
    found = list[int]()
    for fd in candidates:
        with suppress(OSError):
            if os.path.samestat(os.fstat(fd), file):
                found.append(fd)
    return found
