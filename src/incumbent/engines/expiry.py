"""Decides when a session has expired, for engines whose servers don't: PostgreSQL, Kubernetes and records. PURE.

A client may end a session whose state it has seen unchanged for the holder's TTL and release delay (P15). It counts
from when the response arrived, however old the session is (P17). For example, with a TTL of 5 s:

    0.0 s    the holder sends a renewal, and counts its lease from here: it leads until 5.0 s at most
    0.1 s    the server sets the counter to 7
    2.0 s    a client reads 7, and counts from here: it ends the session at 7.0 s at the earliest

The engine must end exactly the state that was seen, so that a renewal in the meantime wins.

Nobody can renew while the server is down, so the count starts again after an outage.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, Generic, TypeVar

from incumbent.system.recent import Recent

K = TypeVar("K")
S = TypeVar("S")
P = TypeVar("P")
SIGHTINGS_MAX: Final = 16_384
"""Sessions that are observed. With more, the oldest is forgotten, and its count starts again at the next read."""
OUTAGE_PARTS: Final = 3
"""A holder survives an outage that is shorter than a third of its session, so that one is ignored."""
OUTAGES_MAX: Final = 3
"""How often outages restart the count of an unchanged session. A client can't tell them from its own bad connection."""


@dataclass(slots=True)
class Sighting(Generic[S, P]):
    state: S
    place: P  # the server or its run. Renewals may have been lost on the way to another
    lasts_ns: int
    ends_ns: int  # if the state stays
    was_renewed: bool  # this client has seen the state change
    outages: int = 0
    is_abandoned: bool = False  # it has expired, but this client has no permission to end it


class Sightings(Generic[K, S, P]):
    """All times are of one clock. Report each request with `asking`, and then `responded` or `failed`."""

    def __init__(self, limit: int = SIGHTINGS_MAX) -> None:
        self._seen = Recent[K, Sighting[S, P]](limit)
        self._earliest_ns = 0  # no session is due before this
        self._shortest_ns: int | None = None
        self._responded_ns: int | None = None
        self._silent_since_ns: int | None = None

    def __len__(self) -> int:
        return len(self._seen)

    def see(self, key: K, state: S, place: P, lasts_ns: int, now_ns: int) -> Sighting[S, P]:
        """Record a state from a response that arrived by `now_ns`."""
        seen = self._seen.get(key)
        is_known = seen is not None and seen.place == place
        if seen is None or not is_known or seen.state != state:
            seen = Sighting(state, place, lasts_ns, now_ns + lasts_ns, was_renewed=is_known)
            self._earliest_ns = min(self._earliest_ns, seen.ends_ns)
            self._shortest_ns = min(self._shortest_ns or lasts_ns, lasts_ns)
        self._seen[key] = seen
        return seen

    def get(self, key: K) -> Sighting[S, P] | None:
        return self._seen.get(key)

    def forget(self, key: K) -> None:
        self._seen.pop(key, None)

    def clear(self) -> None:
        self._seen.clear()

    def due(self, now_ns: int) -> dict[K, Sighting[S, P]]:
        """The sessions whose time is up. End one only right after a response, which may have revealed an outage."""
        if now_ns < self._earliest_ns:
            return {}
        self._earliest_ns = self.next_ns or now_ns
        return {
            key: seen for key, seen in self._seen.items() if seen.ends_ns <= now_ns and not seen.is_abandoned
        }

    @property
    def next_ns(self) -> int | None:
        """When the next session is due, or None if none is observed."""
        return min((seen.ends_ns for seen in self._seen.values() if not seen.is_abandoned), default=None)

    # --- outages --------------------------------------------------------------------------------------------------

    def asking(self, now_ns: int) -> None:
        if self._silent_since_ns is None:
            self._silent_since_ns = now_ns

    def failed(self) -> None:
        """A request or a connection has failed, so the server may have been down ever since its last response."""
        if self._responded_ns is not None:
            self._silent_since_ns = self._responded_ns

    def responded(self, now_ns: int) -> None:
        """Call this before `see`, for a response that shows that a holder could renew."""
        since_ns, self._silent_since_ns, self._responded_ns = self._silent_since_ns, None, now_ns
        limit_ns = 0 if since_ns is None else (now_ns - since_ns) * OUTAGE_PARTS
        if self._shortest_ns is None or limit_ns < self._shortest_ns:
            return
        for seen in self._seen.values():
            if seen.lasts_ns <= limit_ns and seen.outages < OUTAGES_MAX and not seen.is_abandoned:
                seen.ends_ns, seen.was_renewed, seen.outages = now_ns + seen.lasts_ns, False, seen.outages + 1

    def is_in_contact(self, now_ns: int) -> bool:
        """Whether no outage that counts can have happened since the last response."""
        if self._responded_ns is None or self._shortest_ns is None:
            return False
        return (now_ns - self._responded_ns) * OUTAGE_PARTS < self._shortest_ns

    def restarted(self, now_ns: int) -> None:
        """The server reports that it has restarted. That is certain, so it has no limit."""
        self._silent_since_ns, self._responded_ns = None, now_ns
        for seen in self._seen.values():
            seen.ends_ns, seen.was_renewed = now_ns + seen.lasts_ns, False
