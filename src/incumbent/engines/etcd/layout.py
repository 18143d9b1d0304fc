"""The keys that the engine uses in an etcd. PURE.

    <root><group>/<lease in hexadecimal>                  a member, attached to its session's lease: as etcd's own recipe has it
    <root>%incumbent/cells/<group>/<cell>                 a cell, attached to nothing
    <root>%incumbent/cells/<group>/%waiting/<lease>       a waiter's mark, attached to its lease; the group's permissions cover it (0.6.0)
    <root>%incumbent/sessions/<lease>                     the session itself, attached to its lease
    <root>%incumbent/sessions/<lease>/previous            the lease that it moved from last, in hexadecimal; attached to its lease (0.4.0)
    <root>%incumbent/left/<lease>/<group>                 when that session left that group last, attached to its lease
    <root>%incumbent/left/<lease>                         replaces those marks from time to time (see `marks`)
    <root>%incumbent/incarnation                          decimal; absent = 0

A number in parentheses is the release that added a key, and earlier releases ignore that key.

<lease> is the session's first lease. Since release 0.3.0, its keys can move to another lease, and keep their names (see `leases`).
Release 0.2.0 still reads such keys, but can't find that lease from a session's `reference`.

The root is the URL's path with a slash behind it, or nothing. In names, "%" and "/" are written %25 and %2F, so that two names never
share a key. With `plain` a group's name stands as it is: so elections of other libraries whose names hold a slash can be shared.
Then a group's keys may lie below those of another group. Only keys one level below a group are its members.
"""

import hashlib
import re
from dataclasses import dataclass
from typing import Final

from incumbent.engines.api import NAME_BYTES_MAX
from incumbent.engines.transactions.members import KeyRange
from incumbent.errors import InvalidInput
from incumbent.ids import LeaseId
from incumbent.kv.api import DeleteRange

OWN: Final = "%incumbent/"
"""An escaped name never begins with this, since it would hold %25."""
_MARK: Final = 0x494E  # "IN"
_HASH_BITS: Final = 48
_DIGITS: Final = 16
KEY_LAST: Final = b"\xff"
"""Above every key of this engine, because UTF-8 never contains this byte."""
_MEMBER_ID: Final = re.compile(r"[0-9a-f]{12,16}")
"""A lease id, as this engine and etcd's own recipe write it."""


