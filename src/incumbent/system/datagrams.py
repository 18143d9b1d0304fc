"""Datagram sockets that the processes of one host find through a private directory."""

import errno
import os
import secrets
import socket
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import Final, Protocol

from incumbent.system import native

LOOPBACK: Final = "127.0.0.1"
SWEEP_EVERY_S: Final = 1.0
LABEL_END: Final = "+"
"""The entry LABEL+NAME attaches a label to the socket NAME. A label begins with a letter."""


class DatagramDirectory(Protocol):
    """Each socket has a name in the directory. The owner must call `close`."""

    def bind(self, suffix: str = "") -> tuple[socket.socket, str]:
        """A new non-blocking socket, and its name, which ends with `suffix`."""
        ...

    def add_label(self, entry: str) -> None:
        """Create an entry that earlier releases neither remove nor reach. Raises OSError."""
        ...

    def names(self) -> list[str]:
        """The entries of sockets and labels."""
        ...

    def send(self, name: str, message: bytes) -> None:
        """Raises OSError without waiting. ConnectionRefusedError means that the socket's owner is dead."""
        ...

    def prefix_of(self, name: str) -> bytes:
        """What each datagram to this socket begins with. One that does not is from a stranger."""
        ...

    def remove(self, name: str) -> None: ...

    def copy(self) -> DatagramDirectory:
        """For `add_label` and `remove`, after this object was closed."""
        ...

    def close(self) -> None: ...


class LoopbackDatagrams:
    """UDP, for macOS, where a socket's path is short, and Windows.

    Every user can send to a port. So a name has a secret besides the port, and only readers of the directory know it.
    """

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._sender = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self._sender.setblocking(False)
        self._sweep_at_s = 0.0

    def bind(self, suffix: str = "") -> tuple[socket.socket, str]:
        box = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        try:
            box.setblocking(False)
            box.bind((LOOPBACK, 0))
            name = f"{box.getsockname()[1]}-{secrets.token_hex(16)}{suffix}"
            (self._directory / name).touch(0o600)
        except OSError:
            box.close()
            raise
        return box, name

    def add_label(self, entry: str) -> None:
        (self._directory / entry).touch(0o600, exist_ok=False)

    def names(self) -> list[str]:
        try:
            names = [path.name for path in self._directory.iterdir() if _port_of(path.name)]
        except FileNotFoundError:
            return []
        if time.monotonic() < self._sweep_at_s:
            return names
        self._sweep_at_s = time.monotonic() + SWEEP_EVERY_S
        dead = [name for name in names if _is_free(_port_of(name))]
        for name in dead:
            self.remove(name)
        return [name for name in names if name not in dead]

    def send(self, name: str, message: bytes) -> None:
        self._sender.sendto(self.prefix_of(name) + message, (LOOPBACK, _port_of(name)))

    def prefix_of(self, name: str) -> bytes:
        return os.fsencode(name)

    def remove(self, name: str) -> None:
        with suppress(OSError):  # another process is removing it
            (self._directory / name).unlink()

    def copy(self) -> DatagramDirectory:
        return LoopbackDatagrams(self._directory)

    def close(self) -> None:
        self._sender.close()


def _port_of(name: str) -> int:
    """0 for a file that is neither a socket's name nor its label."""
    digits = name.rpartition(LABEL_END)[2].partition("-")[0]
    return int(digits) if digits.isdecimal() and int(digits) < 1 << 16 else 0


def _is_free(port: int) -> bool:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        try:
            probe.bind((LOOPBACK, port))
        except OSError:
            return False
    return True


if sys.platform == "linux":

    class UnixDatagrams:
        """Addresses use /proc/self/fd, because the path of a socket has at most 107 bytes."""

        def __init__(self, directory_fd: int) -> None:
            self._directory_fd = directory_fd
            self._sender: socket.socket | None = None

        def bind(self, suffix: str = "") -> tuple[socket.socket, str]:
            name = f"{os.getpid()}-{secrets.token_hex(8)}{suffix}"
            box = _unix_socket()
            try:
                box.bind(self._address(name))
                self._sweep()  # only now: if our addresses didn't work, every socket would seem to be gone
            except OSError:
                box.close()
                raise
            return box, name

        def _sweep(self) -> None:
            """Remove the entries of dead processes, to which nobody may ever send. Connecting doesn't wake a live one."""
            with _unix_socket() as probe:
                for name in self.names():
                    result = probe.connect_ex(self._address(name.rpartition(LABEL_END)[2]))
                    if result in (errno.ECONNREFUSED, errno.ENOENT):
                        self.remove(name)

        def add_label(self, entry: str) -> None:
            os.symlink("nowhere", entry, dir_fd=self._directory_fd)

        def names(self) -> list[str]:
            return os.listdir(self._directory_fd)  # noqa: PTH208  - a path has no descriptor

        def open_sender(self) -> UnixDatagrams:
            """Done in advance, so that wake-ups still leave when no descriptor is free."""
            self._sender = _unix_socket()
            return self

        def send(self, name: str, message: bytes) -> None:
            assert self._sender is not None
            self._sender.sendto(message, self._address(name))

        def prefix_of(self, name: str) -> bytes:  # noqa: ARG002  - the directory keeps strangers out
            return b""

        def remove(self, name: str) -> None:
            with suppress(OSError):  # another process removed it
                os.unlink(name, dir_fd=self._directory_fd)

        def copy(self) -> DatagramDirectory:
            return UnixDatagrams(os.dup(self._directory_fd))

        def close(self) -> None:
            if self._sender is not None:
                self._sender.close()
            native.close(self._directory_fd)

        def _address(self, name: str) -> str:
            return f"/proc/self/fd/{self._directory_fd}/{name}"

    def _unix_socket() -> socket.socket:
        made = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        made.setblocking(False)
        return made


def open_datagrams(directory: Path) -> DatagramDirectory:
    if sys.platform == "linux":
        return UnixDatagrams(os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)).open_sender()
    else:
        return LoopbackDatagrams(directory)
