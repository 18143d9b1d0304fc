"""The counters of a driver, for metrics. No decision depends on them."""

from bisect import bisect_left
from collections import Counter, deque
from dataclasses import dataclass, field
from typing import Final

BUCKETS_MS: Final = (1, 2, 5, 10, 25, 50, 75, 100, 150, 200, 300, 500, 1000, 2500, 10_000)
PEAK_S: Final = 60
"""How long a peak is reported. Scraping at least this often misses none."""
_BUCKETS_NS: Final = tuple(ms * 1_000_000 for ms in BUCKETS_MS)
_NS_PER_S: Final = 1_000_000_000


class Timings:
    """A histogram of durations, and their recent peak. Reading changes neither."""

    def __init__(self) -> None:
        self.counts = [0] * (len(BUCKETS_MS) + 1)  # the last is for durations above all buckets
        self.total_ns = 0
        self._peaks = deque[tuple[int, int]](maxlen=PEAK_S + 1)  # a second, and its longest duration
        self._began_ns: int | None = None

    def begin(self, now_ns: int) -> None:
        """Until the next `add`, the time since now counts for the peak. Otherwise a write that hangs would never show."""
        self._began_ns = now_ns

    def add(self, duration_ns: int, now_ns: int) -> None:
        self._began_ns = None
        self.counts[bisect_left(_BUCKETS_NS, duration_ns)] += 1
        self.total_ns += duration_ns
        second = now_ns // _NS_PER_S
        if not self._peaks or self._peaks[-1][0] != second:
            self._peaks.append((second, duration_ns))
        elif duration_ns > self._peaks[-1][1]:
            self._peaks[-1] = (second, duration_ns)

    def peak_ns(self, now_ns: int) -> int:
        """The longest duration that ended in the last PEAK_S seconds, or hasn't ended yet."""
        oldest = now_ns // _NS_PER_S - PEAK_S
        ended_ns = max((longest for second, longest in self._peaks if second >= oldest), default=0)
        return max(ended_ns, self.unfinished_ns(now_ns) or 0)

    def unfinished_ns(self, now_ns: int) -> int | None:
        """The time since `begin`, unless that duration has ended."""
        return None if self._began_ns is None else now_ns - self._began_ns


@dataclass(slots=True)
class DriverMetrics:
    refused: Counter[str] = field(default_factory=Counter)  # requests, by reason
    dropped: Counter[str] = field(default_factory=Counter)  # messages and requests that did not fit, by kind
    renewals: int = 0  # sent to this voter
    commands: int = 0  # sent to this voter
    reads: int = 0  # sent to this voter
    relayed: int = 0  # requests that this voter took to pass to the leader
    writes: Timings = field(default_factory=Timings)  # of the records that were made durable
    silences: Timings = field(default_factory=Timings)  # between two messages of the same leader
    heard_ns: int | None = (
        None  # when the leader's last message arrived; None without a leader, or before its first message
    )
    leaderless_ns: int = 0  # the time without a known leader, up to the last change
    leaderless_since_ns: int | None = None  # None while a leader is known

    def heard(self, now_ns: int) -> None:
        """A message of the leader arrived."""
        if self.heard_ns is not None:
            self.silences.add(now_ns - self.heard_ns, now_ns)
        self.heard_ns = now_ns

    def led(self, *, known: bool, now_ns: int) -> None:
        """Another leader is known, or none."""
        self.heard_ns = None
        if self.leaderless_since_ns is not None:
            self.leaderless_ns += now_ns - self.leaderless_since_ns
        self.leaderless_since_ns = None if known else now_ns

    def leaderless_ns_at(self, now_ns: int) -> int:
        """The whole time without a known leader, up to now."""
        since_ns = self.leaderless_since_ns
        return self.leaderless_ns + (0 if since_ns is None else now_ns - since_ns)