@dataclass(frozen=True, slots=True)
class EtcdLayout:
    root: str
    plain: bool = False

    def members(self, group: str) -> KeyRange:
        if self.plain and group.startswith(OWN):
            raise InvalidInput(
                "group",
                f"begins with {OWN!r}",
                "that prefix is reserved for the engine's own keys, so use another name",
            )
        return KeyRange.below(f"{self.root}{group if self.plain else escaped(group)}/".encode())

    def member_key(self, group: str, member: str) -> bytes:
        return self.members(group).key + member.encode(errors="replace")

    @property
    def incarnation_key(self) -> bytes:
        return self._own("incarnation")

    def session_key(self, lease: LeaseId) -> bytes:
        return self._own(f"sessions/{member_id(lease)}")

    def previous_key(self, lease: LeaseId) -> bytes:
        return self.session_key(lease) + b"/previous"

    def left_key(self, lease: LeaseId, group: str) -> bytes:
        return self._own(f"left/{member_id(lease)}/{escaped(group)}")

    def left_keys(self, lease: LeaseId) -> KeyRange:
        return KeyRange.below(self.left_key(lease, ""))

    def left_any_key(self, lease: LeaseId) -> bytes:
        return self._own(f"left/{member_id(lease)}")

    def idle(self, lease: LeaseId) -> DeleteRange:
        """A deletion of a key that never exists, since no group has an empty name. It needs the right to delete, and it goes through the
        log like a real one."""
        return DeleteRange(self.left_key(lease, ""))

    @property
    def everything(self) -> KeyRange:
        root = self.root.encode()
        return KeyRange(root or b"\0", root + KEY_LAST)

    def cells(self, group: str) -> KeyRange:
        return KeyRange.below(self._own(f"cells/{escaped(group)}/"))

    def cell_key(self, group: str, name: str) -> bytes:
        return self.cells(group).key + escaped(name).encode()

    def waiter_key(self, group: str, member: str) -> bytes:
        return self.cells(group).key + b"%waiting/" + member.encode(errors="replace")

    def members_from(self, prefix: str) -> list[KeyRange]:
        """The ranges with the members of all groups whose names start with `prefix`."""
        start = f"{self.root}{prefix if self.plain else escaped(prefix)}".encode()
        own, end = KeyRange.below(self._own("")), start + KEY_LAST
        parts = KeyRange(start or b"\0", min(end, own.key)), KeyRange(max(start, own.end), end)
        return [part for part in parts if part.key < part.end]

    def cells_from(self, prefix: str) -> KeyRange:
        """The range with the cells of all groups whose names start with `prefix`."""
        start = self._own(f"cells/{escaped(prefix)}")
        return KeyRange(start, start + KEY_LAST)

    def group_of_member(self, key: bytes) -> str | None:
        """None for other keys, such as an application's own data below the same root."""
        group, _, member = _after(self.root.encode(), key).rpartition("/")
        if not _MEMBER_ID.fullmatch(member) or OWN in f"{group}/":
            return None
        return _name(group) if self.plain else _unescaped(group)

    def group_of(self, key: bytes) -> str | None:
        """The group of a member's or a cell's key."""
        cell = self.cell_of(key)
        return self.group_of_member(key) if cell is None else cell[0]

    def cell_of(self, key: bytes) -> tuple[str, str] | None:
        """The group and the name of a cell's key. None for other keys."""
        group, _, cell = _after(self._own("cells/"), key).partition("/")
        names = _unescaped(group), _unescaped(cell)
        return (names[0], names[1]) if names[0] and names[1] else None

    def _own(self, name: str) -> bytes:
        return f"{self.root}{OWN}{name}".encode()


def escaped(name: str) -> str:
    return name.replace("%", "%25").replace("/", "%2F")


def _unescaped(text: str) -> str | None:
    name = text.replace("%2F", "/").replace("%25", "%")
    return _name(name) if escaped(name) == text else None


def _name(text: str) -> str | None:
    return text if 0 < len(text.encode()) <= NAME_BYTES_MAX and "\0" not in text else None


def _after(start: bytes, key: bytes) -> str:
    """The rest of a key. Empty if it has another start, or is not text."""
    try:
        return key[len(start) :].decode() if key.startswith(start) else ""
    except UnicodeDecodeError:
        return ""


def lease_for(request_id: str, number: int) -> LeaseId:
    """The session's lease id: a hash of the request that opens it, so that a retry finds the same lease.

    `number` counts the ids that other sessions had already. The ids of this engine begin with "IN"; those that etcd makes itself
    consist of a member's id and the time.
    """
    digest = hashlib.sha256(
        f"incumbent session {number} {request_id}".encode(errors="surrogatepass")
    ).digest()
    return LeaseId(_MARK << _HASH_BITS | int.from_bytes(digest[: _HASH_BITS // 8], "big"))


def moved_lease(session: LeaseId, term: int) -> LeaseId:
    """The lease that a session moves to in a Raft term. Its 62 bits of hash make a collision negligible, and bit 62 is
    clear, so it never equals a session's id."""
    digest = hashlib.sha256(f"incumbent session {session} in term {term}".encode()).digest()
    return LeaseId(int.from_bytes(digest[:8], "big") >> 2)


def member_id(lease: LeaseId) -> str:
    """A member's id is that of its session's first lease, so a session has at most one member in a group."""
    return f"{lease:x}"


def lease_of(member: str) -> LeaseId | None:
    """The lease of a member's id; None when another library chose the id."""
    if len(member) != _DIGITS or not _MEMBER_ID.fullmatch(member):
        return None
    lease = int(member, 16)
    return LeaseId(lease) if lease >> _HASH_BITS == _MARK else None
