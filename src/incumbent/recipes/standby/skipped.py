"""Limits how much of the log a replica keeps because it skipped snapshots. PURE."""

from collections import deque
from typing import Final

SKIPPED_RECORDS_MAX: Final = 2_000_000
SKIPPED_BYTES_MAX: Final = 512 << 20


class SkippedSnapshots:
    """The positions since a replica's newest snapshot at which it took none."""

    def __init__(self) -> None:
        self._intervals: deque[tuple[int, int, int]] = deque()  # start, end and bytes of the records
        self._bytes = 0

    def add(self, start: int, end: int, size: int) -> None:
        self._intervals.append((start, end, size))
        self._bytes += size

    def cover(self, end: int) -> None:
        """The replica now has a snapshot of the records below `end`."""
        while self._intervals and self._intervals[0][1] <= end:
            self._bytes -= self._intervals.popleft()[2]

    @property
    def is_full(self) -> bool:
        """Whether the replica must take the next snapshot, even if that delays responses."""
        records = self._intervals[-1][1] - self._intervals[0][0] if self._intervals else 0
        return records >= SKIPPED_RECORDS_MAX or self._bytes >= SKIPPED_BYTES_MAX
