"""Decides when a leader that holds its lease but cannot commit should step down. PURE."""

from typing import Final

RETRY_TTLS: Final = 30
"""How long a replica keeps leading if nothing was committed since it last stepped down."""


class StallWatch:
    """Watches one log on one replica. Keep it across terms: that stops leadership from circling."""

    def __init__(self, ttl_s: float) -> None:
        self._ttl_s = ttl_s
        self._progress: tuple[int, int] | None = None  # epoch and commit point, while records wait
        self._since_s = 0.0
        self._yielded_at: int | None = None  # the commit point at that time

    def is_stalled(
        self, now_s: float, *, epoch: int, committed: int, end: int, outpaced: bool = False
    ) -> bool:
        """Call regularly while leading. True: step down, if a complete replica could do better.

        `outpaced`: a follower has stored what the leader's stalled disk has not, so it certainly does better.
        """
        progress = (epoch, committed) if committed < end else None
        if progress is None or progress != self._progress:
            self._progress, self._since_s = progress, now_s
        ttls = RETRY_TTLS if committed == self._yielded_at and not outpaced else 1
        return now_s - self._since_s > ttls * self._ttl_s

    def yielded(self, committed: int) -> None:
        """Record that this replica stepped down."""
        self._yielded_at = committed
