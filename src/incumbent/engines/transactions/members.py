"""Ranges of keys, cursors and answers that members have in common in stores of keys with revisions. PURE."""

from collections.abc import Sequence
from typing import NamedTuple

from incumbent.engines.api import Member, Waiting
from incumbent.errors import IncarnationChanged, MemberGone, OutcomeUnknown, invariant
from incumbent.ids import Revision
from incumbent.kv.api import KeyValue, KvResultCode, OperationResult, Result, prefix_end


class KeyRange(NamedTuple):
    """All keys from `key` on, up to `end` and without it."""

    key: bytes
    end: bytes

    @classmethod
    def below(cls, prefix: bytes) -> KeyRange:
        end = prefix_end(prefix)
        assert end is not None  # the prefixes of all engines end with NUL or a slash
        return cls(prefix, end)


class WaitCursor(NamedTuple):
    """The cursor of a candidate that waits: which keys to watch, from which revision on."""

    revision: Revision
    keys: tuple[bytes, ...]  # of up to two members right in front, and its own
    member: Member
    is_marked: bool


def is_marked(revision: int, marks: OperationResult) -> bool:
    """Whether one of these marks is that of the member that joined at this revision: see `waiters`."""
    return any(kv.create_revision == revision for kv in marks.kvs)


def raised_since(incarnation: OperationResult, revision: int) -> bool:
    return bool(incarnation.kvs) and incarnation.kvs[0].mod_revision > revision


def check_queued(
    member: Member, mine: bytes, queue: Sequence[KeyValue], incarnation: OperationResult
) -> None:
    """`mine` is the member's key. Raises MemberGone, IncarnationChanged."""
    if not any(kv.key == mine and kv.create_revision == member.revision for kv in queue):
        raise member_gone(member)
    if raised_since(incarnation, member.revision):
        raise IncarnationChanged(f"member {member.id} joined before an engine bump: join again")


def behind(member: Member, queue: Sequence[KeyValue], read_at: Revision, mark: OperationResult) -> Waiting:
    """The answer for a member of this queue that is not first."""
    *ahead, mine = (kv.key for kv in queue if kv.create_revision <= member.revision)
    invariant(ahead, "a live member that is not first has a predecessor", member=member)
    front = ahead[-1][len(mine) - len(member.id) :].decode(errors="backslashreplace")
    cursor = WaitCursor(read_at, (*ahead[-2:], mine), member, is_marked(member.revision, mark))
    return Waiting(front, cursor, None, is_distant=len(ahead) > 1)


def updated(member: Member, result: Result) -> None:
    """Read the answer to an update. Raises MemberGone."""
    if result.code is KvResultCode.LEASE_NOT_FOUND or not result.succeeded:
        raise member_gone(member)


def skipped(result: Result, asked_before: bool) -> bool:  # noqa: FBT001  - as `until_known` returns it
    if asked_before and not result.succeeded:
        raise OutcomeUnknown("a response was lost, and an earlier attempt may have skipped the member")
    return result.succeeded


def member_gone(member: Member) -> MemberGone:
    return MemberGone(f"member {member.id} has left, was removed, or its session ended")
