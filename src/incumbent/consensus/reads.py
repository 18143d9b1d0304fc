"""Read rounds: one exchange of heartbeats confirms many reads. Shared by all protocols. PURE.

A leader must not answer a read from its own state alone: another node may have been elected, and may have committed newer
writes. So it asks a quorum whether it still leads (dissertation section 6.4).

A round is a number. Heartbeats carry it, and replies return it. A reply to round 7 proves that the sender led after round 7
began, and so after each read of round 7 and of the rounds before it was requested. It proves nothing for round 8.

Every heartbeat also carries the time at which it was sent. So an answer proves without a read, too, when the sender still led
(`led_ns`).
"""

from collections import deque
from dataclasses import dataclass, field
from typing import Final

from incumbent.consensus.api import Membership, ReadReady
from incumbent.consensus.quorum import reached
from incumbent.ids import Index, NodeId, RequestId

READS_MAX: Final = 65_536
"""Reads that are not confirmed yet. More are refused."""
ROUNDS_OPEN_MAX: Final = 16
"""Rounds that are not confirmed yet. Reads that arrive meanwhile share the next round."""


@dataclass(slots=True)
class _Round:
    number: int
    index: Index  # the leader's commit index when the round began
    requests: list[RequestId]


@dataclass(slots=True)
class ReadRounds:
    number: int = 0  # of the newest round
    led_ns: int = 0  # no later leader had been elected at this time of the leader's clock; 0: not known yet
    _waiting: list[RequestId] = field(default_factory=list)  # not in a round yet
    _open: deque[_Round] = field(default_factory=deque)  # in ascending order of their numbers
    _answered: dict[NodeId, int] = field(default_factory=dict)  # the newest round that each voter answered
    _count: int = 0
    _sent_ns: dict[NodeId, int] = field(default_factory=dict)  # the newest heartbeat that each voter answered

    @property
    def full(self) -> bool:
        return self._count >= READS_MAX

    @property
    def idle(self) -> bool:
        """Whether no read is waiting."""
        return self._count == 0

    def add(self, request: RequestId) -> None:
        self._waiting.append(request)
        self._count += 1

    def begin(self, me: NodeId, commit: Index) -> bool:
        """Put all waiting reads into a new round, to be answered from the state at `commit` or later. The leader answers its own
        round at once. Returns whether a round began."""
        if not self._waiting or len(self._open) >= ROUNDS_OPEN_MAX:
            return False
        self.number += 1
        self._open.append(_Round(self.number, commit, self._waiting))
        self._waiting = []
        self.answer(me, self.number)
        return True

    def answer(self, voter: NodeId, number: int) -> None:
        """`voter` answered round `number`. Replies may arrive in any order; the highest number counts."""
        self._answered[voter] = max(self._answered.get(voter, 0), number)

    def heard(self, voter: NodeId, sent_ns: int, leader: NodeId, now_ns: int, membership: Membership) -> None:
        """`voter` answered a heartbeat that `leader` sent at `sent_ns`.

        Each later leader needs the votes of a quorum. One voter of it is in the quorum that answered here, and it voted after its
        answer. So that leader was elected after `led_ns`.
        """
        if sent_ns > self._sent_ns.get(voter, 0):
            self._sent_ns[voter] = sent_ns
            self.led_ns = max(self.led_ns, reached(membership, self._sent_ns | {leader: now_ns}))

    def confirmed(self, membership: Membership) -> list[ReadReady]:
        """Take the reads of all rounds that a quorum has answered."""
        ready: list[ReadReady] = []
        if not self._open:
            return ready
        number = reached(membership, self._answered)
        while self._open and self._open[0].number <= number:
            done = self._open.popleft()
            ready += [ReadReady(request, done.index) for request in done.requests]
        self._count -= len(ready)
        return ready

    def drop_all(self) -> list[RequestId]:
        """Take all reads that are not confirmed, so that the caller can refuse them."""
        dropped = [request for done in self._open for request in done.requests] + self._waiting
        self._open.clear()
        self._waiting, self._count = [], 0
        return dropped
