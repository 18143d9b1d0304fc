"""The state of a voter that copies the log of one leader, and the functions that change its role and membership. PURE.

Protocols differ in how a voter comes to lead. Their states add what they promise for that.
The comment at a field says what always holds for it. `invariants()` checks that, and the simulator calls it after every step.
"""

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from random import Random
from typing import ClassVar, Final, NamedTuple, Self

import msgspec

from incumbent.consensus.api import (
    LogEntry,
    Membership,
    Message,
    Note,
    ReplicaLimits,
    ReplicaRefusedReason,
    Role,
    Saved,
    Snapshot,
    Timing,
)
from incumbent.consensus.leader_log.messages import decode_membership, encode_membership
from incumbent.consensus.leader_log.notes import NoteCode
from incumbent.consensus.leader_log.progress import Progress
from incumbent.consensus.log import Log
from incumbent.consensus.outbox import Outbox
from incumbent.consensus.reads import ReadRounds
from incumbent.errors import invariant
from incumbent.ids import Index, NodeId, RequestId, Term

WRITES_PER_TIMEOUT: Final = 4
"""A wait for other voters' disks lasts for this many writes: one that is under way, the one that is needed, and as many to spare."""
SLOW_WRITES_MAX_NS: Final = 8_000_000_000
"""Slow writes stretch no wait beyond this."""


class MembershipAt(NamedTuple):
    """`membership` is in force from `index` on, as soon as the entry is in the log."""

    index: Index  # type: ignore[assignment]  # a field, not tuple.index()
    membership: Membership


class ParkedPreVote(NamedTuple):
    """A pre-vote without an answer yet. It is granted if a hint of the leader's death comes in time, and refused otherwise."""

    request: Message
    until_ns: int


class Transfer(NamedTuple):
    request: RequestId | None  # None: the leader itself decided it
    to: NodeId
    term: Term  # of the leader that was asked
    until_ns: int  # after this it has failed


class DiskComparison(NamedTuple):
    """A leader whose write is late times the disks of the others with an empty entry. See slow_disks.py."""

    entry: Index
    began_ns: int
    ended_ns: int | None  # when a majority without the leader had stored the entry
    others_ns: int  # how long such a majority takes, by the comparisons that have ended


@dataclass(slots=True)
class IncomingSnapshot:
    """An unfinished snapshot. If the next leader sends the same one, it continues: on a narrow link a large snapshot may outlast
    several leaders."""

    index: Index
    index_term: Term
    size: int
    state_crc: int  # of the whole state
    received: int = 0  # bytes given to the storage; never more than `size`
    crc: int = 0  # of these bytes


