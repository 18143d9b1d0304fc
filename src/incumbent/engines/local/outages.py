"""Gives sessions another lease after an outage of writes that this process has noticed.

Nobody can renew while the disk is full, or while a process stalls with the write lock. So a process whose write has failed
or was slow extends the affected sessions before it expires any. Extending one whose time has passed is safe, because whoever
acts on an expiry deletes the session first.

An outage may have begun right after this process's last renewal, however late it was noticed. It affects a session if it
may have lasted for half of its lease, and was still noticed after the first half. A holder survives any other.

A process can't tell an outage from losing the race for the lock, and many processes can lose it in turn. So the table `grace`
records each extension, and a session gets no other until it has renewed.
"""

import sqlite3
from collections.abc import Callable
from pathlib import Path
from typing import Final

from incumbent.engines.expiry import GAP_PARTS

SLOW_WRITE_NS: Final = 250_000_000
"""A write that takes this long may have waited for the end of an outage."""

_AFFECTED: Final = """
SELECT secret, ttl_ns + release_delay_ns AS lease_ns FROM session
WHERE NOT dead
    AND :noticed - :renewed >= lease_ns / :parts
    AND :noticed - (ends_ns - lease_ns) >= lease_ns / :parts
    AND NOT EXISTS (SELECT 1 FROM grace WHERE secret = session.secret AND ends_ns = session.ends_ns)
"""

# When a write last failed or was slow, by directory. It outlives an engine, because each attempt to connect creates a new one.
_noticed_ns: Final[dict[Path, int]] = {}


def notice_outage(directory: Path, now_ns: int) -> None:
    _noticed_ns[directory] = now_ns


class LocalOutages:
    """Belongs to one connection. Runs no statement unless an outage was noticed since its last renewal."""

    def __init__(self, connection: sqlite3.Connection, directory: Path, now_ns: Callable[[], int]) -> None:
        self._connection = connection
        self._directory = directory
        self._now_ns = now_ns
        self._renewed_ns = 0

    def notice_if_slow(self, began_ns: int) -> None:
        now_ns = self._now_ns()
        if now_ns - began_ns >= SLOW_WRITE_NS:
            notice_outage(self._directory, now_ns)

    def renewed(self, began_ns: int) -> None:
        """Only a renewal ends an outage, because a transaction that changes nothing also commits on a full disk."""
        self._renewed_ns = began_ns

    def affected_sessions(self) -> list[tuple[bytes, int]]:
        """The secret and the lease of each."""
        noticed_ns = _noticed_ns.get(self._directory, 0)
        if noticed_ns <= self._renewed_ns:
            return []
        values = {"noticed": noticed_ns, "renewed": self._renewed_ns, "parts": GAP_PARTS}
        return self._connection.execute(_AFFECTED, values).fetchall()

    def extend_sessions(self) -> None:
        """Call this inside a write transaction."""
        affected = self.affected_sessions()
        if not affected:
            return
        now_ns = self._now_ns()
        rows = [(now_ns + lease_ns, secret) for secret, lease_ns in affected]
        self._connection.executemany("UPDATE session SET ends_ns = ? WHERE secret = ?", rows)
        self._connection.executemany("INSERT OR REPLACE INTO grace (ends_ns, secret) VALUES (?, ?)", rows)
        self._connection.execute("DELETE FROM grace WHERE secret NOT IN (SELECT secret FROM session)")
