"""One voter without I/O: its consensus replica, its replicated machine, open requests and lease expiry. PURE.

The driver (voter/loop/driver.py) calls in this order::

    receive / submit / read / renew / deadline_passed*  →  ready  →  send now, persist, send messages  →  advance

Requests can be made at any time. `advance` and `urgent` return their results, each exactly once.
"""

from collections.abc import Sequence
from itertools import count
from random import Random
from typing import Final

from incumbent.consensus.api import (
    Blob,
    CommittedEntry,
    DeadlinePassed,
    Leadership,
    Membership,
    MembershipChange,
    MembershipProposed,
    Message,
    PeerLost,
    Placed,
    Proposed,
    ReadReady,
    ReadRequested,
    Ready,
    Received,
    ReplicaRefused,
    ReplicaSummary,
    Role,
    Saved,
    Snapshot,
    SnapshotTaken,
    Timing,
    TransferRequested,
)
from incumbent.consensus.protocols import protocol_named
from incumbent.errors import invariant
from incumbent.ids import DEFAULT_PROTOCOL, Index, LeaseId, NodeId, RequestId
from incumbent.kv.api import (
    NO_LEASE,
    Change,
    Command,
    KvResultCode,
    LeaseCheckpoint,
    LeaseExpire,
    LeaseGrant,
    LeaseRevoke,
    Query,
    RaiseLevel,
    ReportDigest,
    Result,
    decode,
    encode,
    level_of,
)
from incumbent.kv.machine import Machine
from incumbent.kv.state import KEY_BYTES, LoadedMachine
from incumbent.node.api import (
    Applied,
    NodeReady,
    NodeStatus,
    NodeUrgent,
    RefusedReason,
    RequestDone,
    RequestRefused,
    RequestResult,
    RequestUnknown,
)
from incumbent.node.capacity import Capacity
from incumbent.node.digests import Digested, Digests
from incumbent.node.leases import LeaseDeadlines
from incumbent.node.limits import Limits
from incumbent.node.machine_snapshots import PendingSnapshot, load_state
from incumbent.node.pending import NEVER_NS, PendingRead, PendingRenewal, RequestsInFlight

NOTHING: Final = Ready()
"""Stands for a Ready when there are only results to return."""
EXPIRY_RETRY_NS: Final = 10_000_000
"""If the replica has no room for an expiry, the node proposes it again after this time."""
OWN_REQUESTS_FROM: Final = -1
"""Ids of the node's own requests (rounds, expiries) count down from here. Ids of clients' requests are not negative."""


