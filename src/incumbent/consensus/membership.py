"""The members of a cluster and how they change: joint consensus (Raft section 6, dissertation 4.3). PURE.

A change of voters passes through a joint membership. In it, each decision needs a majority of the new voters and a majority
of the old ones:

    voters {a b c}  →  voters {b c d}, outgoing {a b c}  →  voters {b c d}

Without it, the old voters {a b} and the new ones {c d} could each elect a leader at the same time.

A voter that becomes a learner stays a voter of the outgoing half until the change is complete (`learners_next`), so no node
has both roles at once.

A removed voter must keep running until the change is complete, because the old voters need their majority. A learner
responds to vote requests, because it may have been promoted without knowing it.
"""

from dataclasses import dataclass
from typing import Final

from incumbent.ids import NodeId

NOBODY: Final[frozenset[NodeId]] = frozenset()
MEMBERS_MAX: Final = 128
"""Of one membership, in all roles."""


@dataclass(frozen=True, slots=True)
class MembershipChange:
    """The whole membership that an operator wants. Nodes that it does not name leave."""

    voters: frozenset[NodeId]
    learners: frozenset[NodeId] = NOBODY
    witnesses: frozenset[NodeId] = NOBODY  # each is also one of the voters or learners


@dataclass(frozen=True, slots=True)
class Membership:
    voters: frozenset[NodeId]
    outgoing: frozenset[NodeId] = NOBODY  # the voters before the change; empty when no change is in progress
    learners: frozenset[NodeId] = NOBODY  # receive all entries and have no vote
    # members of `outgoing` that become learners when the change is complete
    learners_next: frozenset[NodeId] = NOBODY
    witnesses: frozenset[NodeId] = NOBODY
    """Nodes that vote and store terms and memberships, but no data. They never lead.

    A witness stays in this set for ever, even after it leaves the cluster: its log has no data, so as an ordinary voter it
    could be elected and lose everything. To store data, its node joins with an empty disk, and so with a new name.
    """

    @property
    def joint(self) -> bool:
        return bool(self.outgoing)

    @property
    def voting(self) -> frozenset[NodeId]:
        """All voters of either half."""
        return self.voters | self.outgoing

    @property
    def everyone(self) -> frozenset[NodeId]:
        return self.voters | self.outgoing | self.learners

    @property
    def electable(self) -> frozenset[NodeId]:
        """The voters that may become leader."""
        return self.voting - self.witnesses

    def faults(self) -> str | None:
        """Why this is not a valid membership; None when it is."""
        if not self.voters - self.witnesses:
            return "no member could lead: at least one voter must not be a witness"
        if len(self.everyone | self.witnesses) > MEMBERS_MAX:
            return f"{len(self.everyone | self.witnesses)} members; the limit is {MEMBERS_MAX}"
        if self.voting & self.learners:
            return f"both voter and learner: {sorted(self.voting & self.learners)}"
        if not self.learners_next <= self.outgoing - self.voters:
            return f"next learners that are not outgoing voters: {sorted(self.learners_next)}"
        return None

    def enter(self, change: MembershipChange) -> Membership:
        """The membership that begins this change. It is joint, unless the voters stay the same."""
        witnesses = change.witnesses | self.witnesses
        if change.voters == self.voters:
            return Membership(change.voters, learners=change.learners, witnesses=witnesses)
        return Membership(
            change.voters,
            outgoing=self.voters,
            learners=change.learners - self.voters,
            learners_next=change.learners & self.voters,
            witnesses=witnesses,
        )

    def leave(self) -> Membership:
        """The membership that completes the change."""
        learners = self.learners | self.learners_next
        return Membership(self.voters, learners=learners, witnesses=self.witnesses)
