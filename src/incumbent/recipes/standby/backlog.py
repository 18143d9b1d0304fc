"""Decides whether a follower has applied enough of its log to take over now."""

from typing import Final

from incumbent.recipes.standby.replica import ReplicaState

BACKLOG_TTLS_MAX: Final = 0.2
"""A follower that needs longer than this to apply its records, or to finish a dump, is behind."""
UNCOMMITTED_MAX: Final = 8
"""Ignored, so that the first records of a new group don't cost a follower its place in the queue."""


class BacklogWatch:
    """Measures the backlog in time, because the cost of a record is unknown."""

    def __init__(self, ttl_s: float) -> None:
        self._limit_s = BACKLOG_TTLS_MAX * ttl_s
        self._keeps_up = False
        self._goal: tuple[int, float] | None = None  # a position, and the deadline for reaching it

    def is_current(self, state: ReplicaState, now_s: float, *, follows_in_sync: bool) -> bool:
        """Call regularly, and whenever the in-sync set changes."""
        if self._goal is None or not follows_in_sync:
            self._keeps_up &= follows_in_sync
            # A replica that has just joined may not know the commit point yet.
            assumed = 0 if self._keeps_up else state.log.end - UNCOMMITTED_MAX
            self._goal = max(state.committed, assumed), now_s + self._limit_s
        end, deadline_s = self._goal
        is_reached = state.applied >= min(end, state.log.end) and state.dumping_since_s is None
        if is_reached or now_s > deadline_s or not follows_in_sync:
            self._keeps_up, self._goal = is_reached and follows_in_sync, None
        return self._keeps_up or is_reached
