"""The counters of a driver, for metrics. No decision depends on them."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field


@dataclass(slots=True)
class DriverMetrics:
    refused: Counter[str] = field(default_factory=Counter)  # requests, by reason
    dropped: Counter[str] = field(default_factory=Counter)  # messages and requests that did not fit, by kind
    renewals: int = 0  # sent to this voter
    commands: int = 0  # sent to this voter
    reads: int = 0  # sent to this voter
    writes: int = 0  # records made durable
    writes_ns: int = 0  # the time that they took
    longest_write_ns: int = 0  # since `take_longest_write_ns`
    longest_silence_ns: int = 0  # of the leader, while it was one, since `take_longest_silence_ns`
    heard_ns: int | None = (
        None  # when the leader's last message arrived; None without a leader, or before its first message
    )
    leaderless_ns: int = 0  # the time without a known leader, up to the last change
    leaderless_since_ns: int | None = None  # None while a leader is known

    def written(self, duration_ns: int) -> None:
        self.writes += 1
        self.writes_ns += duration_ns
        self.longest_write_ns = max(self.longest_write_ns, duration_ns)

    def take_longest_write_ns(self) -> int:
        """The longest write since the last call."""
        longest, self.longest_write_ns = self.longest_write_ns, 0
        return longest

    def heard(self, now_ns: int) -> None:
        """A message of the leader arrived."""
        if self.heard_ns is not None:
            self.longest_silence_ns = max(self.longest_silence_ns, now_ns - self.heard_ns)
        self.heard_ns = now_ns

    def take_longest_silence_ns(self) -> int:
        """The longest silence of a leader since the last call."""
        longest, self.longest_silence_ns = self.longest_silence_ns, 0
        return longest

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
