"""Join, claim and leave by transactions of an etcd, and read their answers. PURE.

This is etcd's own election recipe: a member is a key of the group, attached to its session's lease, and the lowest create revision
leads. A claim or a guarded write compares all create revisions of the group in its own transaction. Candidates of other
libraries, as `etcdctl elect`, stand in the same queue.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass, field, replace
from typing import Final, cast

from incumbent.engines.api import Claimed, Entry, Member, Roster, Waiting
from incumbent.engines.etcd.layout import EtcdLayout, lease_of, member_id
from incumbent.engines.etcd.wire import SAME_LEASE, NewestKeys
from incumbent.engines.transactions.cells import as_cell
from incumbent.engines.transactions.members import KeyRange, behind, check_queued, is_marked, raised_since
from incumbent.errors import ProtocolViolation, SessionGone
from incumbent.ids import TOKEN_INCARNATION_MAX, LeaseId, make_token
from incumbent.kv.api import (
    NO_LEASE,
    Compare,
    Condition,
    DeleteRange,
    Is,
    KeyValue,
    KvResultCode,
    Operation,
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
        condition it would create a member that no process claims for, and the election would stand still.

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
        self,
        lease: LeaseId,
        group: str,
        value: bytes,
        since: int,
        under: LeaseId,
        cell: str | None,
        *,
        may_mark: bool,
    ) -> Txn:
        """A join that marks a member behind others, and reads the two in front of it."""
        asked, (start, end) = self.join(lease, group, value, since, under), self.layout.members(group)
        mark = self.layout.waiter_key(group, member_id(lease))
        # etcd compares for a nested transaction before it does any operation.
        is_empty = Condition(start, Compare.CREATE, Is.EQUAL, 0, end)
        marking = cast("Operation", Txn((is_empty,), orelse=(PutKey(mark, b"", under),) if may_mark else ()))
        return Txn(
            asked.conditions,
            (*asked.then, marking, Range(mark), NewestKeys(start, end, limit=3), *self._beside(group, cell)),
            asked.orelse,
        )

    def stood(self, member: Member, result: Result) -> Claimed | Waiting | None:
        """The answer for a member that `stand` has created. None: ask by `claim`, because keys of other groups were read."""
        _, _, mark, found, *cell, incarnation = result.results
        if len(queue := self.queue(member.group, found)) < len(found.kvs):
            return None
        alone = [kv.create_revision for kv in queue] == [member.revision]
        # No incarnation can have been raised since: all of this was read at the revision of the join.
        return _first(member, incarnation, cell) if alone else _behind(member, queue, result, mark)

    def remove(self, group: str, member: str, revision: int, mark_under: LeaseId = NO_LEASE) -> Txn:
        """Delete the member's key if it has this create revision, so that a delayed removal never hits a later member of the same session.
        With the session's current lease as `mark_under`, a delayed join becomes void; the mark costs space."""
        key, lease = self.layout.member_key(group, member), lease_of(member)
        mark = (PutKey(self.layout.left_key(lease, group), b"", mark_under),) if lease and mark_under else ()
        waiter = DeleteRange(self.layout.waiter_key(group, member))
        return Txn(conditions=(_is_there(key, revision),), then=(DeleteRange(key), waiter, *mark))

    def skip(self, member: Member, mark_under: LeaseId) -> Txn:
        """Like `remove`, if the member has its waiter's mark. After a bump, a restore may have brought that back."""
        asked = self.remove(member.group, member.id, member.revision, mark_under)
        is_waiter = _is_there(self.layout.waiter_key(member.group, member.id), member.revision)
        no_bump = Condition(self.layout.incarnation_key, Compare.MOD, Is.LESS, member.revision)
        return Txn((*asked.conditions, is_waiter, no_bump), asked.then)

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

    def claim(self, member: Member, cell: str | None, *, unmarks: bool) -> Txn:
        """Only reads, unless it `unmarks`. When the conditions fail it reads the members, which may still show that this one is first."""
        beside, mark = self._beside(member.group, cell), self.layout.waiter_key(member.group, member.id)
        return Txn(
            conditions=self.is_first(member),
            then=(DeleteRange(mark) if unmarks else Range(mark), *beside),  # a deletion returns no keys
            orelse=(Range(mark), Range(*self.layout.members(member.group)), *beside),
        )

    def claimed(self, member: Member, result: Result) -> Claimed | Waiting | None:
        """None: the member is first, but has its mark. Raises MemberGone, IncarnationChanged."""
        if result.succeeded:
            mark, *cell, incarnation = result.results
            return None if is_marked(member.revision, mark) else _first(member, incarnation, cell)
        mark, found, *cell, incarnation = result.results
        queue = self.queue(member.group, found)
        check_queued(member, self.layout.member_key(member.group, member.id), queue, incarnation)
        if self.was_first(member, found, incarnation):
            return None if is_marked(member.revision, mark) else _first(member, incarnation, cell)
        return _behind(member, queue, result, mark)

    def roster(self, group: str) -> Txn:
        return Txn(then=(*self.look(group), Range(*KeyRange.below(self.layout.waiter_key(group, "")))))

    def as_roster(self, group: str, result: Result) -> Roster:
        found, incarnation, marks = result.results
        queue, marked = self.queue(group, found), {kv.create_revision for kv in marks.kvs}
        token = None
        if queue and not raised_since(incarnation, queue[0].create_revision):
            token = make_token(incarnation_of(incarnation), queue[0].create_revision)
        entries = tuple(self._entry(group, kv, marked) for kv in queue)
        return Roster(result.revision, entries, token)

    def _beside(self, group: str, cell: str | None) -> tuple[Range, ...]:
        """The last reads of a claim: the cell that was asked for, and the incarnation."""
        incarnation = Range(self.layout.incarnation_key)
        return (incarnation,) if cell is None else (Range(self.cell_key(group, cell)), incarnation)

    def queue(self, group: str, found: OperationResult) -> list[KeyValue]:
        """The members in order: the keys one level below the group. Deeper keys belong to other groups."""
        start = len(self.layout.members(group).key)
        return sorted(
            (kv for kv in found.kvs if b"/" not in kv.key[start:]), key=lambda kv: kv.create_revision
        )

    def _entry(self, group: str, kv: KeyValue, marked: Collection[int]) -> Entry:
        member = self._id(group, kv)
        return Entry(
            member,
            kv.create_revision,
            kv.value,
            ours=lease_of(member) is not None,
            is_skippable=kv.create_revision in marked,
        )

    def _id(self, group: str, kv: KeyValue) -> str:
        return kv.key.removeprefix(self.layout.members(group).key).decode(errors="backslashreplace")


def _behind(member: Member, queue: Sequence[KeyValue], result: Result, mark: OperationResult) -> Waiting:
    return replace(behind(member, queue, result.revision, mark), retry_after=LOOK_AGAIN_S)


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


def _is_there(key: bytes, revision: int) -> Condition:
    return Condition(key, Compare.CREATE, Is.EQUAL, revision)
