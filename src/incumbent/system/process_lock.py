"""A lock on a file that ends only when this process has ended.

flock(2) lasts as long as anything refers to the open file. A file descriptor is not safe enough: a daemon closes all its descriptors and
lives on without the lock, and a forked child keeps an inherited descriptor after its parent has died. So a memory mapping holds the file.
The kernel removes it after the last thread has ended, or when the process runs another program (exec). A forked child does not get it
(madvise(2), MADV_DONTFORK). So a process that gets the lock knows that no code of the former holder still runs.
"""

import ctypes
from pathlib import Path
from typing import Final

from incumbent.errors import Unsupported
from incumbent.system import native
from incumbent.system.linux import fcntl, is_linux, os

_PROT_NONE: Final = 0
_MAP_PRIVATE: Final = 2
_MADV_DONTFORK: Final = 10
_MAP_FAILED: Final = ctypes.c_void_p(-1).value
_LENGTH_BYTES: Final = 1  # the kernel maps a whole page; it is never read
_PID_BYTES_MAX: Final = 20


class ProcessLock:
    """Made by `take`. It lasts until `release`, or until the process ends."""

    def __init__(self, libc: ctypes.CDLL, address: int, inode: tuple[int, int]) -> None:
        self.inode: Final = inode
        """The device and inode number of the locked file. No other file has them while it is locked, even if it was deleted."""
        self._libc = libc
        self._address = address
        self._pid = os.getpid()

    @classmethod
    def take(cls, path: Path) -> ProcessLock | None:
        """Returns None if a process holds the lock, this one or another. Makes the file if it is missing, readable by this user only. To exclude others, the file
        must never be deleted: a process that locks a new file of the same name would exclude nobody.

        Raises OSError if the file cannot be made, locked or mapped; Unsupported if the platform has no such mapping.
        """
        if not is_linux():
            raise Unsupported("only Linux can tie a lock to a process's memory")
        fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW | os.O_CLOEXEC, 0o600)
        try:
            try:
                fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                return None
            here = os.fstat(fd)
            if not _is_at(path, here):
                return (
                    None  # the file was deleted before it was locked, so this lock excludes no other process
                )
            os.ftruncate(fd, 0)
            os.pwrite(fd, b"%d\n" % os.getpid(), 0)
            libc = _libc()
            lock = cls(libc, _map(libc, fd), (here.st_dev, here.st_ino))
        finally:
            native.close(fd)  # from now on only the mapping refers to the file
        if not _is_held(path):
            lock.release()
            raise Unsupported(
                "this system releases a lock when its descriptor is closed, even if the file is still mapped"
            )
        return lock

    def release(self) -> None:
        """End the lock. Does nothing in a forked child, where the mapping does not exist."""
        if self._address and os.getpid() == self._pid:
            self._libc.munmap(self._address, _LENGTH_BYTES)
            self._address = 0


def is_abandoned(path: Path, inode: tuple[int, int]) -> bool:
    """Whether the lock on this very file has ended although the file is still in place. An error proves nothing."""
    try:
        fd = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC)
    except OSError:
        return False
    try:
        fcntl.flock(fd, fcntl.LOCK_SH | fcntl.LOCK_NB)  # shared, so that two checks don't block each other
        opened = os.fstat(fd)
        return (opened.st_dev, opened.st_ino) == inode and _is_at(path, opened)
    except OSError:
        return False
    finally:
        native.close(fd)


def holder_of(path: Path) -> str:
    """The pid that the holder wrote into the file, as text for people. It decides nothing. "" if there is none."""
    try:
        with path.open("rb") as file:
            pid = file.read(_PID_BYTES_MAX).strip()
    except OSError:
        return ""
    return pid.decode() if pid.isdigit() else ""


def _is_at(path: Path, locked: os.stat_result) -> bool:
    try:
        return bool(os.path.samestat(path.lstat(), locked))
    except FileNotFoundError:
        return False


def _is_held(path: Path) -> bool:
    """Check that the mapping really holds the lock: some systems only look like Linux."""
    fd = os.open(path, os.O_RDWR | os.O_NOFOLLOW | os.O_CLOEXEC)
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    finally:
        native.close(fd)
    return False


def _map(libc: ctypes.CDLL, fd: int) -> int:
    address: int | None = libc.mmap(None, _LENGTH_BYTES, _PROT_NONE, _MAP_PRIVATE, fd, 0)
    if address is None or address == _MAP_FAILED:
        raise OSError(ctypes.get_errno(), "mmap")
    if libc.madvise(address, _LENGTH_BYTES, _MADV_DONTFORK) != 0:
        error = ctypes.get_errno()
        libc.munmap(address, _LENGTH_BYTES)
        raise OSError(error, "madvise")
    return address


def _libc() -> ctypes.CDLL:
    libc = ctypes.CDLL(None, use_errno=True)
    size, integer, address = ctypes.c_size_t, ctypes.c_int, ctypes.c_void_p
    libc.mmap.argtypes = (address, size, integer, integer, integer, ctypes.c_long)
    libc.mmap.restype = address
    libc.madvise.argtypes = (address, size, integer)
    libc.munmap.argtypes = (address, size)
    return libc
