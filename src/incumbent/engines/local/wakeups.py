"""Wake-ups between processes: each binds a datagram socket in the directory, and a process that changes a group writes to all of them.

A datagram means "look again at everything you watch". So a full queue loses nothing: an unread datagram in it makes its reader look
after our change. A datagram also names the groups that changed, so that their watches wake without looking first.
"""

from __future__ import annotations

import errno
import socket
import struct
import zlib
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Final

from incumbent.system.datagrams import DatagramDirectory, open_datagrams
from incumbent.text import get_logger

logger = get_logger(__name__)

_REVISION: Final = struct.Struct(">Q")
_GROUP: Final = struct.Struct(">I")
GROUPS_MAX: Final = 64
"""How many groups one datagram names. Watches of other groups look."""
MESSAGES_READ_MAX: Final = 1024
"""Datagrams read at once, so that a flood cannot block the event loop."""
_DEAD = (errno.ECONNREFUSED,)  # the owner of this socket is dead
_GONE = (errno.ENOENT,)  # its owner closed it after we listed the directory
_FULL = (errno.EAGAIN, errno.ENOBUFS)  # loses nothing: see above


_MESSAGE_BYTES_MAX: Final = _REVISION.size + GROUPS_MAX * _GROUP.size


class WakeupSender:
    """Writes to all wake-up sockets of a directory."""

    def __init__(self, directory: Path) -> None:
        directory.mkdir(mode=0o700, exist_ok=True)
        self._directory = open_datagrams(directory)

    def bind(self) -> WakeupSocket:
        """Create a socket for this process. It receives every datagram that is sent after this returns."""
        return WakeupSocket(*self._directory.bind(), self._directory)

    def wake_all(self, revision: int, groups: Collection[str]) -> None:
        """Tell all processes that these groups changed at that revision. Removes the sockets of dead processes."""
        named = (_GROUP.pack(mark_of(group)) for group, _ in zip(groups, range(GROUPS_MAX), strict=False))
        message = _REVISION.pack(revision) + b"".join(named)
        for name in self._directory.names():
            try:
                self._directory.send(name, message)
            except OSError as error:
                if error.errno in _DEAD:
                    self._directory.remove(name)
                elif error.errno not in (*_GONE, *_FULL):
                    logger.warning(
                        "cannot notify %s: %s; that process will notice the change a few seconds later",
                        name,
                        error,
                    )

    def close(self) -> None:
        self._directory.close()


def mark_of(group: str) -> int:
    """A short hash of the group's name. Two groups with the same mark wake each other without need."""
    return zlib.crc32(group.encode(errors="surrogatepass"))


class WakeupSocket:
    """The wake-up socket of this process."""

    def __init__(self, box: socket.socket, name: str, directory: DatagramDirectory) -> None:
        self._box = box
        self._name = name
        self._prefix = directory.prefix_of(name)
        self._directory = directory.copy()

    def fileno(self) -> int:
        return self._box.fileno()

    def drain(self) -> Mapping[int, int]:
        """Read all datagrams. Returns, by the mark of each named group, the newest revision at which it changed."""
        found: dict[int, int] = {}
        for _ in range(MESSAGES_READ_MAX):
            try:
                datagram = self._box.recv(len(self._prefix) + _MESSAGE_BYTES_MAX)
            except BlockingIOError:
                break
            except OSError:  # Windows reports a datagram that is too long, and drops it
                continue
            message = datagram[len(self._prefix) :] if datagram.startswith(self._prefix) else b""
            if len(message) % _GROUP.size or len(message) < _REVISION.size:
                continue  # not from this engine: it wakes, and names no group
            (revision,) = _REVISION.unpack_from(message)
            for (mark,) in _GROUP.iter_unpack(message[_REVISION.size :]):
                found[mark] = max(found.get(mark, 0), revision)
        return found

    def close(self) -> None:
        self._box.close()
        self._directory.remove(self._name)
        self._directory.close()
