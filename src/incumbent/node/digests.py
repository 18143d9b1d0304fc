"""Find nodes whose state differs from the others. PURE.

All nodes take a digest of their state at the same log indexes, and report it through the log. The machine is deterministic,
so a difference is never a false alarm. It means a bug, bad memory, a bad disk, or two versions that disagree.

If a majority of the voters with data has one digest, a node with another one stops. If no digest can reach a majority any
more, nobody can tell which state is right. Then the cluster acknowledges nothing until an operator restores a backup.
Witnesses have no state and report none. Learners compare, but do not count.
"""

from collections import Counter
from typing import Final, NamedTuple

from incumbent.consensus.api import Membership
from incumbent.errors import StateDiverged
from incumbent.ids import Index, NodeId

INDEXES_MAX: Final = 4
"""Digests are kept for this many of the newest indexes."""


class Digested(NamedTuple):
    index: Index  # type: ignore[assignment]  # a field, not tuple.index()
    digest: bytes


class Digests:
    """The digests that this node took, and those that all nodes reported."""

    def __init__(self, me: NodeId) -> None:
        self.agreed: Digested | None = None
        """The newest digest that a majority has."""
        self.split: Index | None = None
        """The index at which no digest can reach a majority. If set, nothing may be acknowledged any more."""
        self._me = me
        self._own: dict[Index, bytes] = {}
        self._told: dict[Index, dict[NodeId, bytes]] = {}

    def take(self, index: Index, digest: bytes) -> None:
        """Note this node's own digest."""
        self._own[index] = digest
        _forget(self._own)

    def tell(self, index: Index, voter: NodeId, digest: bytes, membership: Membership) -> None:
        """The log says that `voter` had this digest at `index`. Only the first report of a voter counts. Raises StateDiverged
        when a majority has a different digest than this node."""
        self._told.setdefault(index, {}).setdefault(voter, digest)
        _forget(self._told)
        if index in self._told and not membership.outgoing:
            self._judge(index, membership.voters - membership.witnesses)

    def _judge(self, index: Index, voters: frozenset[NodeId]) -> None:
        told = {voter: digest for voter, digest in self._told[index].items() if voter in voters}
        if not told:
            return
        [(most, count)] = Counter(told.values()).most_common(1)
        majority = len(voters) // 2 + 1
        if count >= majority:
            if self.agreed is None or index > self.agreed.index:
                self.agreed = Digested(index, most)
            mine = self._own.get(index, most)
            if mine != most:
                raise StateDiverged(
                    f"node {self._me} has a different state at index {index} ({mine.hex()}) than {count} of {len(voters)} voters "
                    f"({most.hex()}). The node stops. Move its data directory away and replace the node (cluster replace)"
                )
        elif count + len(voters) - len(told) < majority:
            self.split = index


def _forget(by_index: dict[Index, bytes] | dict[Index, dict[NodeId, bytes]]) -> None:
    while len(by_index) > INDEXES_MAX:
        del by_index[min(by_index)]
