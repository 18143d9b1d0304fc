"""Decides when to check that the address in the URL still leads to the same primary.

An open connection stays on the old primary when a name or a proxy moves, and the old primary keeps confirming renewals. Its only
sign of the failover is that the promoted replica no longer follows it.
"""

from typing import Final

from incumbent.system.clock import BoottimeClock

DOUBT_S: Final = 300.0
"""How long after a replica left the address is expected to move. After that, the replica counts as removed."""
CHECK_EVERY_S: Final = 30.0
"""How often the address is checked anyway. A client that connected after the promotion has missed that sign."""


class ReplicaCount:
    """The replicas of one primary."""

    def __init__(self) -> None:
        self._expected = 1  # a server that replicates has had a replica, perhaps before this client connected
        self._missing_since_ns: int | None = None
        self._now_ns = BoottimeClock().now_ns
        self._checked_ns = self._now_ns()

    def needs_check(self, replicas: int) -> bool:
        """Whether to check the address now. Takes the same number as `is_short`."""
        is_due = replicas >= 0 and self._now_ns() - self._checked_ns >= CHECK_EVERY_S * 1e9
        if is_due:
            self._checked_ns = self._now_ns()
        return self.is_short(replicas) or is_due

    def is_short(self, replicas: int) -> bool:
        """Record the number that the primary reports, and return whether one is missing. Negative: it doesn't replicate."""
        if 0 <= replicas < self._expected:
            if self._missing_since_ns is None:
                self._missing_since_ns = self._now_ns()
            if self._now_ns() - self._missing_since_ns < DOUBT_S * 1e9:
                return True
        self._expected, self._missing_since_ns = (replicas if replicas >= 0 else 1), None
        return False
