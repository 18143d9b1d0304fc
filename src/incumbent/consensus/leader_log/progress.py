"""What a leader knows of one follower's log. PURE.

    index:   1   2   3   4   5   6   7   8   9
             durable there | sent    | not sent yet
                  match=4        next=7

- PROBE: the leader does not know where the logs agree. It sends one append at a time and waits for the answer.
- REPLICATE: the logs agree. It sends new entries without waiting, up to the limits.
- SNAPSHOT: the leader no longer has the entries that the follower lacks. It sends a snapshot, part by part.

An answer that is late may be lost, or wait behind a slow write or on a narrow link. The leader does not send large messages
again on suspicion. It asks the follower with an empty message how far its log reaches, and continues from the answer.
"""

from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum

from incumbent.consensus.api import ReplicaLimits, Snapshot
from incumbent.ids import Index


class Mode(StrEnum):
    PROBE = "probe"
    REPLICATE = "replicate"
    SNAPSHOT = "snapshot"


@dataclass(slots=True)
class Progress:
    next: Index  # the next index to send; always > match
    heard_ns: int  # when the follower last answered anything; at first, when the term began
    # durable on the follower and equal to the leader's log; falls only when the follower lost entries
    match: Index = Index(0)
    commit_sent: Index = Index(0)  # the highest commit index that the follower was told and can use
    mode: Mode = Mode.PROBE
    sequence: int = 0  # number of the last append sent; replies return it
    # `sequence` when match last rose: a refusal below match of a LATER append proves that entries were lost
    match_sequence: int = 0
    fresh_sequence: int = 0  # refusals of earlier appends are about a position that no longer matters
    waiting: bool = False  # PROBE: an append has no answer yet; SNAPSHOT: a part has none
    # REPLICATE: last index and size of each append without an answer
    in_flight: deque[tuple[Index, int]] = field(default_factory=deque)
    in_flight_bytes: int = 0  # the sum of the sizes in `in_flight`
    snapshot: Snapshot | None = None  # SNAPSHOT: what is being sent
    offset: int = 0  # SNAPSHOT: how many bytes the follower has
    sent_ns: int = 0  # when the last append or part was sent
    questions: int = 0  # how often in a row the leader asked for the log's end without an answer
    owed: Index = Index(0)  # `match` should reach this index next; it was the end of the log at `owed_ns`
    owed_ns: int = 0
    rank: int = 0  # position in the order of campaigns if the leader's process dies
    priority: int = 0
    session: int = 0  # ZAB: of the follower's process; 0: it has not joined this epoch
    round_trip_ns: int = 0  # smoothed; 0: not measured yet
    round_trip_deviation_ns: int = 0

    def may_send(self, limits: ReplicaLimits) -> bool:
        if self.mode is Mode.REPLICATE:
            return (
                len(self.in_flight) < limits.in_flight_appends_max
                and self.in_flight_bytes < limits.in_flight_bytes_max
            )
        return not self.waiting

    @property
    def unanswered(self) -> bool:
        """Whether the follower still has to answer an append or a part."""
        return self.waiting or bool(self.in_flight)

    def expect(self, last: Index, now_ns: int) -> None:
        """The log reaches to `last` now. Call this at every heartbeat, so that `owes_since_ns` knows."""
        if self.match >= self.owed:
            self.owed, self.owed_ns = last, now_ns

    def owes_since_ns(self, now_ns: int) -> int:
        """Since when the follower has failed to acknowledge entries; now, if it has them all."""
        return self.owed_ns if self.match < self.owed else now_ns

    def sent(self, last: Index, count: int, size: int, now_ns: int) -> int:
        """An append of `count` entries up to `last` is being sent. Returns its sequence number."""
        self.sequence += 1
        self.sent_ns = now_ns
        if self.mode is Mode.PROBE:
            self.waiting = True
        elif count:
            self.in_flight.append((last, size))
            self.in_flight_bytes += size
            self.next = Index(last + 1)
        return self.sequence

    def accepted(self, index: Index) -> bool:
        """The follower has all entries up to `index`. Returns whether that was unknown."""
        news = index > self.match
        if news:
            self.match, self.match_sequence = index, self.sequence
        if self.mode is Mode.PROBE or (
            self.mode is Mode.SNAPSHOT and self.snapshot is not None and index >= self.snapshot.index
        ):
            self.mode, self.waiting, self.snapshot = Mode.REPLICATE, False, None
            self.next = Index(self.match + 1)
        in_flight = self.in_flight
        while in_flight and in_flight[0][0] <= index:
            self.in_flight_bytes -= in_flight.popleft()[1]
        if self.next <= self.match:
            self.next = Index(self.match + 1)
        return news

    def back_to(self, index: Index) -> None:
        """Probe from `index` on, but not below `match`."""
        self.mode, self.waiting, self.snapshot = Mode.PROBE, False, None
        self.fresh_sequence = self.sequence + 1
        self._forget_in_flight()
        self.next = max(Index(self.match + 1), index)

    def to_snapshot(self, snapshot: Snapshot) -> None:
        """Send `snapshot`, because the leader no longer has the entries that the follower lacks."""
        self.mode, self.waiting = Mode.SNAPSHOT, False
        self.snapshot, self.offset, self.questions = snapshot, 0, 0
        self.fresh_sequence = self.sequence + 1
        self._forget_in_flight()

    def lost(self, index: Index) -> None:
        """The follower lost entries that it had acknowledged. Assume that it has none, and probe from `index` on."""
        self.match = self.commit_sent = Index(0)
        self.back_to(index)

    def _forget_in_flight(self) -> None:
        self.in_flight.clear()
        self.in_flight_bytes = 0

    def measured(self, round_trip_ns: int) -> None:
        """Smooth the round trip as TCP does (RFC 6298, section 2)."""
        if not self.round_trip_ns:
            self.round_trip_ns, self.round_trip_deviation_ns = round_trip_ns, round_trip_ns // 2
            return
        off_ns = abs(self.round_trip_ns - round_trip_ns)
        self.round_trip_deviation_ns += (off_ns - self.round_trip_deviation_ns) // 4
        self.round_trip_ns += (round_trip_ns - self.round_trip_ns) // 8

    def view(self) -> Mapping[str, object]:
        return {"match": self.match, "next": self.next, "mode": self.mode.value, "heard_ns": self.heard_ns}
