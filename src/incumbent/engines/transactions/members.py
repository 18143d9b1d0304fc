"""Ranges of keys, cursors and answers that members have in common in stores of keys with revisions. PURE."""

from __future__ import annotations

from typing import NamedTuple

from incumbent.engines.api import Member
from incumbent.errors import MemberGone
from incumbent.ids import Revision
from incumbent.kv.api import KvResultCode, Result, prefix_end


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


def updated(member: Member, result: Result) -> None:
    """Read the answer to an update. Raises MemberGone."""
    if result.code is KvResultCode.LEASE_NOT_FOUND or not result.succeeded:
        raise member_gone(member)


def member_gone(member: Member) -> MemberGone:
    return MemberGone(f"member {member.id} has left, was removed, or its session ended")
