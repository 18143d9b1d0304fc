"""Decides when a session has expired, for engines whose servers don't: PostgreSQL, Kubernetes and records. PURE.

A client may end a session whose state it has seen unchanged for the holder's TTL and release delay. It counts
from when the response arrived, however old the session is. For example, with a TTL of 5 s:

    0.0 s    the holder sends a renewal, and counts its lease from here: it leads until 5.0 s at most
    0.1 s    the server sets the counter to 7
    2.0 s    a client reads 7, and counts from here: it ends the session at 7.0 s at the earliest

The engine must end exactly the state that was seen, so that a renewal in the meantime wins.

Nobody can renew during an outage, so the count starts again afterwards. A server can also serve reads while it rejects
or delays renewals, and may even accept deletions and writes that change nothing. So once a write has failed, only a
committed renewal ends the outage. A client that has no recent one sends a probe before it ends a session: a real write
to that session's record, which leaves its state as it is.

A client may be killed before its count ends. So when a session is overdue by the server's wall clock, the client stores
a mark with the state and the time at which its count began. A later client continues from there, by whichever has
advanced less: the server's clock or the clients'. One step of a clock can make a live session look overdue, or a mark
look old, but not both. A mark is void once the state has changed or the server has restarted,
which Kubernetes doesn't reveal.

A database that stops while it is unused restarts for every caller, so none would find a valid mark. The time of a state's
first mark is therefore kept through restarts, and counts once it is `FIRST_MARK_LEASES` old.
"""

from dataclasses import dataclass
from typing import Final, NamedTuple

from incumbent.system.recent import Recent

SIGHTINGS_MAX: Final = 16_384
"""Sessions that are observed. With more, the oldest is forgotten, and its count starts again at the next read."""
OUTAGE_PARTS: Final = 3
"""A holder survives an outage that is shorter than a third of its session, so that one is ignored."""
OUTAGES_MAX: Final = 3
"""How often outages restart the count of an unchanged session. A client can't tell them from its own bad connection."""
QUIET_SHARE: Final = 0.4
"""Of its length. A session that is silent for this long has missed a renewal, and the count for its mark begins."""
OLDER_MS_MIN: Final = 1500
"""A mark replaces a valid one only if it is this much older. Kubernetes reports whole seconds."""
GAP_PARTS: Final = 2
"""Renewals are up to a third of a TTL apart, so only a gap of half a session's length counts as an outage."""
STORE_PARTS: Final = 4
"""A client tries to mark a session again after a quarter of its length."""
FIRST_MARK_LEASES: Final = 8
"""With the default TTL this is about four minutes: longer than most restarts, and less than Neon's five idle minutes."""
CLOCK_USE: Final = (
    "a client ends a session that it has seen unrenewed for a whole TTL on its own suspend-aware clock. The wall clocks of "
    "the server and the clients let it continue an earlier client's count, so keep them synchronized"
)
"""For `incumbent doctor`."""


class WallTimes(NamedTuple):
    server_ms: int
    client_ms: int

    def age_ns(self, now: WallTimes) -> int:
        """By the clock that has advanced less."""
        return min(now.server_ms - self.server_ms, now.client_ms - self.client_ms) * 1_000_000


class Silence(NamedTuple):
    """What a response shows of a session whose holder allows marks. The first three fields are those of `see`."""

    state: object
    place: object
    lasts_ns: int
    silent_ms: int  # since the last renewal, by the server's wall clock; negative after a step back
    mark: WallTimes | None  # the stored one, unless it is void
    first_mark: WallTimes | None = None  # when this state was first marked, in any run of this server

    def counts_from(self, now: WallTimes) -> WallTimes | None:
        if self.first_mark is not None and self.first_mark.age_ns(now) >= FIRST_MARK_LEASES * self.lasts_ns:
            return self.first_mark
        return self.mark

    def first_mark_to_store(self, now: WallTimes) -> WallTimes:
        """One from the future is replaced, because a clock was wrong."""
        if self.first_mark is None or self.first_mark.age_ns(now) < 0:
            return now
        return self.first_mark

    @property
    def is_quiet(self) -> bool:
        return abs(self.silent_ms) * 1e6 >= QUIET_SHARE * self.lasts_ns

    @property
    def is_overdue(self) -> bool:
        return abs(self.silent_ms) * 1e6 > self.lasts_ns


@dataclass(slots=True)
class QuietCount:
    """The count for a mark. It never ends a session. Any failure discards it, and so does a gap in this client's renewals."""

    silence: Silence
    since_ns: int
    mark: WallTimes | None = None  # the latest that was to be stored
    again_ns: int = 0


