"""Members of a group as transactions of the machine, and the meaning of their results. PURE.

To join is the transaction "if my key does not exist, put it", so a repeated join finds its own key. To leave can put a mark, and a join that
was sent before it then has no effect. The first member is the one with the lowest create revision. So one comparison over the group's
keys tells whether a member is the first: no key was created before its own.
"""

from collections.abc import Sequence
from typing import Final

from incumbent.engines.api import Claimed, Entry, Member, Roster, Waiting
from incumbent.engines.cluster.layout import (
    INCARNATION_KEY,
    cell_key,
    decode_incarnation,
    lease_of,
    left_key,
    member_id,
    member_key,
    members_range,
    waiter_key,
)
from incumbent.engines.transactions.cells import as_cell
from incumbent.engines.transactions.members import (
    KeyRange,
    behind,
    check_queued,
    is_marked,
    member_gone,
    raised_since,
)
from incumbent.errors import SessionGone, invariant
from incumbent.ids import LeaseId, make_token
from incumbent.kv.api import (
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

__all__ = [
    "cell_key",
    "is_first",
    "look",
    "was_first",
]  # this module serves as the `cells.Keys` of the engine

SHORT_QUEUE_MAX: Final = 32
"""A join reads a queue of at most this many members, so that its answer also answers the first claim."""


def join(lease: LeaseId, group: str, value: bytes, since: int) -> Txn:
    """Has no effect if the session has left the group after the revision `since`. A delayed request must not bring back a member that no
    candidate uses any more."""
    member = member_id(lease)
    key = member_key(group, member)
    return Txn(
        conditions=(
            Condition(key, Compare.CREATE, Is.EQUAL, 0),
            Condition(left_key(group, member), Compare.MOD, Is.LESS, since + 1),
        ),
        then=(PutKey(key, value, lease),),
        orelse=(Range(key),),
    )


def joined(lease: LeaseId, group: str, result: Result) -> Member | None:
    """None: the session left after `since`, so join again with a later revision. Raises SessionGone."""
    if result.code is KvResultCode.LEASE_NOT_FOUND:
        raise SessionGone("the session has ended")
    if result.succeeded:
        return Member(group, member_id(lease), result.revision)
    found = result.results[0].kvs
    return Member(group, member_id(lease), found[0].create_revision) if found else None


def claim(member: Member, cell: str | None, *, unmarks: bool) -> Txn:
    """Tells whether the member is the first, or who the others are. Unless it `unmarks`, read it with the member's lease."""
    mark = waiter_key(member.group, member.id)
    then = DeleteRange(mark) if unmarks else Range(mark), Range(INCARNATION_KEY), *beside(member.group, cell)
    return Txn(is_first(member), then, orelse=(Range(mark), *look(member.group)))


def claimed(member: Member, result: Result, *, unmarks: bool) -> Claimed | Waiting | None:
    """None: the member is first, but has its mark. Raises MemberGone; IncarnationChanged."""
    if result.code is KvResultCode.LEASE_NOT_FOUND:
        raise member_gone(member)
    if result.succeeded:
        mark, incarnation, *cell = result.results
        return _first(member, incarnation, cell) if unmarks or not is_marked(member.revision, mark) else None
    mark, found, incarnation = result.results
    queue = _in_order(found)
    check_queued(member, member_key(member.group, member.id), queue, incarnation)
    return behind(member, queue, result.revision, mark)


def stand(lease: LeaseId, group: str, value: bytes, since: int, cell: str | None, void: Result | None) -> Txn:
    """A join whose result also shows a short queue. `void` is the result of the previous attempt.

    A transaction has only one condition for all its writes. So this joins only an empty queue, unless `void` has shown
    members. Then it joins with a mark.
    """
    asked, (start, end) = join(lease, group, value, since), members_range(group)
    mark = waiter_key(group, member_id(lease))
    after = (
        Range(mark),
        Range(start, end, limit=SHORT_QUEUE_MAX + 1),
        Range(INCARNATION_KEY),
        *beside(group, cell),
    )
    if void is not None and void.results[2].kvs:
        return Txn(asked.conditions, (*asked.then, PutKey(mark, b"", lease), *after), (*asked.orelse, *after))
    is_empty = Condition(start, Compare.CREATE, Is.EQUAL, 0, end)
    return Txn((*asked.conditions, is_empty), (*asked.then, *after), (*asked.orelse, *after))


def stood(member: Member, result: Result, cell_name: str | None) -> Claimed | Waiting | None:
    """The answer to the claim of a member that joined by `stand`. None: only a claim can tell."""
    mark, found, incarnation, *cell = result.results[-3 - len(beside(member.group, cell_name)) :]
    if len(found.kvs) > SHORT_QUEUE_MAX or raised_since(incarnation, member.revision):
        return None
    queue = _in_order(found)
    if queue[0].create_revision == member.revision:
        return None if is_marked(member.revision, mark) else _first(member, incarnation, cell)
    return behind(member, queue, result.revision, mark)


def beside(group: str, cell: str | None) -> tuple[Range, ...]:
    """The read of a cell that is requested with a claim."""
    return () if cell is None else (Range(cell_key(group, cell)),)


def _first(member: Member, incarnation: OperationResult, cell: Sequence[OperationResult]) -> Claimed:
    token = make_token(incarnation_of(incarnation), member.revision)
    return Claimed(member, token, as_cell(cell[0]) if cell else None)


def is_first(member: Member) -> tuple[Condition, ...]:
    """The conditions of a claim and of every guarded write: the member exists, no other is before it, and the incarnation is the one in which
    it joined."""
    key, end = members_range(member.group)
    return (
        Condition(member_key(member.group, member.id), Compare.CREATE, Is.EQUAL, member.revision),
        Condition(key, Compare.CREATE, Is.GREATER, member.revision - 1, end),
        Condition(INCARNATION_KEY, Compare.MOD, Is.LESS, member.revision),
    )


def look(group: str) -> tuple[Range, Range]:
    """The reads that show which member is the first."""
    return Range(*members_range(group)), Range(INCARNATION_KEY)


def was_first(member: Member, found: OperationResult, incarnation: OperationResult) -> bool:
    """The conditions of `is_first`, computed from the results of `look`."""
    queue = _in_order(found)
    return (
        bool(queue)
        and queue[0].key == member_key(member.group, member.id)
        and queue[0].create_revision == member.revision
        and not raised_since(incarnation, member.revision)
    )


def update(lease: LeaseId, member: Member, value: bytes) -> Txn:
    """The key keeps its lease and its create revision, and so its place."""
    key = member_key(member.group, member.id)
    return Txn(conditions=(_is_there(key, member.revision),), then=(PutKey(key, value, lease),))


def remove(lease: LeaseId, group: str, revision: int, *, mark: bool, skips: bool = False) -> Txn:
    """The create revision is compared, so a delayed removal does not remove a member that joined again. The mark stops delayed joins."""
    member = member_id(lease)
    key, waiter = member_key(group, member), waiter_key(group, member)
    marks = (PutKey(left_key(group, member), b"", lease),) if mark else ()
    conditions = (_is_there(key, revision), *([_is_there(waiter, revision)] if skips else []))
    return Txn(conditions, then=(DeleteRange(key), DeleteRange(waiter), *marks))


def roster(group: str) -> Txn:
    return Txn(then=(*look(group), Range(*KeyRange.below(waiter_key(group, "")))))


def as_roster(group: str, result: Result) -> Roster:
    found, incarnation, marks = result.results
    queue, marked = _in_order(found), {kv.create_revision for kv in marks.kvs}
    token = None
    if queue and not raised_since(incarnation, queue[0].create_revision):
        token = make_token(incarnation_of(incarnation), queue[0].create_revision)
    entries = tuple(
        Entry(
            _id(group, kv), kv.create_revision, kv.value, ours=True, is_skippable=kv.create_revision in marked
        )
        for kv in queue
    )
    return Roster(result.revision, entries, token)


def _is_there(key: bytes, revision: int) -> Condition:
    return Condition(key, Compare.CREATE, Is.EQUAL, revision)


def _in_order(found: OperationResult) -> list[KeyValue]:
    return sorted(found.kvs, key=lambda kv: kv.create_revision)


def _id(group: str, kv: KeyValue) -> str:
    member = kv.key.removeprefix(members_range(group).key).decode()
    invariant(lease_of(member) is not None, "members are named by their leases", member=member)
    return member


def incarnation_of(found: OperationResult) -> int:
    return decode_incarnation(found.kvs[0].value) if found.kvs else 0
