"""What a quorum of voters has done. Shared by all protocols. PURE.

The protocol asks two questions. How far has a quorum come: an index that it stores, a round that it answered, a time at which
it was heard? And how did a vote end? In a joint membership a quorum is a majority of each half (Raft section 6).
"""

from collections.abc import Collection, Mapping
from enum import Enum, auto

from incumbent.consensus.membership import Membership
from incumbent.ids import NodeId


class VoteResult(Enum):
    OPEN = auto()
    WON = auto()
    LOST = auto()


def majority(voters: Collection[NodeId]) -> int:
    """More than half: 2 of 3, 3 of 4, 3 of 5."""
    return len(voters) // 2 + 1


def reached(membership: Membership, values: Mapping[NodeId, int]) -> int:
    """The highest value that a quorum of voters has reached. A voter that is not in `values` counts as 0.

    Example: a, b and c store the log up to 7, 5 and 9. Two of them store it up to 7, so the result is 7.
    """
    value = _reached(membership.voters, values)
    return min(value, _reached(membership.outgoing, values)) if membership.outgoing else value


def _reached(voters: frozenset[NodeId], values: Mapping[NodeId, int]) -> int:
    return sorted([values.get(voter, 0) for voter in voters])[-majority(voters)]


def vote_result(membership: Membership, votes: Mapping[NodeId, bool]) -> VoteResult:
    """WON when a quorum granted its vote. LOST when so many refused that no quorum is possible."""
    halves = [_outcome(half, votes) for half in (membership.voters, membership.outgoing) if half]
    if VoteResult.LOST in halves:
        return VoteResult.LOST
    return VoteResult.OPEN if VoteResult.OPEN in halves else VoteResult.WON


def _outcome(voters: frozenset[NodeId], votes: Mapping[NodeId, bool]) -> VoteResult:
    granted = sum(votes.get(voter, False) for voter in voters)
    refused = sum(not votes.get(voter, True) for voter in voters)
    if granted >= majority(voters):
        return VoteResult.WON
    if len(voters) - refused < majority(voters):
        return VoteResult.LOST
    return VoteResult.OPEN
