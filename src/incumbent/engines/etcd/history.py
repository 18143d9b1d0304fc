"""Detect that an etcd was restored from a backup, or replaced by an empty one. PURE.

Such an etcd has the same addresses and may have the same name. A client that was connected before can tell: the revision, a member's
Raft term or the incarnation is lower than it was. Then all sessions and terms of before are over for this client. It leads again
once new tokens are sure to be higher: when the backup was restored with raised revisions (``--bump-revision``), or when an operator
has raised the incarnation.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from incumbent.errors import IncarnationChanged

MEMBERS_MAX: Final = 64
"""Members whose Raft terms are remembered."""


BUMP_MIN: Final = 1_000_000
"""A jump of the revision by this much between two answers means that a backup was restored with raised revisions."""


class AnswerHeader(NamedTuple):
    """The header of every answer, about the member that gave it."""

    cluster: int
    member: int
    term: int  # the Raft term of the last entry that this member has applied
    revision: int  # 0: not said


class HistoryMark(NamedTuple):
    """What the client had seen when it sent a request. A linearizable answer must not be older."""

    revision: int
    terms: Mapping[int, int]
    incarnation: int


@dataclass(slots=True)
class EtcdHistory:
    cluster: int = 0  # 0: nothing seen yet
    revision: int = 0
    incarnation: int = 0
    needs: int = 0  # this client leads only from this incarnation on; 0: it may lead
    since: int = (
        0  # the revision at which the last restore was noticed: sessions and members from before are over
    )
    endpoint: str = ""  # of the last answer
    rivals: tuple[str, ...] = ()  # two endpoints that have reported different cluster ids
    terms: dict[int, int] = field(default_factory=dict)
    former: set[int] = field(default_factory=set)  # ids of the clusters that this one has replaced

    @property
    def term(self) -> int:
        """The highest Raft term in which an entry is known to be committed."""
        return max(self.terms.values(), default=0)

    def mark(self) -> HistoryMark:
        return HistoryMark(self.revision, dict(self.terms), self.incarnation)

    def see(self, mark: HistoryMark, header: AnswerHeader, *, linearizable: bool, endpoint: str = "") -> None:
        """Check the answer to a request that was sent at `mark`. Raises IncarnationChanged.

        Low numbers prove a restore only in a linearizable answer. Others may come from a member that lags behind, or is starting.
        """
        earlier, self.endpoint = self.endpoint, endpoint
        if self.cluster and header.cluster != self.cluster:
            self.rivals = () if earlier == endpoint else (earlier, endpoint)
            self._replaced(header, f"its cluster id changed from {self.cluster:x} to {header.cluster:x}")
        if linearizable and header.term < mark.terms.get(header.member, 0):
            self._replaced(
                header,
                f"the Raft term of member {header.member:x} fell from {mark.terms[header.member]} to {header.term}",
            )
        if linearizable and 0 < header.revision < mark.revision:
            self._replaced(header, f"its revision fell from {mark.revision} to {header.revision}")
        if self.revision and header.revision - self.revision >= BUMP_MIN:
            self.since = header.revision
            self.terms = {}  # a restore also sets the Raft term back
        self.cluster = header.cluster
        self.revision = max(self.revision, header.revision)
        if header.member in self.terms or len(self.terms) < MEMBERS_MAX:
            self.terms[header.member] = max(self.terms.get(header.member, 0), header.term)

    def see_incarnation(self, mark: HistoryMark, incarnation: int) -> None:
        """Check the incarnation in a linearizable answer to a request that was sent at `mark`. Raises IncarnationChanged while this
        client may not lead."""
        if incarnation < mark.incarnation:
            self.needs = max(self.needs, self.incarnation + 1)
        self.incarnation = max(self.incarnation, incarnation)
        if incarnation >= self.needs:
            self.needs = 0
            self.rivals = ()
        self.check()

    def check(self) -> None:
        """Raises IncarnationChanged while this client may not lead."""
        if self.needs:
            raise self._changed("")

    def _changed(self, why: str) -> IncarnationChanged:
        remedy = (
            f"to resume elections, raise its incarnation to {self.needs} or more with `incumbent engine bump URL --above TOKEN`"
            if self.needs
            else "its revision was raised, so elections can resume"
        )
        if self.rivals:
            remedy += f". But if {' and '.join(self.rivals)} are separate etcds, list only the members of one in the URL"
        return IncarnationChanged(f"this etcd was restored or replaced{why}; {remedy}")

    def is_over(self, revision: int) -> bool:
        """Whether a session or member of that revision is older than the last restore."""
        return revision < self.since

    def _replaced(self, header: AnswerHeader, why: str) -> None:
        if header.revision - self.revision < BUMP_MIN:
            self.needs = self.incarnation + 1
        self.since = header.revision
        if header.cluster != self.cluster and len(self.former) < MEMBERS_MAX:
            self.former.add(self.cluster)
        self.cluster, self.revision, self.terms = (
            header.cluster,
            header.revision,
            {header.member: header.term},
        )
        raise self._changed(f": {why}")
