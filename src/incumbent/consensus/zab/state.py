"""The state of one ZAB voter: what it adds to that of every voter that copies a leader's log. PURE.

`term` is the accepted epoch. A leader's term is the epoch that it leads, and an entry's is the epoch in which it was proposed.
"""

from dataclasses import dataclass, field
from typing import ClassVar, Final

from incumbent.consensus.api import Role
from incumbent.consensus.leader_log.state import VoterState, broken
from incumbent.consensus.zab.messages import Ack, AckEpoch, Epochs, Mismatch, NewEpoch, decode_epochs
from incumbent.consensus.zab.notes import ZabNote
from incumbent.errors import invariant
from incumbent.ids import Index, NodeId, Term

SESSION_BITS: Final = 62
"""Of a random number, so that no two processes of a voter have the same session."""

Position = tuple[Term, Term, Index]
"""How new a history is: current epoch, epoch of the last entry, its index."""


@dataclass(slots=True, kw_only=True)
class ZabState(VoterState):
    has_witnesses: ClassVar[bool] = False
    request_type: ClassVar[type] = NewEpoch
    acknowledgement_types: ClassVar[tuple[type, ...]] = (AckEpoch, Ack, Mismatch)
    durable: Epochs
    accepted_from: NodeId | None = (
        None  # the leader of the accepted epoch, or the candidate that asked for it
    )
    # the last epoch whose NEWLEADER this voter has stored, and with it the whole history before
    current_epoch: Term = Term(0)
    session: int = 0  # of this process; another one after each start
    verified: Index = Index(0)  # the log agrees with that of the accepted epoch's leader up to here
    highest: Term = Term(0)  # the highest epoch that any member is known to have accepted
    followers: dict[NodeId, AckEpoch] = field(default_factory=dict)  # of a candidate: the answers to NEWEPOCH

    @staticmethod
    def decode_hard_state(data: bytes | None) -> Epochs:
        return decode_epochs(data)

    def recall(self) -> None:
        self.term, self.accepted_from = self.durable.accepted_epoch, self.durable.leader
        self.current_epoch = self.durable.current_epoch
        self.session = self.random.getrandbits(SESSION_BITS) + 1

    @property
    def hard_state(self) -> Epochs:
        return Epochs(self.term, self.accepted_from, self.current_epoch)

    @property
    def durable_term(self) -> Term:
        return self.durable.accepted_epoch

    @property
    def position(self) -> Position:
        """The last entry alone would not do: a voter that was still receiving the history of a later epoch may end with a newer entry
        than one that has the whole history of its own."""
        return (self.current_epoch, self.log.last_term, self.log.last_index)

    def enter_term(self, term: Term) -> None:
        self.term, self.accepted_from, self.verified = term, None, Index(0)

    def verify(self, index: Index) -> None:
        """The log agrees with the leader's up to `index`. If an entry of the accepted epoch is among them, then so is its NEWLEADER, and
        the epoch is current from the same record on.

        Example: if epoch 5 were current before its history is here, this voter would seem newer than one that has committed entries
        of epoch 4, and could lead without them.
        """
        self.verified = max(self.verified, index)
        if self.log.term_at(index) == self.term:
            if self.current_epoch != self.term:
                self.note(ZabNote.EPOCH_CURRENT, at=index)
            self.current_epoch = self.term

    def acknowledge(self, leader: NodeId, index: Index) -> None:
        self.verify(index)
        self.out.send_after(leader, Ack(self.term, self.session, index, self.log.term_at(index) or Term(0)))

    # --- roles ---------------------------------------------------------------------------------------------------

    def become_candidate(self) -> None:
        """Discover a new epoch: above each one that a voter of the quorum has accepted."""
        invariant(self.role is not Role.LEADER, "a leader does not campaign", term=self.term)
        invariant(self.electable, "only an electable voter campaigns", me=self.me)
        self.role = Role.CANDIDATE
        self.enter_term(Term(max(self.term, self.highest) + 1))
        self.accepted_from = self.me
        self.withdraw_acknowledgements()
        self.forget_leader()
        self.votes, self.followers = {}, {}  # the own acceptance counts once it is durable

    def become_leader(self) -> None:
        invariant(self.role is Role.CANDIDATE, "only a candidate wins", role=self.role)
        invariant(self.durable == self.hard_state, "a leader's epoch is durable", durable=self.durable)
        self.lead()
        self.current_epoch = self.term

    def invariants(self) -> None:
        VoterState.invariants(self)
        durable = self.durable
        if durable.accepted_epoch > self.term or durable.current_epoch > self.current_epoch:
            broken("no epoch is below the durable one", durable=durable, now=self.hard_state)
        if self.current_epoch > self.term:
            broken("current epoch <= accepted epoch", current=self.current_epoch, accepted=self.term)
        if self.verified > self.log.last_index:
            broken("verified <= last", verified=self.verified, last=self.log.last_index)
        if self.role is Role.LEADER and self.accepted_from != self.me:
            broken("a leader accepted its own epoch", accepted_from=self.accepted_from)