@dataclass(slots=True, kw_only=True)
class VoterState(ABC):
    log_type: ClassVar[type[Log]] = Log
    has_witnesses: ClassVar[bool] = True  # members that vote without data
    # names the end of the log, so it is withdrawn when its campaign ends
    request_type: ClassVar[type]
    # may acknowledge entries that the next leader deletes, so they are withdrawn when the term rises
    acknowledgement_types: ClassVar[tuple[type, ...]]
    me: NodeId
    random: Random
    timing: Timing
    limits: ReplicaLimits
    priority: int
    log: Log
    # never empty; the last one counts. Indexes rise, and the first is <= log.snapshot
    configured: list[MembershipAt]
    membership: Membership  # the last of `configured`
    durable: msgspec.Struct  # what the disk holds of `hard_state`
    now_ns: int  # of the event that is being handled
    term: Term = Term(0)  # never decreases; once durable, not even by a restart
    role: Role = Role.FOLLOWER
    leader: NodeId | None = None  # of `term`; may be forgotten, but never replaced by another
    commit: Index = Index(0)  # never decreases; <= log.last_index
    applied: Index = Index(0)  # never decreases; <= commit
    snapshot: Snapshot | None = None  # the newest; its index is log.snapshot
    snapshot_unsaved: bool = False  # the next record will hold it
    incoming: IncomingSnapshot | None = None
    heard_ns: int | None = None  # when `leader` was last heard; None: not since it was forgotten
    election_ns: int = 0  # when this voter campaigns, unless it leads
    election_min_ns: int = 0  # the minimum election timeout, stretched for long round trips
    round_trip_ns: int = 0  # as the last leader measured it; 0: unknown
    rank: int = 0  # this voter's position in the order of campaigns, as the last leader told it
    ranked_in: Term = Term(0)  # the term of that leader
    hint: tuple[NodeId, int] | None = None  # the leader whose connection closed, and when
    hint_retries: int = 0  # how many quick campaigns are left after a hint
    parked: dict[NodeId, ParkedPreVote] = field(default_factory=dict)  # by candidate; members only
    # when a leader tells followers of a commit that no append has carried yet
    commit_due_ns: int | None = None
    votes: dict[NodeId, bool] = field(default_factory=dict)  # in the present campaign
    written_ns: int = 0  # when the last record was given to the disk
    write_ns: int = 0  # how long the last finished write took
    votes_requested_ns: int | None = None  # when this voter's requests for votes in `term` left
    late_vote_ns: int = 0  # how long a vote took that came too late; 0 once a leader is known
    transfer: Transfer | None = None  # requested from this node and not decided yet
    # (term, commit, applied) at the last check
    checked: tuple[Term, Index, Index] = (
        Term(0),
        Index(0),
        Index(0),
    )
    # Of a leader only:
    term_start: Index = Index(0)  # index of the no-op that began this term
    progress: dict[NodeId, Progress] = field(default_factory=dict)  # of all other members, in a fixed order
    heartbeat_ns: int = 0
    quorum_check_ns: int = 0
    preemption_ns: int = 0  # before this, leadership is not given to a voter of higher priority
    uncommitted_bytes: int = 0  # of the proposals above `commit`
    probe_due: bool = False  # the leader wrote nothing for long, so it writes something to test its disk
    comparison: DiskComparison | None = None  # the last one; None after a write that was not late
    reads: ReadRounds = field(default_factory=ReadRounds)
    out: Outbox = field(default_factory=Outbox)

    @classmethod
    def resume(
        cls,
        me: NodeId,
        membership: Membership,
        saved: Saved,
        *,
        random: Random,
        now_ns: int,
        timing: Timing,
        limits: ReplicaLimits,
        priority: int,
    ) -> Self:
        """A follower with the state from the disk. A leader that restarts is a follower, too."""
        snapshot = saved.snapshot
        index, index_term = (snapshot.index, snapshot.term) if snapshot else (Index(0), Term(0))
        state = cls(
            me=me,
            random=random,
            timing=timing,
            limits=limits,
            priority=priority,
            log=cls.log_type(saved.entries, index, index_term),
            configured=[MembershipAt(index, snapshot.membership if snapshot else membership)],
            membership=membership,
            durable=cls.decode_hard_state(saved.hard_state),
            now_ns=now_ns,
            commit=index,
            snapshot=snapshot,
            election_min_ns=timing.election_timeout_min_ns,
            written_ns=now_ns,
        )
        state.recall()
        state.out.install = snapshot
        state._configure(state.log.between(index + 1, state.log.last_index))
        state.reset_election_timer()
        return state

    # --- what differs between the protocols ----------------------------------------------------------------------

    @staticmethod
    @abstractmethod
    def decode_hard_state(data: bytes | None) -> msgspec.Struct:
        """None: nothing was saved yet."""

    @abstractmethod
    def recall(self) -> None:
        """Take the term and the promises from `durable`."""

    @property
    @abstractmethod
    def hard_state(self) -> msgspec.Struct:
        """The term and the promises, as the next record will hold them."""

    @property
    @abstractmethod
    def durable_term(self) -> Term:
        """The term that the disk holds."""

    @abstractmethod
    def enter_term(self, term: Term) -> None:
        """Raise the term, and promise nothing in it yet."""

    @abstractmethod
    def acknowledge(self, leader: NodeId, index: Index) -> None:
        """Tell the leader that the log agrees with its own up to `index`, once that is durable."""

    # -------------------------------------------------------------------------------------------------------------

    @property
    def serving(self) -> bool:
        return self.role is Role.LEADER and self.applied >= self.term_start

    @property
    def electable(self) -> bool:
        """Whether this voter may lead. A voter that the last membership leaves out still may until that membership is committed:
        it may be the only one that has the entry (dissertation 4.2.2)."""
        return self.me in self.membership.electable or self.me in self.settled.electable

    @property
    def settled(self) -> Membership:
        """The newest membership that is certainly committed. There are at most two candidates, because a change begins only
        after the one before it is committed."""
        last = self.configured[-1]
        return last.membership if last.index <= self.commit else self.configured[-2].membership

    @property
    def shown(self) -> Membership:
        """The membership as others should see it."""
        return self.membership

    @property
    def is_storing_term(self) -> bool:
        return self.durable_term != self.term

    @property
    def slow_writes_ns(self) -> int:
        """How long to wait for something that needs other voters' disks, if the usual timeout is shorter. See slow_disks.py."""
        return min(WRITES_PER_TIMEOUT * max(self.write_ns, self.late_vote_ns), SLOW_WRITES_MAX_NS)

    def peers(self) -> list[NodeId]:
        """All other nodes whose votes count, in a fixed order."""
        return sorted(self.membership.voting - {self.me})

    def note(self, code: StrEnum, **facts: object) -> None:
        self.out.notes.append(Note(code.value, {"term": self.term, **facts}))

    def hears_leader(self) -> bool:
        """Whether a leader was heard within the minimum election timeout. Then this voter grants no votes, so that a node with a
        bad connection cannot depose a working leader (dissertation 4.2.3). A leader counts as hearing itself; it steps down
        without a quorum."""
        if self.role is Role.LEADER:
            return True
        return (
            self.leader is not None
            and self.heard_ns is not None
            and self.now_ns - self.heard_ns < self.election_min_ns
        )

    def reset_election_timer(self) -> None:
        """Campaign after a random election timeout."""
        self._campaign_after(self.random.random())

    def await_leader(self) -> None:
        """Campaign if the leader is not heard again: in the order of ranks, if this leader has told them."""
        if self.timing.ranked and self.ranked_in == self.term:
            # The first follower waits for the mean of the first of random timeouts. If it waited only for the minimum, a leader on a busy
            # machine would be replaced about twice as often.
            followers = max(1, len(self.membership.electable) - 1)
            self._campaign_after(1 - followers / (followers + 1) * 0.5**self.rank)
        else:
            self.reset_election_timer()

    def _campaign_after(self, share: float) -> None:
        """Campaign after the minimum election timeout and this share of what the maximum adds to it."""
        timing, low_ns = self.timing, self.election_min_ns
        span_ns = timing.election_timeout_max_ns - timing.election_timeout_min_ns
        if low_ns != timing.election_timeout_min_ns:
            span_ns = span_ns * low_ns // timing.election_timeout_min_ns
        self.election_ns = self.now_ns + low_ns + int(share * span_ns)
        self.hint_retries = 0

    @property
    def heartbeat_interval_ns(self) -> int:
        return self.timing.heartbeat_ns * self.election_min_ns // self.timing.election_timeout_min_ns

    # --- the log and the membership in it ------------------------------------------------------------------------

    def append(self, entries: Sequence[LogEntry]) -> None:
        """Add entries to the end of the log. A membership among them is in force from now on (Raft section 6)."""
        self.log.append(entries)
        self._configure(entries)

    def _configure(self, entries: Sequence[LogEntry]) -> None:
        for entry in entries:
            if entry.tag:
                self.configured.append(MembershipAt(entry.index, decode_membership(entry.tag)))
        self.use_last_membership()

    def store(self, entries: Sequence[LogEntry], conflict: StrEnum) -> None:
        """Add the leader's entries that are new. Delete stored ones only from the first difference on, and note that as `conflict`.

        Example: this log ends with entry 9, and a late copy of entries 5 to 7 arrives. Nothing differs, so 8 and 9 stay: this voter may
        have acknowledged them.
        """
        for position, entry in enumerate(entries):
            mine = self.log.term_at(entry.index)
            if mine == entry.term:
                continue
            if mine is not None:
                invariant(entry.index > self.commit, "what is committed is never truncated", at=entry.index)
                self.note(conflict, at=entry.index, mine=mine, theirs=entry.term)
                self.truncate(entry.index)
            self.append(entries[position:])
            return

    def truncate(self, first: Index) -> None:
        """Delete the entries from `first` on. If a membership is among them, the one before it is in force again."""
        self.log.truncate(first)
        while self.configured[-1].index >= first:
            self.note(NoteCode.MEMBERSHIP_RESTORED, at=self.configured.pop().index)
        self.use_last_membership()

    def use_last_membership(self) -> None:
        membership = self.configured[-1].membership
        changed = membership != self.membership
        self.membership = membership
        if not changed:
            return
        self.parked = {peer: parked for peer, parked in self.parked.items() if peer in membership.everyone}
        if self.role is Role.LEADER:
            others = sorted(membership.everyone - {self.me})
            self.progress = {peer: self.progress.get(peer) or self._newcomer() for peer in others}
        elif self.role is not Role.FOLLOWER and not self.electable:
            self.end_campaign()

    def _newcomer(self) -> Progress:
        """What the leader knows of a new member: nothing. It probes with the last entry, and the refusal tells what is missing.
        The node may have been a member before in this term. Its sequence numbers begin at the present time, so that no old
        answer fits a new append."""
        return Progress(self.log.last_index, self.now_ns, sequence=self.now_ns)

    def membership_at(self, index: Index) -> Membership:
        """The membership in force at `index`, which must not be below the newest snapshot."""
        return next(c.membership for c in reversed(self.configured) if c.index <= index)

    def take_snapshot(self, snapshot: Snapshot) -> None:
        """Keep this snapshot for followers, and put it into the next record."""
        self.snapshot, self.snapshot_unsaved = snapshot, True
        later = [c for c in self.configured if c.index > snapshot.index]
        self.configured = [MembershipAt(snapshot.index, snapshot.membership), *later]
        self.use_last_membership()

    # --- the only places where the role changes ------------------------------------------------------------------

    def become_follower(self, term: Term, why: StrEnum) -> None:
        """Follow in `term`, whose leader is not known yet. If this voter only learns of a higher term, its election timer runs
        on: otherwise a candidate that cannot win could keep others from campaigning."""
        invariant(term >= self.term, "terms never fall", mine=self.term, theirs=term)
        self.note(why, was=self.role.value, to=term)
        if self.role is Role.LEADER:
            for request in self.reads.drop_all():
                self.out.refuse(request, ReplicaRefusedReason.NOT_LEADER)
            self.progress = {}
            self.uncommitted_bytes, self.probe_due, self.commit_due_ns = 0, False, None
            self.comparison = None
        if term > self.term:
            self.votes_requested_ns = None
            self.enter_term(term)
            self.withdraw_acknowledgements()
            self.forget_leader()
        if self.role is not Role.FOLLOWER:
            self.end_campaign()
            self.forget_leader()
            self.reset_election_timer()

    def withdraw_acknowledgements(self) -> None:
        """The term has risen. Its leader may replace the acknowledged entries before they are durable."""
        for acknowledgement in self.acknowledgement_types:
            self.out.withdraw(acknowledgement)

    def hear_leader(self, leader: NodeId) -> None:
        """A message of this term's leader arrived: follow it."""
        invariant(self.role is not Role.LEADER, "one leader per term", term=self.term, other=leader)
        invariant(self.leader in (None, leader), "one leader per term", known=self.leader, other=leader)
        if self.leader is None:
            self.note(NoteCode.LEADER_HEARD, was=self.role.value, leader=leader)
            self.leader = leader
        if self.role is not Role.FOLLOWER:
            self.end_campaign()
        self.heard_ns = self.now_ns
        self.forget_late_votes()
        self.await_leader()

    def forget_late_votes(self) -> None:
        self.votes_requested_ns = None
        self.late_vote_ns = 0

    def end_campaign(self) -> None:
        self.role, self.votes = Role.FOLLOWER, {}
        # The request names the end of this log. The leader that was just heard may delete that entry before it is durable.
        self.out.withdraw(self.request_type)

    def forget_leader(self) -> None:
        self.leader, self.heard_ns = None, None

    def become_pre_candidate(self) -> None:
        invariant(self.role is not Role.LEADER, "a leader does not campaign", term=self.term)
        invariant(self.electable, "only an electable voter campaigns", me=self.me)
        self.role = Role.PRE_CANDIDATE
        self.forget_leader()
        self.votes = {self.me: True}  # a pre-vote is no promise, so nothing is persisted

    def lead(self) -> None:
        """Lead from the next index on. The caller has checked that this voter won, and that its own promise is durable."""
        self.role, self.leader, self.heard_ns = Role.LEADER, self.me, None
        self.votes = {}
        self.parked = {}
        self.forget_late_votes()
        last = self.log.last_index
        others = sorted(self.membership.everyone - {self.me})
        self.progress = {peer: Progress(Index(last + 1), self.now_ns) for peer in others}
        self.term_start = Index(last + 1)
        self.reads = ReadRounds()
        self.heartbeat_ns = self.now_ns
        self.quorum_check_ns = self.now_ns + self.election_min_ns
        self.preemption_ns = self.now_ns + self.timing.preemption_delay_ns
        self.uncommitted_bytes = 0
        # a no-op, so that the leader can commit an entry of its own term at once (Raft section 8)
        self.append([LogEntry(self.term_start, self.term, None)])
        self.note(NoteCode.BECAME_LEADER, start=self.term_start)

    # -------------------------------------------------------------------------------------------------------------

    def invariants(self) -> None:
        """Raise InvariantViolated when the state contradicts itself, or a value fell that must only rise."""
        log, term = self.log, self.term
        commit, applied, last = self.commit, self.applied, log.last_index
        before, self.checked = self.checked, (term, commit, applied)
        if not (before[0] <= term and before[1] <= commit and before[2] <= applied):
            broken("term, commit and applied never fall", before=before, now=self.checked)
        if not log.forgotten <= log.snapshot <= commit <= last:
            facts = {"forgotten": log.forgotten, "snapshot": log.snapshot, "commit": commit, "last": last}
            broken("forgotten <= snapshot <= commit <= last", **facts)
        if applied > commit:
            broken("applied <= commit", applied=applied, commit=commit)
        if log.stable > last:
            broken("stable <= last", stable=log.stable, last=last)
        if log.last_term > term:
            broken("no entry is of a later term", last=log.last_term, term=term)
        if self.membership is not self.configured[-1].membership:
            broken("the last membership is in force", configured=self.configured)
        if self.role is not Role.LEADER:
            if self.leader == self.me:
                broken("only a leader follows itself", role=self.role)
            return
        if self.leader != self.me:
            broken("a leader follows itself", leader=self.leader)
        for progress in self.progress.values():
            if not progress.match < progress.next <= last + 1:
                broken("match < next <= last + 1", progress=progress)

    def invariants_at_rest(self) -> None:
        """Checks that are too slow to run after every step."""
        invariant(
            [c.index for c in self.configured] == sorted({c.index for c in self.configured}),
            "memberships are ordered",
            configured=self.configured,
        )
        for index, membership in self.configured[1:]:
            tags = [entry.tag for entry in self.log.between(index, index)]
            invariant(
                tags in ([], [encode_membership(membership)]),
                "each membership equals its entry in the log",
                at=index,
            )
        invariant(len(self.parked) <= len(self.membership.everyone), "parked pre-votes are bounded")
        if self.incoming is not None:
            invariant(self.incoming.received <= self.incoming.size, "no snapshot is longer than it says")
        if self.role is Role.LEADER:
            invariant(
                self.log.term_at(self.term_start) in (self.term, None),
                "the no-op of the leader's term is in the log",
            )
            invariant(
                set(self.progress) == self.membership.everyone - {self.me},
                "a leader tracks every other member",
            )
            for progress in self.progress.values():
                invariant(
                    progress.in_flight_bytes == sum(size for _, size in progress.in_flight),
                    "bytes in flight are counted",
                )

    def peers_view(self) -> Mapping[NodeId, Mapping[str, object]]:
        return {peer: progress.view() for peer, progress in self.progress.items()}


def broken(what: str, **facts: object) -> None:
    """Called only after a check has failed: `invariants` runs after every step of a simulation, and must not build messages in
    vain."""
    invariant(False, what, **facts)
