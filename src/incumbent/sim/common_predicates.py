"""What must always be true of a cluster behind `consensus/api.py`, whatever its protocol, one class for each predicate.

They look at no message, no hard state and no tag. `predicates.py` has those that look into Raft.
"""

from collections.abc import Sequence
from typing import Final

from incumbent.consensus.api import CommittedEntry, Membership, ReplicaSummary
from incumbent.errors import invariant
from incumbent.ids import Index, NodeId, Term
from incumbent.sim.paxos_predicates import ChosenValueStays, PromisesStored
from incumbent.sim.predicates import (
    CommittedLog,
    ConfigChain,
    ElectionSafety,
    LeaderAppendOnly,
    LeaderCompleteness,
    LogMatching,
    Monotone,
    Predicate,
    Predicates,
    PredicateTable,
    Voters,
)
from incumbent.sim.voter import SimVoter
from incumbent.sim.zab_predicates import EpochsStored


class OneServesATerm(Predicate):
    """At most one voter serves a term, and a voter that served it starts again with a term that is not lower."""

    def __init__(self) -> None:
        self._leaders: dict[Term, NodeId] = {}
        self._served: dict[NodeId, Term] = {}

    def serves(self, voter: SimVoter, term: Term) -> None:
        first = self._leaders.setdefault(term, voter.me)
        invariant(first == voter.me, "one_serves: two voters serve a term", term=term, both=(first, voter.me))
        self._served[voter.me] = term

    def started(self, voter: SimVoter, now: ReplicaSummary) -> None:
        served = self._served.get(voter.me, 0)
        invariant(
            now.term >= served, "one_serves: the term falls at a restart", voter=voter.me, served=served
        )


class SameEntries(Predicate):
    """`same_entries`: all machines get the same committed entries, each once and without gaps, and then have the same state. Their terms
    never fall."""

    def __init__(self) -> None:
        self.entries: list[CommittedEntry] = []  # from index 1 on
        # for each entry, the term in which a voter first applied it; it was committed by then
        self.known_in: list[Term] = []
        self._bare: set[int] = (
            set()
        )  # indexes of entries that only a witness has applied so far, without their data
        self._last: dict[NodeId, int] = {}  # the last index that the voter's machine got
        self._revisions: dict[int, int] = {}  # the machine's revision after each index

    def started(self, voter: SimVoter, now: ReplicaSummary) -> None:
        self._last[voter.me] = now.applied

    def delivered(self, voter: SimVoter, entries: Sequence[CommittedEntry]) -> None:
        assert voter.summary is not None
        witness = voter.me in voter.summary.membership.witnesses
        first = entries[0].index
        expected = (
            self._last.get(voter.me, 0) + 1,
            voter.disk.first_index,
        )  # the second one after a snapshot
        invariant(first in expected, "same_entries: a gap", voter=voter.me, expected=expected, found=first)
        for place, entry in enumerate(entries):
            invariant(entry.index == first + place, "same_entries: a gap", voter=voter.me, found=entry)
            self._compare(voter, entry, witness=witness)
        self._last[voter.me] = entries[-1].index
        if voter.node is not None and not witness:
            revision = voter.node.machine.revision
            known = self._revisions.setdefault(entries[-1].index, revision)
            invariant(known == revision, "same_entries: the same entries, another state", voter=voter.me)

    def _compare(self, voter: SimVoter, entry: CommittedEntry, *, witness: bool) -> None:
        known, at = self.entries, entry.index - 1
        if at >= len(known):
            invariant(at == len(known), "same_entries: entries before it are nowhere", found=entry)
            before = known[-1].term if known else 0
            invariant(entry.term >= before, "same_entries: the term falls", found=entry, before=before)
            known.append(entry)
            assert voter.summary is not None
            self.known_in.append(voter.summary.term)
            if witness:
                self._bare.add(at)
        elif at in self._bare and not witness:
            self._bare.discard(at)
            invariant(entry.term == known[at].term, "same_entries: two terms", known=known[at], found=entry)
            known[at] = entry
        elif entry != known[at] and not (witness and entry.term == known[at].term):
            invariant(False, "same_entries: two machines differ", known=known[at], found=entry)


class QuorumHolds(Predicate):
    """`quorum_holds`: what a machine gets is on its own disk, and on the disks of a majority of the voters."""

    def __init__(self, voters: Voters) -> None:
        self._voters = voters
        self._checked = 0  # up to this index

    def delivered(self, voter: SimVoter, entries: Sequence[CommittedEntry]) -> None:
        last = entries[-1].index
        mine = voter.disk.entries.get(last)
        if mine is None:
            invariant(
                last < voter.disk.first_index, "quorum_holds: not on the own disk", voter=voter.me, at=last
            )
            return
        if last <= self._checked:
            return
        self._checked = last
        assert voter.summary is not None
        membership = voter.summary.membership
        # During a change of voters, the entry may be older than the change, and only the former voters must hold it. Or it is newer
        # than the change, and the former voters are shown because they may not stop yet.
        holders = {name for name in membership.voting if self._holds(name, last, mine.data, membership)}
        invariant(
            any(2 * len(half & holders) > len(half) for half in (membership.voters, membership.outgoing)),
            "quorum_holds: no majority has it",
            voter=voter.me,
            at=last,
            holders=sorted(holders),
        )

    def _holds(self, name: NodeId, index: Index, data: bytes | None, membership: Membership) -> bool:
        disk = self._voters[name].disk
        entry = disk.entries.get(index)
        if entry is None:
            return index < disk.first_index
        # A witness holds no data.
        return entry.data == data or name in membership.witnesses or data is None


class LeaderHasAll(Predicate):
    """`leader_has_all`: when a voter begins to serve a term, its machine has everything that was committed in earlier terms."""

    def __init__(self, same: SameEntries) -> None:
        self._same = same

    def serves(self, voter: SimVoter, term: Term) -> None:
        known_in = self._same.known_in
        index = next((n for n in range(len(known_in), 0, -1) if known_in[n - 1] < term), 0)
        assert voter.summary is not None
        invariant(
            voter.summary.applied >= index,
            "leader_has_all: a leader serves without what is committed",
            leader=voter.me,
            applied=voter.summary.applied,
            committed=index,
        )


class WorldPredicates(PredicateTable):
    """The predicates of a simulated world: these, and for Raft those that look inside."""

    def __init__(self, voters: Voters, membership: Membership, protocol: str) -> None:
        self.same: Final = SameEntries()
        super().__init__(
            (
                OneServesATerm(),
                self.same,
                QuorumHolds(voters),
                LeaderHasAll(self.same),
                *_inside(protocol, voters, membership),
            )
        )


def _inside(protocol: str, voters: Voters, membership: Membership) -> Sequence[Predicate]:
    """The predicates that look into messages, hard states and tags of one protocol."""
    if protocol == "raft":
        return Predicates(voters, membership).all
    if protocol == "paxos":
        return (ElectionSafety(), Monotone(), PromisesStored(), ChosenValueStays())
    if protocol == "zab":
        committed = CommittedLog(voters)
        return (
            ElectionSafety(),
            LeaderAppendOnly(),
            committed,
            LogMatching(),
            LeaderCompleteness(committed),
            Monotone(),
            ConfigChain(committed, membership),
            EpochsStored(),
        )
    return (Monotone(),)
