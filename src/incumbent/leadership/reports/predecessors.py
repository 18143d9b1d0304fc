"""What a waiting candidate has seen of the leaders before it. The history uses this to bound an end that nobody reported."""

from typing import Final

from incumbent.leadership.core.keepalive import SessionKeepalive
from incumbent.leadership.core.lease import NS_PER_MS, NS_PER_S
from incumbent.leadership.state.history import Watched
from incumbent.system.recent import Recent

TOKENS_MAX: Final = 4
"""Several candidates can die together, and each of them is first for a while."""
EXPIRY_LATE_NS: Final = NS_PER_S
"""Servers look for expired sessions at intervals."""


class Predecessors:
    """The observations of one attempt to be elected."""

    __slots__ = ("_first", "_seen")

    def __init__(self) -> None:
        self._first: int | None = None
        # By token: from when and until when it was first.
        self._seen = Recent[int, tuple[int, int]](TOKENS_MAX)

    def saw(self, token: int | None, now_ns: int) -> None:
        """The member with this token is first."""
        self._first = token
        if token is not None:
            self._seen[token] = (self._seen.get(token, (now_ns,))[0], now_ns)

    def woken(self, now_ns: int) -> None:
        """A watch of the whole queue has reported no change until now."""
        self.saw(self._first, now_ns)

    def watched(self, keepalive: SessionKeepalive, now_ns: int) -> dict[int, Watched]:
        """Return, by token, how long ago each leader was watched without interruption.

        Sessions outlast their TTL while the engine is down, so the time around a failed renewal doesn't count.
        """
        ttl_ns = keepalive.lease.ttl_ns
        # This process may have been too busy to notice a change, for as long as its renewal was not overdue.
        late_ns = 2 * ttl_ns // 3 + EXPIRY_LATE_NS
        steady_ns = -1 if keepalive.disturbed_ns is None else keepalive.disturbed_ns + ttl_ns
        return {
            token: Watched(
                (now_ns - max(since_ns, steady_ns)) // NS_PER_MS, (now_ns - until_ns + late_ns) // NS_PER_MS
            )
            for token, (since_ns, until_ns) in self._seen.items()
        }
