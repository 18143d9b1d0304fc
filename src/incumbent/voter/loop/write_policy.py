"""Decides whether a write to disk runs on a thread or in the event loop.

To pass a write to a thread takes about as long as a fast disk needs for the write. So a small write runs in the event loop while the disk is
known to be fast. The risk is a write that suddenly takes long: it blocks the loop, no heartbeat leaves, and the others may elect another
leader. That can happen only once in a row, because the disk must prove again that it is fast.
"""

from typing import Final

from incumbent.consensus.api import DurableRecord

FAST_NS_MAX: Final = 5_000_000
"""A faster write counts as fast. Even a fast disk has such outliers when the CPUs are busy. This is a tenth of the default heartbeat interval."""
MEAN_NS_MAX: Final = 2_000_000
"""A disk whose recent writes take this long on average gains little from the event loop, and would delay reads and renewals."""
FAST_WRITES_MIN: Final = 32
"""The number of fast writes in a row after which the disk counts as fast."""
ENTRIES_MAX: Final = 4
"""A record with more entries shows that many clients are waiting. Then the event loop should serve them, not wait for the disk."""
BYTES_MAX: Final = 64 * 1024


class WritePolicy:
    """The policy for one disk."""

    def __init__(self) -> None:
        self._fast = 0  # fast writes in a row
        self._mean_ns = 0  # a moving average

    def took(self, duration_ns: int) -> None:
        """Record the duration of a write."""
        self._fast = self._fast + 1 if duration_ns < FAST_NS_MAX else 0
        self._mean_ns += (min(duration_ns, FAST_NS_MAX) - self._mean_ns) // FAST_WRITES_MIN

    def in_loop(self, record: DurableRecord) -> bool:
        """Whether this write should run in the event loop."""
        return (
            self._fast >= FAST_WRITES_MIN
            and self._mean_ns < MEAN_NS_MAX
            and len(record.entries) <= ENTRIES_MAX
            and record.snapshot is None
            and not record.pieces
            and sum(len(entry.data or entry.tag) for entry in record.entries) <= BYTES_MAX
        )
