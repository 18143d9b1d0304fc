r"""The keys of groups, members and cells. PURE.

    group NUL <group> NUL m NUL <lease id, 16 hexadecimal digits>     a member, attached to its session's lease
    group NUL <group> NUL l NUL <lease id, 16 hexadecimal digits>     a mark that voids that session's delayed joins, attached to its lease
    group NUL <group> NUL l NUL w <lease id>                          a waiter's mark, attached to its lease; listings ignore this kind
    group NUL <group> NUL c NUL <cell>                                a cell, attached to nothing
    meta/incarnation                                                  decimal; absent = 0

Releases before 0.6.0 ignore a waiter's mark.

Names can hold any character but NUL, and NUL ends them. So one name is never a part of another name's keys. A group's members are ordered
by their create revisions. The version of a cell is the version of its key, which counts its writes. A deleted cell keeps its key, so
its version never decreases.
"""

import hashlib
from typing import Final

from incumbent.engines.transactions.members import KeyRange
from incumbent.ids import LeaseId
from incumbent.kv.api import GROUP_PREFIX

INCARNATION_KEY: Final = b"meta/incarnation"
CELL: Final = "c"
LEFT: Final = "l"
_MEMBER_DIGITS: Final = 16
_LEASE_BITS: Final = 63


def group_range(group: str) -> KeyRange:
    """All keys of a group, for watches."""
    return KeyRange.below(GROUP_PREFIX + b"%b\0" % group.encode())


def groups_range(prefix: str) -> KeyRange:
    """All keys of the groups whose names start with `prefix`."""
    return KeyRange.below(GROUP_PREFIX + prefix.encode())


def split_key(key: bytes) -> tuple[str, str, str]:
    """The group of a key, its kind, and the name of its cell or member."""
    group, _, rest = key.removeprefix(GROUP_PREFIX).decode(errors="replace").partition("\0")
    kind, _, name = rest.partition("\0")
    return group, kind, name


def members_range(group: str) -> KeyRange:
    return KeyRange.below(GROUP_PREFIX + b"%b\0m\0" % group.encode())


def member_key(group: str, member: str) -> bytes:
    return members_range(group).key + member.encode()


def left_key(group: str, member: str) -> bytes:
    return GROUP_PREFIX + b"%b\0l\0%b" % (group.encode(), member.encode())


def waiter_key(group: str, member: str) -> bytes:
    return left_key(group, f"w{member}")


def cell_key(group: str, name: str) -> bytes:
    return GROUP_PREFIX + b"%b\0c\0%b" % (group.encode(), name.encode())


def member_id(lease: LeaseId) -> str:
    """The id is made from the session's lease. So a session has at most one member in a group."""
    return f"{lease:0{_MEMBER_DIGITS}x}"


def lease_of(member: str) -> LeaseId | None:
    """The lease of a member's id; None if it is not an id of this engine."""
    if len(member) != _MEMBER_DIGITS or not all(c in "0123456789abcdef" for c in member):
        return None
    lease = int(member, 16)
    return LeaseId(lease) if 0 < lease < 1 << _LEASE_BITS else None


def lease_for(request_id: str) -> LeaseId:
    """The lease's id is made from the request's id, so a repeated request finds its own session."""
    digest = hashlib.sha256(b"incumbent session\0" + request_id.encode(errors="surrogatepass")).digest()
    return LeaseId(max(1, int.from_bytes(digest[:8], "big") >> 1))


def decode_incarnation(stored: bytes) -> int:
    return int(stored)
