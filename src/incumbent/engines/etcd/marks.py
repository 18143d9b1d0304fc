"""Decide when a session replaces the marks of the groups that it left with a single one. PURE.

A mark makes a delayed join void (`Groups.join`). The single mark does that for all groups, so joins in flight
at that moment have to be repeated. The more calls are in flight, the less often it is written.
"""

from typing import Final

from incumbent.ids import LeaseId
from incumbent.system.recent import Recent

MARKS_PER_CALL: Final = 16
SESSIONS_MAX: Final = 4096


class LeftMarks:
    """Counts only for sessions that joined through this engine: earlier releases don't check the single mark."""

    def __init__(self) -> None:
        self._counts = Recent[LeaseId, int](SESSIONS_MAX)

    def joining(self, lease: LeaseId) -> None:
        self._counts[lease] = self._counts.get(lease, 0)

    def take_due(self, lease: LeaseId, in_flight: int) -> int:
        """The number of marks that the next leave should replace; 0 if it adds one. `add` them if it fails."""
        count = self._counts.get(lease, 0)
        if count < MARKS_PER_CALL * in_flight:
            return 0
        self._counts[lease] = 0
        return count

    def add(self, lease: LeaseId, count: int) -> None:
        if lease in self._counts:
            self._counts[lease] += count

    def forget(self, lease: LeaseId) -> None:
        self._counts.pop(lease, None)