@dataclass(slots=True)
class Sighting[S, P]:
    state: S
    place: P  # the server or its run. Renewals may have been lost on the way to another
    lasts_ns: int
    since_ns: int  # when this state was first seen in this run of the server
    ends_ns: int  # if the state stays
    was_renewed: bool  # this client has seen the state change
    outages: int = 0
    is_abandoned: bool = False  # it has expired, but this client has no permission to end it

    @property
    def may_count_again(self) -> bool:
        return self.outages < OUTAGES_MAX and not self.is_abandoned

    def count_again_after_outage(self, now_ns: int) -> None:
        if self.may_count_again:
            self.outages += 1
            self.ends_ns = now_ns + self.lasts_ns
            self.was_renewed = False


class Sightings[K, S, P]:
    """All times are of one clock.

    Report each request with `asking`, and its result with `responded`, `renewed`, `failed`, `write_failed` or `write_denied`.
    """

    def __init__(self, limit: int = SIGHTINGS_MAX) -> None:
        self._seen = Recent[K, Sighting[S, P]](limit)
        self._earliest_ns = 0  # no session is due before this
        self._shortest_ns: int | None = None
        self._responded_ns: int | None = None
        self._silent_since_ns: int | None = None
        self._quiet = Recent[K, QuietCount](limit)
        self._renewed_ns = 0  # this client's last renewal or probe
        self._write_failed_ns: int | None = None  # the latest failure since then

    def __len__(self) -> int:
        return len(self._seen)

    def see(self, key: K, state: S, place: P, lasts_ns: int, now_ns: int) -> Sighting[S, P]:
        """Record a state from a response that arrived by `now_ns`."""
        seen = self._seen.get(key)
        is_known = seen is not None and seen.place == place
        if seen is None or not is_known or seen.state != state:
            seen = Sighting(state, place, lasts_ns, now_ns, now_ns + lasts_ns, was_renewed=is_known)
            self._earliest_ns = min(self._earliest_ns, seen.ends_ns)
            self._shortest_ns = min(self._shortest_ns or lasts_ns, lasts_ns)
        self._seen[key] = seen
        return seen

    def get(self, key: K) -> Sighting[S, P] | None:
        return self._seen.get(key)

    def forget(self, key: K) -> None:
        self._seen.pop(key, None)
        self._quiet.pop(key, None)

    def clear(self) -> None:
        self._seen.clear()
        self._quiet.clear()

    def due(self, now_ns: int) -> dict[K, Sighting[S, P]]:
        """The sessions whose time is up. Check `needs_probe` before ending one."""
        if now_ns < self._earliest_ns:
            return {}
        self._earliest_ns = self.next_ns or now_ns
        return {
            key: seen for key, seen in self._seen.items() if seen.ends_ns <= now_ns and not seen.is_abandoned
        }

    def needs_probe(self, key: K, now_ns: int) -> bool:
        """Whether an outage may be keeping this session from renewing. After the probe, check again whether it is due."""
        seen = self._seen.get(key)
        if seen is None or self._is_in_write_outage(seen):
            return True
        return (now_ns - self._renewed_ns) * OUTAGE_PARTS >= seen.lasts_ns

    @property
    def next_ns(self) -> int | None:
        """When the next session is due, or None if none is observed."""
        return min((seen.ends_ns for seen in self._seen.values() if not seen.is_abandoned), default=None)

    # --- marks ----------------------------------------------------------------------------------------------------

    def mark(self, key: K, silence: Silence, now: WallTimes, asked_ns: int, now_ns: int) -> WallTimes | None:
        """Count a quiet session's time, and return the mark that it needs. Call `may_store` before storing it."""
        count, seen = self._quiet.get(key), self._seen.get(key)
        if count is None or count.silence[:2] != silence[:2]:
            count = self._quiet[key] = QuietCount(silence, now_ns)
        is_alive = seen is not None and seen.was_renewed and now_ns < seen.ends_ns  # so a clock is wrong
        if not silence.is_overdue or is_alive or now_ns < count.again_ns:
            return None
        counted_ms = min(max(0, asked_ns - count.since_ns), silence.lasts_ns) // 1_000_000
        mark = WallTimes(now.server_ms - counted_ms, now.client_ms - counted_ms)
        if silence.mark is not None and silence.mark.server_ms < mark.server_ms + OLDER_MS_MIN:
            return None
        count.mark, count.again_ns = mark, now_ns + silence.lasts_ns // STORE_PARTS
        return mark

    def may_store(self, key: K, mark: WallTimes, now_ns: int) -> bool:
        """Call this after a write. False if there may have been an outage during the mark's count."""
        self._discard_after_gap(now_ns)
        return (count := self._quiet.get(key)) is not None and count.mark is mark

    def _discard_after_gap(self, now_ns: int) -> None:
        for key, count in tuple(self._quiet.items()):
            if (now_ns - max(self._renewed_ns, count.since_ns)) * GAP_PARTS >= count.silence.lasts_ns:
                del self._quiet[key]

    def continue_from_mark(self, key: K, silence: Silence, now: WallTimes, now_ns: int) -> None:
        """Call this after `see`. A client that has noticed an outage keeps its own count."""
        seen = self._seen.get(key)
        mark = silence.counts_from(now)
        if seen is None or mark is None or seen.outages or (seen.state, seen.place) != silence[:2]:
            return
        seen.ends_ns = min(seen.ends_ns, now_ns + seen.lasts_ns - mark.age_ns(now))
        self._earliest_ns = min(self._earliest_ns, seen.ends_ns)

    # --- outages --------------------------------------------------------------------------------------------------

    def asking(self, now_ns: int) -> None:
        if self._silent_since_ns is None:
            self._silent_since_ns = now_ns

    def failed(self) -> None:
        """A request or a connection has failed, so the server may have been down ever since its last response."""
        self._quiet.clear()
        if self._responded_ns is not None:
            self._silent_since_ns = self._responded_ns

    def write_failed(self, now_ns: int) -> None:
        """A write has failed, or a renewal or a probe was cancelled. Others may have been unable to renew too."""
        self.failed()
        self._write_failed_ns = now_ns
        if not self._renewed_ns:
            return  # only the probe of a due session will tell this client that the outage is over
        # These counts will start again anyway. If they ran out first, every read would fail on a probe.
        for seen in self._seen.values():
            if self._is_long_gap(seen, now_ns) and seen.may_count_again:
                seen.ends_ns = now_ns + seen.lasts_ns

    def write_denied(self, now_ns: int) -> None:
        """This client lacks a permission.

        If it may only read, it never gets a better response, so this one ends an outage. But the holders may have lost
        the permission too, so another outage lasts until it is granted.
        """
        self._write_failed_ns = None
        self.responded(now_ns)
        self._write_failed_ns = now_ns

    def responded(self, now_ns: int) -> None:
        """Call this before `see`. It ends an outage in which no write has failed."""
        silent_ns = 0 if self._silent_since_ns is None else now_ns - self._silent_since_ns
        self._silent_since_ns = None
        self._responded_ns = now_ns
        limit_ns = silent_ns * OUTAGE_PARTS
        if self._shortest_ns is None or limit_ns < self._shortest_ns:
            return
        for seen in self._seen.values():
            if seen.lasts_ns <= limit_ns and not self._is_in_write_outage(seen):
                seen.count_again_after_outage(now_ns)

    def renewed(self, asked_ns: int, now_ns: int) -> None:
        """The server has committed a renewal or a probe, so a holder could have renewed too. This ends any outage."""
        # Reads may have succeeded while this write hung.
        hung_since_ns = max(asked_ns, self._renewed_ns)
        if self._silent_since_ns is None or hung_since_ns < self._silent_since_ns:
            self._silent_since_ns = hung_since_ns
        self.responded(now_ns)
        if self._write_failed_ns is not None:
            self._end_write_outage(now_ns)
        self._discard_after_gap(now_ns)
        self._renewed_ns = now_ns

    def _is_in_write_outage(self, seen: Sighting[S, P]) -> bool:
        return self._write_failed_ns is not None and seen.since_ns <= self._write_failed_ns

    def _is_long_gap(self, seen: Sighting[S, P], now_ns: int) -> bool:
        """An outage of writes may have begun right after the last renewal, however late this client noticed it."""
        return (now_ns - self._renewed_ns) * GAP_PARTS >= seen.lasts_ns

    def _end_write_outage(self, now_ns: int) -> None:
        for seen in filter(self._is_in_write_outage, self._seen.values()):
            seen.is_abandoned = False
            if self._is_long_gap(seen, now_ns):
                seen.count_again_after_outage(now_ns)
            self._earliest_ns = min(self._earliest_ns, seen.ends_ns)
        self._write_failed_ns = None

    def restarted(self, now_ns: int) -> None:
        """The server reports that it has restarted. That is certain, so it has no limit, and every count is new."""
        self._silent_since_ns = None
        self._responded_ns = now_ns
        self._quiet.clear()
        for seen in self._seen.values():
            seen.since_ns = now_ns
            seen.ends_ns = now_ns + seen.lasts_ns
            seen.was_renewed = False
            seen.outages = 0
