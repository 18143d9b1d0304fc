"""The state of one Multi-Paxos voter: what it adds to that of every voter that follows a leader. PURE.

`term` is the ballot that this voter has promised. A leader's term is its own ballot.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from typing import ClassVar

from incumbent.consensus.api import LogEntry, Membership, Role
from incumbent.consensus.leader_log.messages import decode_membership
from incumbent.consensus.leader_log.state import MembershipAt, VoterState, broken
from incumbent.consensus.paxos.messages import Accepted, AcceptorState, Prepare, decode_acceptor_state
from incumbent.consensus.paxos.notes import PaxosNote
from incumbent.consensus.paxos.slots import Slots
from incumbent.consensus.paxos.values import next_ballot
from incumbent.errors import invariant
from incumbent.ids import Index, NodeId, Term


@dataclass(slots=True)
class PromisedValues:
    """What one acceptor promised this candidate. A long answer comes in pieces."""

    chosen: Index  # its values up to here are chosen
    next: Index  # the first slot of the next piece; 0: the answer is complete
    values: dict[Index, LogEntry]


@dataclass(slots=True, kw_only=True)
class PaxosState(VoterState):
    log_type: ClassVar[type] = Slots
    request_type: ClassVar[type] = Prepare
    acknowledgement_types: ClassVar[tuple[type, ...]] = (Accepted,)
    log: Slots  # type: ignore[assignment]  # has what a voter's log has, except truncation
    durable: AcceptorState
    promised_to: NodeId | None = None  # the only proposer with this voter's promise of ballot `term`
    highest: Term = Term(0)  # the highest ballot that others promised; the next own one is above it
    # the newest membership that is known to be chosen and, up to there, to be so on the disks of a majority of its voters
    confirmed: Index = Index(0)
    # Of a voter that asks or prepares:
    asked_ns: int = 0  # when the present ask round began; its number
    newest: MembershipAt = field(default_factory=lambda: MembershipAt(Index(0), Membership(frozenset())))
    asked: set[NodeId] = field(default_factory=set)
    handed_over: bool = False  # the last leader asked for this campaign
    first_asked: Index = Index(0)  # the first slot that this candidate asked for
    promises: dict[NodeId, PromisedValues] = field(default_factory=dict)
    # Of a leader: up to where each voter has on disk that the slots are chosen
    chosen_on_disk: dict[NodeId, Index] = field(default_factory=dict)

    # --- the disk ------------------------------------------------------------------------------------------------

    @staticmethod
    def decode_hard_state(data: bytes | None) -> AcceptorState:
        return decode_acceptor_state(data)

    def recall(self) -> None:
        self.term, self.promised_to = self.durable.promised, self.durable.to
        self.confirmed = self.commit
        self.learn(max(self.commit, self.durable.chosen))
        self.log.recall(self.term)

    @property
    def hard_state(self) -> AcceptorState:
        """What is chosen is written with the next record that is due anyway. Only a chosen membership needs one of its own: the old
        voters may stop as soon as it is on the disks of the new ones."""
        durable, commit = self.durable, self.commit
        due = (
            self.log.unstable
            or self.snapshot_unsaved
            or durable.promised != self.term
            or durable.to != self.promised_to
            or (
                durable.chosen < commit
                and any(durable.chosen < at <= commit for at, _ in self.configured[-2:])
            )
        )
        return AcceptorState(self.term, self.promised_to, commit) if due else durable

    @property
    def durable_term(self) -> Term:
        return self.durable.promised

    # --- values --------------------------------------------------------------------------------------------------

    def learn(self, last: Index) -> None:
        """The values that this voter stores in the slots up to `last` are chosen."""
        if last <= self.commit:
            return
        first = self.commit + 1
        memberships = self.log.choose(last)
        if self.log.last_term % 2 or self.log.term_at(first) != self.log.last_term:
            self._note_without_effect(first, last)
        self.commit = last
        for at, membership in memberships:
            if at > self.configured[-1].index:
                self.configured.append(MembershipAt(at, decode_membership(membership)))
        if memberships:
            self.use_last_membership()

    def _note_without_effect(self, first: int, last: Index) -> None:
        for at in range(first, last + 1):
            if (term := self.log.term_at(at)) is not None and term % 2:
                self.note(PaxosNote.VALUE_WITHOUT_EFFECT, at=at)

    def append(self, entries: Sequence[LogEntry]) -> None:
        """Propose new values. A membership counts for this leader from now on."""
        self.log.append(entries)
        for entry in entries:
            if entry.tag:
                self.configured.append(MembershipAt(entry.index, decode_membership(entry.tag)))
        self.use_last_membership()

    def _configure(self, entries: Sequence[LogEntry]) -> None:  # noqa: ARG002 - as in VoterState
        """At the start, only memberships that are chosen count. `recall` has found them."""
        self.use_last_membership()

    def acknowledge(self, leader: NodeId, index: Index) -> None:
        # Only chosen slots: what was accepted behind them may come from an earlier leader.
        self.out.send_after(leader, Accepted(self.term, index, True, 0))

    @property
    def shown(self) -> Membership:
        """The membership as others should see it: a change is over only when a majority of the new voters has on disk that its last
        entry is chosen.

        Example: {a b c} became {c d e}. If a and b stopped before d or e had that on disk, a later candidate could not tell
        whether the slots before the change still need a quorum of {a b c}, which no longer exists.
        """
        if len(self.configured) > 1 and self.configured[-1].index > self.confirmed:
            before = self.configured[-2].membership
            return before if before.joint else self.membership
        return self.membership

    # --- roles ---------------------------------------------------------------------------------------------------

    def enter_term(self, term: Term) -> None:
        self.term, self.promised_to = term, None

    def promise(self, ballot: Term, proposer: NodeId, why: StrEnum) -> None:
        """Accept nothing below `ballot` from now on, and give the promise of this ballot to nobody else."""
        self.become_follower(ballot, why)
        self.promised_to = proposer

    def become_candidate(self) -> None:
        invariant(self.role is not Role.LEADER, "a leader does not campaign", term=self.term)
        invariant(self.electable, "only an electable voter campaigns", me=self.me)
        self.role = Role.CANDIDATE
        self.term, self.promised_to = next_ballot(max(self.term, self.highest)), self.me
        self.withdraw_acknowledgements()
        self.forget_leader()
        self.votes, self.promises, self.asked = {}, {}, set()  # the own promise counts once it is durable
        self.first_asked = Index(self.commit + 1)

    def become_follower(self, term: Term, why: StrEnum) -> None:
        led = self.role is Role.LEADER
        VoterState.become_follower(self, term, why)
        if led:
            self.log.resign()
            self.configured = [c for c in self.configured if c.index <= self.commit]
            self.use_last_membership()

    def end_campaign(self) -> None:
        VoterState.end_campaign(self)
        self.promises, self.asked = {}, set()

    # -------------------------------------------------------------------------------------------------------------

    def invariants(self) -> None:
        VoterState.invariants(self)
        durable, log = self.durable, self.log
        if durable.promised > self.term:
            broken("the promise is never below the durable one", durable=durable, term=self.term)
        if durable.promised == self.term and durable.to is not None and durable.to != self.promised_to:
            broken("a ballot is promised to one proposer", durable=durable, to=self.promised_to)
        if log.chosen != self.commit:
            broken("the slots know what is chosen", slots=log.chosen, commit=self.commit)
        if durable.chosen > self.commit:
            broken("what is chosen stays chosen", durable=durable, commit=self.commit)
        if self.role is Role.LEADER and not (
            self.promised_to == self.me and log.ballot == self.term and self.term % 2 == 0
        ):
            broken("a leader proposes at its own ballot", to=self.promised_to, ballot=log.ballot)

    def invariants_at_rest(self) -> None:
        places = [c.index for c in self.configured]
        invariant(places == sorted(set(places)), "memberships are ordered", configured=self.configured)
        invariant(len(self.parked) <= len(self.membership.everyone), "parked questions are bounded")
        if self.role is not Role.LEADER:
            invariant(
                places[-1] <= self.commit, "a follower uses chosen memberships", configured=self.configured
            )

    def peers_view(self) -> Mapping[NodeId, Mapping[str, object]]:
        return {peer: progress.view() for peer, progress in self.progress.items()}
