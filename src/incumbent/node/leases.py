"""When leases expire. Only the serving leader decides that. PURE.

The deadlines are in the leader's memory, since a renewal in the log would cost a write of every node. So a new leader does
not know them. Four rules keep leases safe:

1. A new leader gives each lease its full TTL and `TAKEOVER_NS`, or what the last checkpoint left (rule 2). It cannot know the
   last renewal that the leader before it acknowledged. So a change of leaders never shortens a lease.
2. If a lease was not renewed for half its TTL, the leader writes the remaining time to the log (a checkpoint), and again
   after each further half. Without that, frequent changes of leaders would keep the lease of a dead holder alive for ever.
   Example: of a TTL of 10 s, 5 s are left at the checkpoint. The next leader gives the lease 5 s, not 10. If the holder does
   renew, that renewal is written to the log before it is acknowledged, or the next leader would shorten the lease.
3. An expiry is a log entry that names the leader's term, and applies only in that term. From its proposal until its end, the
   lease can be neither renewed nor used for a claim. So a deposed leader never ends a lease. Example: leader a proposes to
   expire lease 7 and is partitioned. Leader b has renewed lease 7. When a's entry is applied under b, it does nothing.
4. A renewal moves the deadline only when it is acknowledged, to the time of its arrival plus the TTL. Before that, a quorum
   has confirmed the leader (`Node.renew`), or rule 5 holds.
5. A leader answers renewals alone for `ALONE_NS` after the last time at which it certainly led (`ReadRounds.led_ns`).

Why rule 5 is safe: let a quorum have answered the heartbeat that leader a sent at time s. Then the next leader b is elected after
s, and ends no lease before s + TTL + `TAKEOVER_NS`. The last renewal that a answers alone was sent before s + `ALONE_NS`, and its
holder counts the TTL from there.

- b may write a checkpoint. It holds what is left until b's deadline, so the leader after b keeps to it. If a wrote the checkpoint,
  a answers no renewal of that lease alone until the full TTL is in the log again.
- The holder, an operator or a proof of death may revoke the lease under b. Then a can still acknowledge one renewal. That harms
  nobody: who revokes a lease does not wait for its holder, and a claim always needs a quorum.
- If a says that a lease does not exist, b may have granted it. So a asks the quorum before it says that.
- a may sleep at any point. Only the time at which the renewal was sent counts, and a reads its clock after the arrival.
- A voter of an earlier release would not wait for `TAKEOVER_NS`. So rule 5 waits until the log says that there is none (level 2 in
  kv/api.py), and such a voter cannot lead from then on.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field
from heapq import heapify, heappop, heappush
from typing import Final, NamedTuple

from incumbent.errors import invariant
from incumbent.ids import LeaseId

DUE_MAX: Final = 1024
"""Expiries and checkpoints that one call of `due` returns. After a change of leaders, the leases of all dead holders expire at
once. Messages and heartbeats must not wait for all of them."""
ALONE_NS: Final = 100_000_000
"""Two heartbeat intervals, so that one late answer costs no round. A change of leaders prolongs the leases of dead holders by as much."""
TAKEOVER_NS: Final = ALONE_NS * 101 // 100
"""More than `ALONE_NS`, because the clocks of two leaders may differ by 0.2 %."""
ALONE_LEVEL: Final = 2
"""The level in the log from which on all voters keep to `TAKEOVER_NS`."""
CHECKPOINT_GAP_MIN_NS: Final = 50_000_000
"""Each checkpoint halves the remaining time. When less than this is left, no more are written."""


class DueLeases(NamedTuple):
    over: list[LeaseId]  # they count as expiring from now on
    left_ns: list[tuple[LeaseId, int]]  # to be written to the log as checkpoints


@dataclass(slots=True)
class _LiveLease:
    ttl_ns: int
    deadline_ns: int  # never moves back
    checkpoint_ns: int  # when to write the remaining time to the log; after the deadline: never
    # the log has, or may have, less than the full TTL, so the next renewal must go to the log
    checkpointed: bool

    @property
    def next_ns(self) -> int:
        return min(self.deadline_ns, self.checkpoint_ns)

    def renewed(self, received_ns: int) -> None:
        self.deadline_ns = max(self.deadline_ns, received_ns + self.ttl_ns)
        self.checkpoint_ns = self.deadline_ns - self.ttl_ns + self.ttl_ns // 2


@dataclass(slots=True)
class LeaseDeadlines:
    alone_until_ns: int = 0  # before this time, the leader answers renewals alone (rule 5)
    _live: dict[LeaseId, _LiveLease] = field(default_factory=dict)  # all live leases while this leader serves
    _heap: list[tuple[int, LeaseId]] = field(default_factory=list)
    _queued: set[LeaseId] = field(default_factory=set)  # exactly the leases in _heap, each once
    # renewals without a decision yet; their leases do not expire meanwhile
    _held: dict[LeaseId, int] = field(default_factory=dict)
    # leases whose expiry is proposed and not applied yet
    _expiring: set[LeaseId] = field(default_factory=set)

    def start(self, leases: Iterable[tuple[LeaseId, int, int]], now_ns: int) -> None:
        """This leader begins to serve. Each lease (id, TTL, remaining time) lives for its remaining time (rules 1 and 2)."""
        self.stop()
        for lease, ttl_ns, left_ns in leases:
            if left_ns < ttl_ns:
                # After a checkpoint, the next one follows when half of the remaining time has passed.
                checkpoint_ns = now_ns + max(left_ns // 2, CHECKPOINT_GAP_MIN_NS)
                self._live[lease] = _LiveLease(ttl_ns, now_ns + left_ns, checkpoint_ns, checkpointed=True)
            else:
                self._live[lease] = live = _LiveLease(ttl_ns, 0, 0, checkpointed=False)
                live.renewed(now_ns + TAKEOVER_NS)
        self._heap = [(live.next_ns, lease) for lease, live in self._live.items()]
        heapify(self._heap)
        self._queued = set(self._live)

    def stop(self) -> None:
        """This leader no longer serves, so other leaders decide about leases. Open renewals stay held until they are decided: `start`
        calls this, too, and the new leader acknowledges renewals that arrived before it served."""
        self._live, self._heap, self._queued, self._expiring = {}, [], set(), set()
        self.alone_until_ns = 0

    @property
    def next_ns(self) -> int | None:
        """When to call `due` again. It may be too early, but never too late."""
        return self._heap[0][0] if self._heap else None

    def due(self, now_ns: int) -> DueLeases:
        """The leases that expire now, and those that need a checkpoint; together at most `DUE_MAX`. Call it again until
        `next_ns` is in the future.

        A lease with an open renewal does not expire: that renewal may have been sent in time.
        """
        due = DueLeases([], [])
        while self._heap and self._heap[0][0] <= now_ns and len(due.over) + len(due.left_ns) < DUE_MAX:
            _, lease = heappop(self._heap)
            self._queued.discard(lease)
            live = self._live.get(lease)
            if live is None or lease in self._held or lease in self._expiring:
                continue
            if live.deadline_ns <= now_ns:
                self._expiring.add(lease)
                due.over.append(lease)
                continue
            if live.checkpoint_ns <= now_ns:
                left_ns = live.deadline_ns - now_ns
                due.left_ns.append((lease, left_ns))
                live.checkpointed = True
                live.checkpoint_ns = now_ns + max(left_ns // 2, CHECKPOINT_GAP_MIN_NS)
            self._queue(lease, live.next_ns)
        return due

    def expiring(self, lease: LeaseId) -> bool:
        return lease in self._expiring

    def checkpointed(self, lease: LeaseId) -> bool:
        """Whether a renewal of this lease must be written to the log first."""
        return lease in self._live and self._live[lease].checkpointed

    def granted(self, lease: LeaseId, ttl_ns: int, now_ns: int) -> None:
        """A grant was applied. If the lease exists already, this was a repeated request, which must not shorten it."""
        if lease not in self._live:
            live = self._live[lease] = _LiveLease(
                ttl_ns, now_ns + ttl_ns, now_ns + ttl_ns // 2, checkpointed=False
            )
            self._queue(lease, live.next_ns)

    def ended(self, lease: LeaseId) -> None:
        """The lease was revoked. If its expiry is in the log, the id stays expiring until that is applied: the entry would also
        end a new lease with the same id."""
        self._live.pop(lease, None)

    def expired(self, lease: LeaseId) -> None:
        """The expiry that this leader proposed was applied, with or without effect."""
        self._live.pop(lease, None)
        self._expiring.discard(lease)

    def led(self, led_ns: int, level: int) -> None:
        """This node certainly led at `led_ns` (0: not known yet). `level`: what the log says that all members can read."""
        if level >= ALONE_LEVEL:
            self.alone_until_ns = led_ns + ALONE_NS if led_ns else 0

    def renew_alone(self, lease: LeaseId, received_ns: int) -> bool:
        """Renew a lease at once, if rule 5 allows it."""
        live = self._live.get(lease)
        if received_ns >= self.alone_until_ns or live is None or live.checkpointed or lease in self._expiring:
            return False
        live.renewed(received_ns)
        return True

    def hold(self, lease: LeaseId) -> None:
        """A renewal arrived. The lease does not expire before the renewal is decided."""
        self._held[lease] = self._held.get(lease, 0) + 1

    def decide(self, lease: LeaseId, received_ns: int | None, *, logged: bool = False) -> None:
        """A held renewal is acknowledged, and `received_ns` is when it arrived; or it is refused (None). `logged`: it was
        written to the log."""
        if self._held.get(lease, 0) > 1:
            self._held[lease] -= 1
        else:
            self._held.pop(lease, None)
        live = self._live.get(lease)
        if live is None:
            return
        if received_ns is not None:
            invariant(lease not in self._expiring, "an expiring lease is not renewed", lease=lease)
            live.checkpointed = live.checkpointed and not logged
            live.renewed(received_ns)
        if lease not in self._held and lease not in self._expiring:
            self._queue(lease, live.next_ns)

    def postpone(self, lease: LeaseId, until_ns: int) -> None:
        """The expiry could not be proposed. The lease lives until it can."""
        self._expiring.discard(lease)
        if lease in self._live and lease not in self._held:
            self._queue(lease, until_ns)

    def _queue(self, lease: LeaseId, at_ns: int) -> None:
        if lease not in self._queued:
            self._queued.add(lease)
            heappush(self._heap, (at_ns, lease))

    def deadline_ns(self, lease: LeaseId) -> int | None:
        live = self._live.get(lease)
        return None if live is None else live.deadline_ns

    def invariants(self, leases: Iterable[LeaseId]) -> None:
        """Raises InvariantViolated when the state contradicts itself or does not fit `leases`: all live leases while this leader
        serves, otherwise none."""
        invariant(self._live.keys() == set(leases), "exactly the live leases have deadlines")
        invariant(len(self._heap) == len(self._queued), "one timer per lease at most")
        for lease, live in self._live.items():
            invariant(
                live.ttl_ns > 0 and live.checkpoint_ns >= live.deadline_ns - live.ttl_ns, "times are in order"
            )
            if lease not in self._held and lease not in self._expiring:
                invariant(lease in self._queued, "every lease that may expire has a timer", lease=lease)