class Node:
    """See the docstring of this module, and node/api.py for results."""

    def __init__(
        self,
        me: NodeId,
        membership: Membership,
        saved: Saved,
        *,
        random: Random,
        now_ns: int,
        timing: Timing = Timing(),
        limits: Limits = Limits(),
        priority: int = 0,
        protocol: str = DEFAULT_PROTOCOL,
    ) -> None:
        self.machine = Machine(
            history_changes_max=limits.history_changes, history_bytes_max=limits.history_bytes
        )
        self._replica = protocol_named(protocol).replica(
            me,
            membership,
            saved,
            random=random,
            now_ns=now_ns,
            timing=timing,
            limits=limits.replica,
            priority=priority,
        )
        # index of the newest snapshot
        self._snapshot = Index(0) if saved.snapshot is None else saved.snapshot.index
        self._bytes_since = 0  # size of the commands applied since then
        self._limits = limits
        self._capacity = Capacity(self.machine, limits.sessions_max, limits.stored_bytes_max)
        self._leases = LeaseDeadlines()
        self._flight = RequestsInFlight()
        # proposed by this node, until they have an index or are refused
        self._expiries: dict[RequestId, LeaseId] = {}
        self._own_requests = count(OWN_REQUESTS_FROM, -1)
        self._leadership = Leadership(Role.FOLLOWER, self._replica.status().term, None, serving=False)
        self._outstanding: Ready | None = None
        self._me = me
        self._digests = Digests(me)
        self._report: ReportDigest | None = None  # returned by the next `advance`
        # returned by the next `advance` or `urgent`
        self._answers: list[tuple[RequestId, RequestResult]] = []

    # --- what happens to the node --------------------------------------------------------------------------------

    def receive(self, sender: NodeId, message: Message, now_ns: int) -> None:
        """A message from another voter arrived."""
        self._replica.step(Received(sender, message), now_ns)

    def peer_lost(self, peer: NodeId, now_ns: int) -> None:
        """The connection to the peer closed, which may mean that its process is dead."""
        self._replica.step(PeerLost(peer), now_ns)

    def submit(self, request: RequestId, command: Command, now_ns: int) -> None:
        """Apply a command on every node. The node itself writes expiries, checkpoints and levels, while it serves as leader.
        From a client they are INVALID."""
        self._flight.count += 1
        if isinstance(command, LeaseExpire | LeaseCheckpoint | RaiseLevel):
            self._answer(request, RequestDone(Result(KvResultCode.INVALID, self.machine.revision)))
            return
        if level_of(command) > self.machine.level:
            self._answer(request, RequestRefused(RefusedReason.LEVEL))
            return
        data = encode(command)
        if len(data) > self._limits.command_bytes_max:
            self._answer(request, RequestRefused(RefusedReason.TOO_LARGE))
        elif isinstance(command, ReportDigest) or self._accepts(request):
            # A follower's machine may be behind, and the replica refuses there in any case.
            leads = self._leadership.role is Role.LEADER
            if leads and (full := self._capacity.reserve(request, command, len(data))) is not None:
                self._answer(request, RequestRefused(RefusedReason.OVERLOADED, detail=full))
                return
            self._flight.submitted.add(request)
            self._replica.step(Proposed(request, data), now_ns)

    def read(self, request: RequestId, query: Query, now_ns: int, *, lease: LeaseId = NO_LEASE) -> None:
        """Answer a query linearizably, that is, with everything that was acknowledged before it was asked.

        A claim of leadership passes its `lease`. Then the read is refused while that lease is expiring. It also waits until
        this leader has applied everything that was proposed before the read. So if the leader of an election is just leaving,
        its successor's claim finds it gone.
        """
        self._flight.count += 1
        if self._accepts(request):
            after = Index(0) if lease == NO_LEASE else self._replica.summary().last_index
            self._flight.reads[request] = PendingRead(query, lease, after)
            self._replica.step(ReadRequested(request), now_ns)

    def renew(self, request: RequestId, lease: LeaseId, now_ns: int, *, patience_ns: int = 0) -> None:
        """Extend a lease to the arrival of this request plus its TTL: at once, or when a quorum has confirmed that this node leads.

        All renewals between two ready() share one confirmation, which needs no log entry and no fsync. With `patience_ns`
        they also wait for the next heartbeat, at most that long, and then need no message of their own.
        """
        self._flight.count += 1
        if (result := self.renew_alone(lease, now_ns)) is not None:
            self._answer(request, RequestDone(result))
        elif self._accepts(request):
            self._flight.renewals.append(PendingRenewal(request, lease, now_ns))
            wait_ns = max(0, patience_ns) if self._leadership.role is Role.LEADER else 0
            self._flight.round_due_ns = min(self._flight.round_due_ns, now_ns + wait_ns)
            self._leases.hold(lease)

    def renew_alone(self, lease: LeaseId, now_ns: int) -> Result | None:
        """Extend a lease at once, if this leader may do that without the others (rule 5 in leases.py). None: ask with `renew`."""
        leases = self._leases
        if now_ns >= leases.alone_until_ns:
            leases.led(self._replica.led_ns(self._leadership.term), self.machine.level)
        return self._ok() if self._digests.split is None and leases.renew_alone(lease, now_ns) else None

    def raise_level(self, level: int, now_ns: int) -> None:
        """All members can read commands up to this level. If this node leads, write that to the log. Repeating it does no harm."""
        if self._leadership.serving and level > self.machine.level:
            own = RequestId(next(self._own_requests))
            self._flight.logged[own] = []
            self._replica.step(Proposed(own, encode(RaiseLevel(level))), now_ns)

    def change_membership(self, request: RequestId, change: MembershipChange, now_ns: int) -> None:
        """Change the membership. Done when the first step is committed; the rest completes by itself."""
        self._flight.count += 1
        if self._accepts(request):
            self._flight.submitted.add(request)
            self._replica.step(MembershipProposed(request, change), now_ns)

    def transfer(self, request: RequestId, to: NodeId, now_ns: int) -> None:
        """Hand leadership over to another voter. Done when that voter leads."""
        self._flight.count += 1
        if self._accepts(request):
            self._flight.submitted.add(request)
            self._replica.step(TransferRequested(request, to), now_ns)

    def deadline_passed(self, now_ns: int) -> None:
        """`deadline_ns` was reached. Calling this too early does nothing."""
        if now_ns >= self._replica.deadline_ns:
            # The leader usually sends heartbeats now. Waiting renewals share them.
            self._begin_round(NEVER_NS)
        self._replica.step(DeadlinePassed(), now_ns)
        if not self._leadership.serving:
            return
        due = self._leases.due(now_ns)
        for lease in due.over:
            own = RequestId(next(self._own_requests))
            self._expiries[own] = lease
            self._replica.step(Proposed(own, encode(LeaseExpire(lease, self._leadership.term))), now_ns)
        if due.left_ns:
            self._checkpoint(due.left_ns, [], now_ns)

    def _checkpoint(
        self, left_ns: Sequence[tuple[LeaseId, int]], renewals: list[PendingRenewal], now_ns: int
    ) -> None:
        """Write the remaining time of leases to the log: a part of the TTL, or all of it again for `renewals`."""
        own = RequestId(next(self._own_requests))
        self._flight.logged[own] = renewals
        self._replica.step(
            Proposed(own, encode(LeaseCheckpoint(tuple(left_ns), self._leadership.term))), now_ns
        )

    @property
    def deadline_ns(self) -> int:
        """When to call deadline_passed. It may change with every call."""
        lease_ns = self._leases.next_ns
        deadline_ns = min(self._replica.deadline_ns, self._flight.round_due_ns)
        return deadline_ns if lease_ns is None else min(deadline_ns, lease_ns)

    def _accepts(self, request: RequestId) -> bool:
        """Whether the replica gets this request. If not, it has its result."""
        if not self._has_room(request):
            return False
        if self._outstanding is not None and self._outstanding.record is not None:
            # The replica's refusal would wait for that write, and a slow disk must not keep a client from the leader.
            summary = self._replica.summary()
            if summary.role is not Role.LEADER:
                self._answer(request, RequestRefused(RefusedReason.NOT_LEADER, summary.leader))
                return False
        return True

    def _has_room(self, request: RequestId) -> bool:
        if request < 0:
            invariant(False, "callers' request ids are not negative", request=request)
        if self._digests.split is not None:
            self._answer(request, RequestRefused(RefusedReason.DIVERGED))
            return False
        if self._flight.count <= self._limits.requests_max:
            return True
        self._answer(request, RequestRefused(RefusedReason.OVERLOADED))
        return False

    def _answer(self, request: RequestId, outcome: RequestResult) -> None:
        if self._digests.split is not None and isinstance(outcome, RequestDone):
            outcome = RequestUnknown()  # it was done here, but the nodes disagree about the state
        self._flight.count -= 1
        self._capacity.release(request)
        self._answers.append((request, outcome))

    # --- what is to be done --------------------------------------------------------------------------------------

    def ready(self, now_ns: int) -> NodeReady | None:
        """The output so far. None when there is none, or when the last NodeReady was not advanced yet."""
        if self._outstanding is not None:
            return None
        self._begin_round(now_ns)
        ready = self._replica.ready()
        if ready is None:
            if not self._answers:
                return None
            ready = NOTHING
        self._outstanding = ready
        return NodeReady(ready.now, ready.record, ready.messages, ready.install is not None)

    @property
    def round_wanted(self) -> bool:
        """Whether a read or a renewal waits for a round. Cheap, and may miss those that the replica holds."""
        return bool(self._flight.renewals or self._flight.reads)

    def _begin_round(self, now_ns: int) -> None:
        """Confirm all waiting renewals with one read round."""
        if self._flight.renewals and now_ns >= self._flight.round_due_ns:
            self._flight.round_due_ns = NEVER_NS
            own = RequestId(next(self._own_requests))
            self._flight.rounds[own], self._flight.renewals = self._flight.renewals, []
            self._replica.step(ReadRequested(own), self._flight.rounds[own][-1].received_ns)

    def urgent(self, now_ns: int) -> NodeUrgent:
        """Output that need not wait for an outstanding NodeReady, so that reads and renewals do not wait for writes. May be
        called at any time."""
        self._begin_round(now_ns)
        urgent = self._replica.urgent()
        for read in urgent.reads:
            self._confirm(read)
        # The outstanding NodeReady may say that leadership changed, and only advance() acts on that. Until then, do not
        # answer what depends on leadership.
        if self._outstanding is None or self._outstanding.leadership is None:
            self._serve(now_ns)
        answers, self._answers = self._answers, []
        return NodeUrgent(urgent.now, answers)

    def advance(
        self, now_ns: int, stored: Snapshot | None = None, loaded: LoadedMachine | None = None
    ) -> Applied:
        """The last NodeReady is durable and sent. Apply its entries, act on a change of leadership, and return results.
        `stored`: the newest snapshot in the storage. `loaded`: the state of that snapshot, if the driver has read it already
        in another thread."""
        ready = self._outstanding
        invariant(ready is not None, "advance follows ready")
        assert ready is not None
        self._outstanding = None
        for placed in ready.placed:
            self._place(placed)
        if ready.install is not None:
            assert stored is not None
            self.machine.adopt(ready.install.index, load_state(stored) if loaded is None else loaded)
            self._snapshot, self._bytes_since = ready.install.index, 0
        changes: list[Change] = []
        for committed in ready.committed:
            changes += self._apply(committed, now_ns)
        if ready.leadership is not None:
            self._lead(ready.leadership, now_ns)
        for refusal in ready.refused:
            self._refuse(refusal, now_ns)
        for request in ready.transferred:
            self._flight.submitted.discard(request)
            self._answer(request, RequestDone(self._ok()))
        for read in ready.reads:
            self._confirm(read)
        self._serve(now_ns)
        if ready is not NOTHING:
            kept = ready.record is not None and ready.record.snapshot is not None
            self._replica.advance(stored if kept else None, now_ns)
        answers, self._answers = self._answers, []
        restored = ready.install is not None
        report, self._report = self._report, None
        return Applied(
            answers,
            self.machine.revision,
            changes,
            restored,
            ready.leadership,
            report,
            ready.notes,
            ready.committed,
        )

    @property
    def snapshot_due(self) -> bool:
        """Whether enough was applied since the last snapshot."""
        return (
            self.machine.applied - self._snapshot >= self._limits.snapshot_entries
            or self._bytes_since >= self._limits.snapshot_bytes
        )

    @property
    def snapshot_index(self) -> Index:
        """Of the newest snapshot, which may still be being written."""
        return self._snapshot

    @property
    def state_bytes(self) -> int:
        """An estimate of a snapshot's size. It errs on the high side, because keys count with their size in memory."""
        return self.machine.cell_bytes + self.machine.member_bytes + KEY_BYTES * self.machine.lease_count

    def begin_snapshot(self) -> PendingSnapshot | None:
        """The machine's state, to be stored and then reported with `snapshot_taken`. None when nothing was applied since the
        last snapshot."""
        applied = self.machine.applied
        if applied <= self._snapshot:
            return None
        self._snapshot, self._bytes_since = applied, 0
        return PendingSnapshot(applied, self.machine.freeze())

    def snapshot_taken(self, index: Index, state: Blob, now_ns: int) -> None:
        """The state after `index` is stored, so the entries up to there can be deleted."""
        self._replica.step(SnapshotTaken(index, state), now_ns)

    # --- the steps of advance ------------------------------------------------------------------------------------

    def _place(self, placed: Placed) -> None:
        if placed.request in self._expiries:
            del self._expiries[placed.request]
        else:
            if placed.index in self._flight.placed:
                invariant(False, "an index gets one proposal of this node", placed=placed)
            self._flight.submitted.discard(placed.request)
            self._flight.placed[placed.index] = (placed.request, placed.term)

    def _apply(self, committed: CommittedEntry, now_ns: int) -> list[Change]:
        result, changes = None, []
        if committed.data is None:
            self.machine.skip(committed.index)
        else:
            command = decode(committed.data)
            self._bytes_since += len(committed.data)
            result, made = self.machine.apply(committed.index, committed.term, command)
            changes = list(made)
            self._note_lease(command, result, now_ns)
            if isinstance(command, ReportDigest):
                membership = self._replica.summary().membership
                self._digests.tell(command.index, command.voter, command.digest, membership)
        if committed.index % self._limits.digest_entries == 0:
            self._take_digest(committed.index)
        waiting = self._flight.placed.pop(committed.index, None)
        if waiting is not None:
            request, term = waiting
            # An entry of another term is at this index, so the proposal was overwritten and will never be applied.
            if request < 0:
                self._decide_logged(request, done=committed.term == term)
            elif committed.term == term:
                self._answer(request, RequestDone(result or self._ok()))
            else:
                self._answer(request, self._not_leader())
        return changes

    def _take_digest(self, index: Index) -> None:
        membership = self._replica.summary().membership
        if self._me in membership.witnesses:
            return
        digest = self.machine.digest()
        self._digests.take(index, digest)
        if self._me in membership.voters:
            self._report = ReportDigest(self._me, index, digest)

    def digest(self) -> Digested:
        """The digest of the machine's present state."""
        return Digested(self.machine.applied, self.machine.digest())

    def _decide_logged(self, own: RequestId, *, done: bool) -> None:
        """A checkpoint of this node was applied, or will never be."""
        for renewal in self._flight.logged.pop(own):
            # Only the leader that proposed the checkpoint acknowledges its renewals. A later leader calls `start`, which
            # forgets them.
            if done and self._leadership.serving and self.machine.lease_ttl_ns(renewal.lease) is not None:
                self._leases.decide(renewal.lease, renewal.received_ns, logged=True)
                self._answer(renewal.request, RequestDone(self._ok()))
            else:
                self._leases.decide(renewal.lease, None)
                self._answer(renewal.request, self._not_leader())

    def _note_lease(self, command: Command, result: Result, now_ns: int) -> None:
        if not self._leadership.serving:
            return
        if isinstance(command, LeaseGrant) and result.code is KvResultCode.OK:
            self._leases.granted(command.id, command.ttl_ns, now_ns)
        elif isinstance(command, LeaseRevoke):
            self._leases.ended(command.id)
        elif isinstance(command, LeaseExpire) and result.code is not KvResultCode.EXPIRE_STALE:
            self._leases.expired(command.id)

    def _lead(self, leadership: Leadership, now_ns: int) -> None:
        before, self._leadership = self._leadership, leadership
        if leadership.role is not Role.LEADER:
            # These entries have an index and are not applied yet. The next leader may commit or overwrite them, so their
            # result is unknown.
            for request, _ in self._flight.placed.values():
                if request < 0:
                    self._decide_logged(request, done=False)
                else:
                    self._answer(request, RequestUnknown())
            self._flight.placed.clear()
        if not leadership.serving:
            self._expiries.clear()
            self._leases.stop()
        elif not before.serving or before.term != leadership.term:
            self._expiries.clear()
            left = ((lease, self.machine.lease_ttl_ns(lease) or 0, ns) for lease, ns in self.machine.leases())
            self._leases.start(left, now_ns)

    def _refuse(self, refusal: ReplicaRefused, now_ns: int) -> None:
        """The replica did not accept the request, so it was certainly not done."""
        request = refusal.request
        if request in self._expiries:
            self._leases.postpone(self._expiries.pop(request), now_ns + EXPIRY_RETRY_NS)
        elif request in self._flight.rounds:
            for renewal in self._flight.rounds.pop(request):
                self._leases.decide(renewal.lease, None)
                self._answer(renewal.request, self._not_leader())
        elif request in self._flight.logged:
            self._decide_logged(request, done=False)
        elif request >= 0:
            self._flight.submitted.discard(request)
            self._flight.reads.pop(request, None)
            self._answer(request, RequestRefused(RefusedReason(refusal.why.value), self._leadership.leader))

    def _confirm(self, read: ReadReady) -> None:
        renewals = self._flight.rounds.pop(read.request, None)
        if renewals is not None:
            self._flight.confirmed.append((read.index, renewals))
        else:
            asked = self._flight.reads.pop(read.request)
            self._flight.readable.append((max(read.index, asked.after), read.request, asked))

    def _serve(self, now_ns: int) -> None:
        """Answer the reads and renewals whose index is applied."""
        applied = self.machine.applied
        readable, self._flight.readable = self._flight.readable, []
        for index, request, read in readable:
            if read.lease != NO_LEASE and not self._leadership.serving:
                self._answer(request, self._not_leader())
            elif read.lease != NO_LEASE and self._leases.expiring(read.lease):
                self._answer(request, RequestRefused(RefusedReason.LEASE_EXPIRING, self._leadership.leader))
            elif index > applied:
                self._flight.readable.append((index, request, read))
            else:
                self._answer(request, RequestDone(self.machine.query(read.query)))
        confirmed, self._flight.confirmed = self._flight.confirmed, []
        to_log: list[PendingRenewal] = []
        for index, renewals in confirmed:
            if index > applied:
                self._flight.confirmed.append((index, renewals))
            else:
                to_log += [renewal for renewal in renewals if not self._renew(renewal)]
        if to_log:
            full = {r.lease: self.machine.lease_ttl_ns(r.lease) or 0 for r in to_log}
            self._checkpoint(list(full.items()), to_log, now_ns)

    def _renew(self, renewal: PendingRenewal) -> bool:
        """Decide a renewal that a quorum has confirmed. Returns False when it must be written to the log first (rule 2 in
        leases.py)."""
        until_ns: int | None = None
        if not self._leadership.serving:
            outcome: RequestResult = self._not_leader()
        elif self.machine.lease_ttl_ns(renewal.lease) is None:
            outcome = RequestDone(Result(KvResultCode.LEASE_NOT_FOUND, self.machine.revision))
        elif self._leases.expiring(renewal.lease):
            outcome = RequestRefused(RefusedReason.LEASE_EXPIRING, self._leadership.leader)
        elif self._leases.checkpointed(renewal.lease):
            return False
        else:
            outcome, until_ns = RequestDone(self._ok()), renewal.received_ns
        self._leases.decide(renewal.lease, until_ns)
        self._answer(renewal.request, outcome)
        return True

    def _ok(self) -> Result:
        return Result(KvResultCode.OK, self.machine.revision)

    def _not_leader(self) -> RequestRefused:
        return RequestRefused(RefusedReason.NOT_LEADER, self._leadership.leader)

    def summary(self) -> ReplicaSummary:
        """See consensus.api.ReplicaSummary."""
        return self._replica.summary()

    def status(self) -> NodeStatus:
        """The state of this voter for people and checks."""
        leases = self.machine.lease_count
        return NodeStatus(
            self._replica.status(),
            self.machine.revision,
            leases,
            self._flight.count,
            self._digests.agreed,
            self._digests.split,
            self.machine.cell_bytes,
            self.machine.member_bytes,
        )

    def invariants(self) -> ReplicaSummary:
        """Raises InvariantViolated when the state contradicts itself. Returns the summary that it checked. Fast enough for every step of a
        simulation."""
        self._replica.invariants()
        summary = self._replica.summary()
        if self.machine.applied > summary.commit:
            invariant(False, "only what is committed is applied", applied=self.machine.applied)
        if self._flight.placed and self._leadership.role is not Role.LEADER:
            invariant(False, "only a leader has proposals in the log", placed=self._flight.placed)
        return summary

    def invariants_at_rest(self) -> None:
        """Like `invariants`, for checks that are too slow to run after every step."""
        self._replica.invariants_at_rest()
        self.machine.invariants()
        live = [lease for lease, _ in self.machine.leases()] if self._leadership.serving else []
        self._leases.invariants(live)
