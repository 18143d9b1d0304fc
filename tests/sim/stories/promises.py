"""Predicates that are checked after each step of each story, whatever its trace says."""

from collections.abc import Iterable, Mapping

from incumbent.consensus.api import CommittedEntry, Role
from incumbent.consensus.leader_log.state import VoterState
from incumbent.consensus.paxos.slots import Slots
from incumbent.consensus.quorum import majority
from incumbent.errors import invariant
from incumbent.ids import Index, NodeId, Term
from tests.sim.stories.node import StoryNode


class Promises:
    """Raises InvariantViolated when one of them fails."""

    def __init__(self) -> None:
        self._leaders: dict[Term, NodeId] = {}  # over the whole story
        self._applied: dict[Index, CommittedEntry] = {}  # of the first node that applied each

    def check(self, node: StoryNode, everybody: Mapping[NodeId, StoryNode]) -> None:
        """Check a node that has just done something."""
        applied, node.applied = node.applied, []
        if node.replica is None:
            return
        node.replica.invariants()
        node.replica.invariants_at_rest()
        state = node.replica.state
        for committed in applied:
            self._apply(state, committed, everybody)
        if state.role is Role.LEADER:
            self._lead(state)

    def _lead(self, state: VoterState) -> None:
        first = self._leaders.setdefault(state.term, state.me)
        invariant(first == state.me, "a term has one leader", term=state.term, leaders=(first, state.me))
        # In Multi-Paxos a leader knows what is chosen only once it serves.
        known = state.serving or not isinstance(state.log, Slots)
        for index, committed in self._applied.items():
            if known and index >= state.log.first_index:
                mine = state.log.term_at(index)
                invariant(
                    mine == committed.term, "a leader has all that was committed", leader=state.me, at=index
                )

    def _apply(
        self, state: VoterState, committed: CommittedEntry, everybody: Mapping[NodeId, StoryNode]
    ) -> None:
        index = committed.index
        if index not in self._applied:
            _durable_at_a_quorum(state, committed, everybody)
        first = self._applied.setdefault(index, committed)
        same = first.term == committed.term and (
            first.data == committed.data or state.me in state.membership.witnesses
        )
        invariant(same, "all machines apply the same", at=index, first=first, now=committed)


def _durable_at_a_quorum(
    state: VoterState, committed: CommittedEntry, everybody: Mapping[NodeId, StoryNode]
) -> None:
    index = committed.index
    if index < state.configured[0].index:
        return  # the membership of that time is not known any more
    membership = state.membership_at(index)
    # Disks keep a value of Multi-Paxos that does not act with its own term.
    stored = state.log.between(index, index)
    term = stored[0].term if stored else committed.term
    for half in (membership.voters, membership.outgoing):
        if half:
            invariant(
                _holding(half, index, term, everybody) >= majority(half),
                "what is applied is on the disks of a quorum",
                at=index,
                half=sorted(half),
            )


def _holding(half: Iterable[NodeId], index: Index, term: Term, everybody: Mapping[NodeId, StoryNode]) -> int:
    return sum(everybody[voter].disk.holds(index, term) for voter in half if voter in everybody)
