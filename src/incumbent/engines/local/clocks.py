"""Ensures that all sessions in a directory use one clock, and that only a process with that clock expires them.

A time namespace adds a constant offset to BOOTTIME. Containers usually have different namespaces with the same offset, and
the kernel reuses a namespace's number. So each session records its offset, and processes compare those.

Releases up to 0.6.0 record no offset, and only open a session if `meta.time_namespace` is their own. That column therefore
keeps its value while a session of that namespace remains, and then passes to the namespace of another session.
"""

import sqlite3
from typing import Final

from incumbent.engines.local.boot import HOST_TIME_NAMESPACE, Boot
from incumbent.errors import Unsupported

DIFFERENT_CLOCK: Final = (
    "url: this directory has sessions from a time namespace whose clock differs from this one's. "
    "Give all processes the same boot time offset, or use separate directories"
)
UNKNOWN_CLOCK: Final = (
    "url: this directory has sessions from another time namespace, and the clocks cannot be compared. "
    "Upgrade or stop the processes of incumbent 0.6.0 or earlier there, and retry after their TTL"
)


class DirectoryClock:
    """Call the methods that write inside a write transaction."""

    def __init__(self, connection: sqlite3.Connection, boot: Boot) -> None:
        self._connection = connection
        self._boot = boot

    def is_ours(self) -> bool:
        """Whether this process can compare the stored times with its own clock."""
        return self._ahead_ns() == 0

    def adopt(self, now_ns: int) -> None:
        """Convert the stored times to this process's clock. Raises Unsupported while another clock has a live session."""
        ahead_ns = self._ahead_ns()
        if ahead_ns == 0:
            return
        if ahead_ns is None:
            self._convert_unknown(now_ns)
        else:
            self._convert_known(now_ns, ahead_ns)
        self._connection.execute("UPDATE meta SET time_namespace = ?", (self._boot.time_namespace,))
        self._connection.execute("DELETE FROM session_clock")
        for (secret,) in self._connection.execute("SELECT secret FROM session").fetchall():
            self.record(secret)

    def record(self, secret: bytes) -> None:
        """Record that a session uses this process's clock."""
        if self._boot.offset_ns is not None:
            self._connection.execute(
                "INSERT INTO session_clock VALUES (?, ?, ?)",
                (secret, self._boot.time_namespace, self._boot.offset_ns),
            )
        self._connection.execute(
            "UPDATE meta SET time_namespace = ? WHERE NOT EXISTS (SELECT 1 FROM session WHERE secret != ?)",
            (self._boot.time_namespace, secret),
        )

    def _ahead_ns(self) -> int | None:
        """How far the sessions' clock is ahead of this process's, or None if that is unknown."""
        found = self._connection.execute(
            "SELECT time_namespace, (SELECT offset_ns FROM session_clock LIMIT 1)"
            " FROM meta WHERE boot = ? AND EXISTS (SELECT 1 FROM session)",
            (self._boot.id,),
        ).fetchone()
        if found is None:
            return 0
        namespace, offset_ns = found
        if offset_ns is None and namespace == HOST_TIME_NAMESPACE:
            offset_ns = 0
        if offset_ns is not None and self._boot.offset_ns is not None:
            return int(offset_ns) - self._boot.offset_ns
        # A number is only reused after all processes of its former namespace have ended.
        return 0 if namespace == self._boot.time_namespace else None

    def _convert_known(self, now_ns: int, ahead_ns: int) -> None:
        live = self._connection.execute("SELECT 1 FROM session WHERE ends_ns > ?", (now_ns + ahead_ns,))
        if live.fetchall():
            raise Unsupported(DIFFERENT_CLOCK)
        # No outage may extend them, because their holders would renew them by the other clock.
        self._connection.execute("UPDATE session SET ends_ns = ends_ns - ?, dead = 1", (ahead_ns,))

    def _convert_unknown(self, now_ns: int) -> None:
        """Sessions that look expired on both our clock and the host's could still be live on a third.

        So they can't be renewed any more, but keep their places for a whole lease.
        """
        host_ns = now_ns - (self._boot.offset_ns or 0)
        live = self._connection.execute(
            "SELECT 1 FROM session WHERE ends_ns > ? OR ends_ns - ? BETWEEN 0 AND ttl_ns + release_delay_ns",
            (now_ns, host_ns),
        )
        if live.fetchall():
            raise Unsupported(UNKNOWN_CLOCK)
        self._connection.execute(
            "UPDATE session SET dead = 1, ends_ns = ? + ttl_ns + release_delay_ns", (now_ns,)
        )
