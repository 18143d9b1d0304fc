"""The state of one Raft voter: what it adds to that of every voter that copies a leader's log. PURE."""

from dataclasses import dataclass
from typing import ClassVar

from incumbent.consensus.api import Role
from incumbent.consensus.leader_log.state import VoterState, broken
from incumbent.consensus.raft.messages import AppendReply, HardState, Vote, decode_hard_state
from incumbent.errors import invariant
from incumbent.ids import Index, NodeId, Term


@dataclass(slots=True, kw_only=True)
class RaftState(VoterState):
    request_type: ClassVar[type] = Vote
    acknowledgement_types: ClassVar[tuple[type, ...]] = (AppendReply,)
    durable: HardState  # what the disk holds; its term is never above `term`
    vote: NodeId | None = None  # in `term`; set at most once per term

    @staticmethod
    def decode_hard_state(data: bytes | None) -> HardState:
        return decode_hard_state(data)

    def recall(self) -> None:
        self.term = self.durable.term
        self.vote = self.durable.vote

    @property
    def hard_state(self) -> HardState:
        return HardState(self.term, self.vote)

    @property
    def durable_term(self) -> Term:
        return self.durable.term

    def up_to_date(self, last_index: Index, last_term: Term) -> bool:
        """Whether a candidate's log is at least as up to date as this one: the last term decides, then the length (Raft section
        5.4.1).

        Example: a log that ends with entry 4 of term 3 is newer than one that ends with entry 9 of term 2.
        """
        return (last_term, last_index) >= (self.log.last_term, self.log.last_index)

    def enter_term(self, term: Term) -> None:
        self.term, self.vote = term, None

    def acknowledge(self, leader: NodeId, index: Index) -> None:
        self.out.send_after(leader, AppendReply(self.term, True, index, 0))

    def become_candidate(self) -> None:
        invariant(self.role is not Role.LEADER, "a leader does not campaign", term=self.term)
        invariant(self.electable, "only an electable voter campaigns", me=self.me)
        self.role = Role.CANDIDATE
        self.term, self.vote = Term(self.term + 1), self.me
        self.withdraw_acknowledgements()
        self.forget_leader()
        self.votes = {}  # this node's own vote counts once it is durable

    def become_leader(self) -> None:
        invariant(self.role is Role.CANDIDATE, "only a candidate wins", role=self.role)
        invariant(
            self.durable == self.hard_state, "a leader's term and vote are durable", durable=self.durable
        )
        self.lead()

    def invariants(self) -> None:
        VoterState.invariants(self)
        durable = self.durable
        if durable.term > self.term:
            broken("the term is never below the durable one", durable=durable, term=self.term)
        if durable.term == self.term and durable.vote is not None and durable.vote != self.vote:
            broken("a durable vote stands for its term", durable=durable, vote=self.vote)
