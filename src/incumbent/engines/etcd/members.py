"""Join, claim and leave by transactions of an etcd, and read their answers. PURE.

This is etcd's own election recipe: a member is a key of the group, attached to its session's lease, and the lowest create revision
leads. A claim or a guarded write compares all create revisions of the group in its own transaction (P48). Candidates of other
libraries, as `etcdctl elect`, stand in the same queue.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final

from incumbent.engines.api import Claimed, Entry, Member, Roster, Waiting
from incumbent.engines.etcd.layout import EtcdLayout, lease_of, member_id
from incumbent.engines.etcd.wire import SAME_LEASE
from incumbent.engines.transactions.cells import as_cell
from incumbent.engines.transactions.members import WaitCursor, member_gone
from incumbent.errors import IncarnationChanged, ProtocolViolation, SessionGone, invariant
from incumbent.ids import TOKEN_INCARNATION_MAX, LeaseId, make_token
from incumbent.kv.api import (
    NO_LEASE,
    Compare,
    Condition,
    DeleteRange,
    Is,
    KeyValue,
    KvResultCode,
    OperationResult,
    PutKey,
    Range,
    Result,
    Txn,
)

_INCARNATION_DIGITS: Final = 3
LOOK_AGAIN_S: Final = 30.0
"""A waiting candidate claims again after this time. Before 3.4.36 and 3.5.18, a watch that begins at a compaction may miss a deletion."""
PROVEN_MAX: Final = 1000
"""Members that are remembered as proven. When there are more, all are forgotten and proven again."""


@dataclass(frozen=True, slots=True)
class Groups:
    """Each pair of methods makes a transaction and reads its answer. Implements `transactions.cells.Keys`."""

    layout: EtcdLayout
    proven: set[Member] = field(default_factory=set)
    """Members that a listing showed to be first, although the comparison over the range failed. That happens with `names=plain`: the
    range of `jobs` also holds the older keys of the group `jobs/eu`. A member once first stays first for as long as it lives, since
    later members have higher create revisions."""

    # --- joining and leaving --------------------------------------------------------------------------------------

    def join(self, lease: LeaseId, group: str, value: bytes, since: int, under: LeaseId) -> Txn:
        """Put the member's key if it is not there, and if the session has not left the group after the revision `since`.

        Example: a join is delayed on the network; its caller gives up and leaves; then the join arrives. Without the second
        condition it would create a member that no process claims for, and the election would stand still (P2).

        `under` is the session's current lease. The join is void if the session has moved to another one.
        """
        key, left = self.layout.member_key(group, member_id(lease)), self.layout.left_key(lease, group)
        session = self.layout.session_key(lease)
        return Txn(
            conditions=(
                Condition(key, Compare.CREATE, Is.EQUAL, 0),
                Condition(left, Compare.MOD, Is.LESS, since + 1),
                Condition(self.layout.left_any_key(lease), Compare.MOD, Is.LESS, since + 1),
                Condition(session, Compare.LEASE, Is.EQUAL, under),
            ),
            then=(PutKey(key, value, under),),
            orelse=(Range(key), Range(session)),
        )

    def joined(self, lease: LeaseId, group: str, result: Result) -> Member | LeaseId:
        """The member. If the join was void, the session's current lease: try again with a later revision. Raises SessionGone."""
        if result.code is KvResultCode.LEASE_NOT_FOUND:
            raise SessionGone("the session has ended")
        if result.succeeded:
            return Member(group, member_id(lease), result.revision)
        found, session = result.results
        if not session.kvs or not session.kvs[0].lease:
            raise SessionGone("the session has ended")
        if found.kvs:
            return Member(group, member_id(lease), found.kvs[0].create_revision)
        return session.kvs[0].lease

    def stand(
        self, lease: LeaseId, group: str, value: bytes, since: int, under: LeaseId, cell: str | None
    ) -> Txn:
        """A join that also reads whether there is any other member."""
        asked, (start, end) = self.join(lease, group, value, since, under), self.layout.members(group)
        return Txn(
            asked.conditions,
            (*asked.then, Range(start, end, limit=2), *self._beside(group, cell)),
            asked.orelse,
        )

    def stood(self, member: Member, result: Result) -> Claimed | None:
        """The claim of a member that joined by `stand`, when its key is the only one in the group's range. None: ask by `claim`."""
        _, found, *cell, incarnation = result.results
        mine = self.layout.member_key(member.group, member.id)
        alone = [(kv.key, kv.create_revision) for kv in found.kvs] == [(mine, member.revision)]
        # No incarnation can have been raised since: all of this was read at the revision of the join.
        return _first(member, incarnation, cell) if alone else None

    def remove(self, group: str, member: str, revision: int, mark_under: LeaseId = NO_LEASE) -> Txn:
        """Delete the member's key if it has this create revision, so that a delayed removal never hits a later member of the same session.
        With the session's current lease as `mark_under`, a delayed join becomes void; the mark costs space."""
        key, lease = self.layout.member_key(group, member), lease_of(member)
        mark = (PutKey(self.layout.left_key(lease, group), b"", mark_under),) if lease and mark_under else ()
        return Txn(conditions=(_is_there(key, revision),), then=(DeleteRange(key), *mark))

    def leave_and_sweep(self, lease: LeaseId, member: Member, under: LeaseId) -> Txn:
        """Like `remove`, but replaces all of the session's marks with one that makes every delayed join void."""
        asked = self.remove(member.group, member.id, member.revision)
        sweep = (
            DeleteRange(*self.layout.left_keys(lease)),
            PutKey(self.layout.left_any_key(lease), b"", under),
        )
        return Txn(asked.conditions, (*asked.then, *sweep))

    def update(self, member: Member, value: bytes) -> Txn:
        """Change the value. The key keeps its lease and its create revision, so the member keeps its place in the queue."""
        key = self.layout.member_key(member.group, member.id)
        return Txn(conditions=(_is_there(key, member.revision),), then=(PutKey(key, value, SAME_LEASE),))

    # --- the first member --------------------------------------------------------------------------------------------

    def cell_key(self, group: str, name: str) -> bytes:
        return self.layout.cell_key(group, name)

    def is_first(self, member: Member) -> tuple[Condition, ...]:
        """The conditions of a claim and of each guarded write: the member's key is there, no key of the group is older, and the incarnation
        was not raised since it joined.

        Example: a joined at revision 5 and b at 7. For b, "all create revisions of the group are above 6" is false while a's key is
        there. It is true at the moment at which a has left, and so b leads from then on.
        """
        mine = _is_there(self.layout.member_key(member.group, member.id), member.revision)
        same = Condition(self.layout.incarnation_key, Compare.MOD, Is.LESS, member.revision)
        if member in self.proven:
            return mine, same
        start, end = self.layout.members(member.group)
        return mine, Condition(start, Compare.CREATE, Is.GREATER, member.revision - 1, end), same

    def look(self, group: str) -> tuple[Range, Range]:
        """The reads that show which member is first."""
        return Range(*self.layout.members(group)), Range(self.layout.incarnation_key)

    def was_first(self, member: Member, found: OperationResult, incarnation: OperationResult) -> bool:
        """`is_first`, computed from the answers to `look`, which are of one revision."""
        queue = self.queue(member.group, found)
        first = (
            bool(queue)
            and queue[0].key == self.layout.member_key(member.group, member.id)
            and queue[0].create_revision == member.revision
            and not raised_since(incarnation, member.revision)
        )
        if first and len(queue) < len(found.kvs):
            if len(self.proven) >= PROVEN_MAX:
                self.proven.clear()
            self.proven.add(member)
        return first

    def claim(self, member: Member, cell: str | None) -> Txn:
        """One read-only transaction. When the conditions fail it reads the members, which may still show that this one is first."""
        beside = self._beside(member.group, cell)
        return Txn(
            conditions=self.is_first(member),
            then=beside,
            orelse=(Range(*self.layout.members(member.group)), *beside),
        )

    def claimed(self, member: Member, result: Result) -> Claimed | Waiting:
        """Raises MemberGone, IncarnationChanged."""
        if result.succeeded:
            *cell, incarnation = result.results
            return _first(member, incarnation, cell)
        found, *cell, incarnation = result.results
        queue = self.queue(member.group, found)
        mine = self.layout.member_key(member.group, member.id)
        if not any(kv.key == mine and kv.create_revision == member.revision for kv in queue):
            raise member_gone(member)
        if raised_since(incarnation, member.revision):
            raise IncarnationChanged(f"member {member.id} joined before an engine bump: join again")
        if self.was_first(member, found, incarnation):
            return _first(member, incarnation, cell)
        ahead = [kv for kv in queue if kv.create_revision < member.revision]
        invariant(ahead, "a live member that is not first has a predecessor", member=member)
        cursor = WaitCursor(result.revision, (*(kv.key for kv in ahead[-2:]), mine))
        return Waiting(self._id(member.group, ahead[-1]), cursor, LOOK_AGAIN_S, is_distant=len(ahead) > 1)

    def roster(self, group: str) -> Txn:
        return Txn(then=self.look(group))

    def as_roster(self, group: str, result: Result) -> Roster:
        found, incarnation = result.results
        queue = self.queue(group, found)
        token = None
        if queue and not raised_since(incarnation, queue[0].create_revision):
            token = make_token(incarnation_of(incarnation), queue[0].create_revision)
        entries = tuple(self._entry(group, kv) for kv in queue)
        return Roster(result.revision, entries, token)

    def _beside(self, group: str, cell: str | None) -> tuple[Range, ...]:
        """The last reads of a claim: the cell that was asked for, and the incarnation."""
        incarnation = Range(self.layout.incarnation_key)
        return (incarnation,) if cell is None else (Range(self.cell_key(group, cell)), incarnation)

    def queue(self, group: str, found: OperationResult) -> list[KeyValue]:
        """The members in order: the keys one level below the group. Deeper keys belong to other groups (P5)."""
        start = len(self.layout.members(group).key)
        return sorted(
            (kv for kv in found.kvs if b"/" not in kv.key[start:]), key=lambda kv: kv.create_revision
        )

    def _entry(self, group: str, kv: KeyValue) -> Entry:
        member = self._id(group, kv)
        return Entry(member, kv.create_revision, kv.value, ours=lease_of(member) is not None)

    def _id(self, group: str, kv: KeyValue) -> str:
        return kv.key.removeprefix(self.layout.members(group).key).decode(errors="backslashreplace")


def _first(member: Member, incarnation: OperationResult, cell: Sequence[OperationResult]) -> Claimed:
    token = make_token(incarnation_of(incarnation), member.revision)
    return Claimed(member, token, as_cell(cell[0]) if cell else None)


def incarnation_of(found: OperationResult) -> int:
    """Raises ProtocolViolation when the key does not hold an incarnation."""
    if not found.kvs:
        return 0
    key, value = found.kvs[0].key, found.kvs[0].value
    if not value.isdigit() or len(value) > _INCARNATION_DIGITS or int(value) > TOKEN_INCARNATION_MAX:
        raise ProtocolViolation(
            f"{key!r} does not contain a valid incarnation: {value[:20]!r}; delete the key, then raise the "
            "incarnation"
        )
    return int(value)


def raised_since(found: OperationResult, revision: int) -> bool:
    return bool(found.kvs) and found.kvs[0].mod_revision > revision


def _is_there(key: bytes, revision: int) -> Condition:
    return Condition(key, Compare.CREATE, Is.EQUAL, revision)
