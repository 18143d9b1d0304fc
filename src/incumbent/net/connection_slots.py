"""A limited number of connections, in which a newcomer can replace another connection.

If newcomers were refused instead, silent connections could block a port for everyone. A connection keeps its slot until it shows that a
member uses it. Then the server removes it from the slots, and no newcomer can close it.
"""

import socket
import threading
import time
from collections import Counter
from collections.abc import Hashable
from contextlib import suppress
from typing import Final, NamedTuple

GRACE_S: Final = 0.1
"""A connection is safe from newcomers for this long. Else members that connect at the same time, as after a restart, would replace each
other, and none would finish its TLS handshake."""


class ConnectionSlot(NamedTuple):
    sock: socket.socket
    host: str
    since_s: float


class ConnectionSlots:
    """At most `most` connections. A newcomer replaces the oldest connection of the host that has the most. Thread-safe."""

    def __init__(self, most: int) -> None:
        self._most = most
        self._lock = threading.Lock()
        self._slots: dict[Hashable, ConnectionSlot] = {}  # oldest first

    def __len__(self) -> int:
        return len(self._slots)

    def wait_s(self) -> float:
        """How long until a newcomer can get a slot. `add` does not wait for it."""
        with self._lock:
            if len(self._slots) < self._most:
                return 0.0
            return max(0.0, self._slots[self._next_to_close()].since_s + GRACE_S - time.monotonic())

    def add(self, key: Hashable, sock: socket.socket, host: str) -> bool:
        """Returns whether another connection was closed for this one."""
        is_full = len(self._slots) >= self._most and self.close_one()
        with self._lock:
            self._slots[key] = ConnectionSlot(sock, host, time.monotonic())
        return is_full

    def remove(self, key: Hashable) -> ConnectionSlot | None:
        """The connection has ended, or a member uses it."""
        with self._lock:
            return self._slots.pop(key, None)

    def restart(self, key: Hashable) -> None:
        """The connection was answered and can send another request: its time limit begins again."""
        if (slot := self.remove(key)) is not None:
            self.add(key, slot.sock, slot.host)

    def close_one(self) -> bool:
        """Close a connection to make room. Returns False if there is none."""
        with self._lock:
            if self._slots:
                _close(self._slots.pop(self._next_to_close()))
                return True
            return False

    def close_older_than(self, seconds: float) -> None:
        """The limit is for a whole request. A client cannot extend it by sending a byte now and then."""
        with self._lock:
            since_s = time.monotonic() - seconds
            for key in [key for key, slot in self._slots.items() if slot.since_s < since_s]:
                _close(self._slots.pop(key))

    def _next_to_close(self) -> Hashable:
        # A host that floods the port loses its own connections first. Connections of other hosts stay, even on a slow network.
        busiest, _ = Counter(slot.host for slot in self._slots.values()).most_common(1)[0]
        return next(key for key, slot in self._slots.items() if slot.host == busiest)


def _close(slot: ConnectionSlot) -> None:
    """The server of the connection reads the end of the stream, and closes the socket."""
    with suppress(OSError):  # it has just closed
        slot.sock.shutdown(socket.SHUT_RDWR)
