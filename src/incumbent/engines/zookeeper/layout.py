"""The paths that the engine uses in ZooKeeper, and the names of members' nodes. PURE.

    <root>/<group>                                      a group: other libraries' candidates queue here too
    <root>/<group>/<who>__lock__<sequence>              a member, as kazoo's Lock names them
    <root>/<group>/_c_<who>-lock-<sequence>             a member, as Curator's InterProcessMutex does (?layout=curator)
    <root>/.incumbent/incarnation                       decimal
    <root>/.incumbent/sessions/<request>                one for each session, ephemeral; a renewal writes to it
    <root>/.incumbent/sessions/<hash of a member's name>
                                                        a waiter's mark, ephemeral: see `members`. Releases before 0.6.0 ignore it
    <root>/.incumbent/groups                            each prune of cells raises its version. Releases before 0.4.0 neither
                                                        raise nor check it
    <root>/.incumbent/groups/<group>                    the group's change node: written with each change of a member's value or a
                                                        cell, because a watch of <root>/<group> does not show these
    <root>/.incumbent/groups/<group>/<cell>             a cell
    <root>/.incumbent/groups/<group>/<cell>/<writer>    the value of a large cell
    <root>/.incumbent/groups/<group>/<cell>/<writer>.pin
                                                        ephemeral, during a conditional write: see `cell_steps`

`who` has 32 hexadecimal digits, where other libraries write a random uuid: the session's id and a random part. A retry finds
its node by the session. A node is ours only if ZooKeeper names that session as its owner.
"""

import hashlib
import re
from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum
from functools import lru_cache
from typing import Final
from urllib.parse import unquote

from incumbent.engines.api import NAME_BYTES_MAX
from incumbent.errors import Unsupported


class QueueLayout(StrEnum):
    """How candidates' nodes are named. It decides with which library's candidates elections are shared."""

    KAZOO = "kazoo"
    CURATOR = "curator"


NAMES_CACHED_MAX: Final = 64
"""One lock cycle parses its member's name five times."""
OURS: Final = ".incumbent"
SEQUENCE_MAX: Final = (1 << 31) - (1 << 20)
"""Sequences above this are refused. ZooKeeper's counter has 31 bits and then becomes negative, and other libraries sort the names as text."""
DIGITS: Final = 16
PLAIN: Final = frozenset(b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_ :;,+=@!()[]{}~.")
_ESCAPES: Final = [chr(byte) if byte in PLAIN else f"%{byte:02X}" for byte in range(256)]
_SEQUENTIAL: Final = re.compile(r"\d{10}$")
_MEMBER: Final = {
    QueueLayout.KAZOO: re.compile(r"^(.*__lock__)(-?\d{10})$", re.DOTALL),
    QueueLayout.CURATOR: re.compile(r"^(.*lock-)(-?\d{10})$", re.DOTALL),
}
_OURS: Final = {
    QueueLayout.KAZOO: re.compile(r"^([0-9a-f]{16})[0-9a-f]{16}__lock__$"),
    QueueLayout.CURATOR: re.compile(
        r"^_c_([0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4})-[0-9a-f]{4}-[0-9a-f]{12}-lock-$"
    ),
}


@dataclass(frozen=True, slots=True)
class NodePaths:
    """Paths under one root."""

    root: str

    @property
    def home(self) -> str:
        return f"{self.root}/{OURS}"

    @property
    def incarnation(self) -> str:
        return f"{self.home}/incarnation"

    @property
    def sessions(self) -> str:
        return f"{self.home}/sessions"

    @property
    def groups(self) -> str:
        return f"{self.home}/groups"

    def session(self, request_id: str) -> str:
        return f"{self.sessions}/{_digest(request_id)}"

    def group(self, group: str) -> str:
        return f"{self.root}/{escape(group)}"

    def member(self, group: str, member: str) -> str:
        return f"{self.group(group)}/{member}"

    def waiter_mark(self, member: str) -> str:
        return f"{self.sessions}/{_digest(member)}"

    def change_node(self, group: str) -> str:
        return f"{self.groups}/{escape(group)}"

    def cell(self, group: str, name: str) -> str:
        return f"{self.change_node(group)}/{escape(name)}"


@dataclass(frozen=True, slots=True)
class QueuedNode:
    """A node in a group's queue."""

    name: str
    sequence: int
    session: int | None  # as in the node's name; None when another library named it


def escape(name: str) -> str:
    """The node's name for a group or a cell. Two names never share one. Usual names stay as they are, so that other libraries find them."""
    escaped = name.encode().decode("latin-1").translate(_ESCAPES)
    return f"%2E{escaped[1:]}" if escaped.startswith(".") else escaped


def unescape(node: str) -> str | None:
    """The name of a group or a cell. None for a node that `escape` cannot have named."""
    name = unquote(node)
    valid = escape(name) == node and len(name.encode()) <= NAME_BYTES_MAX and "\0" not in name
    return name if valid else None


def member_prefix(layout: QueueLayout, session: int, request_id: str) -> str:
    """The name of a member's node, to which ZooKeeper adds the sequence."""
    who = f"{session:0{DIGITS}x}{_digest(request_id)[:DIGITS]}"
    if layout is QueueLayout.KAZOO:
        return f"{who}__lock__"
    return f"_c_{who[:8]}-{who[8:12]}-{who[12:16]}-{who[16:20]}-{who[20:]}-lock-"


@lru_cache(NAMES_CACHED_MAX)
def read_member(layout: QueueLayout, name: str) -> QueuedNode | None:
    """Read the name of a member's node; None when it does not have this layout."""
    found = _MEMBER[layout].match(name)
    if found is None:
        return None
    ours = _OURS[layout].match(found[1])
    return QueuedNode(name, int(found[2]), int(ours[1].replace("-", ""), 16) if ours else None)


def queue(layout: QueueLayout, names: Iterable[str]) -> list[QueuedNode]:
    """The group's members in order. Nodes without a sequence are not candidates.

    Raises Unsupported when the group has candidates of another layout, or its sequence is near the end: then the order is not certain.
    """
    queued_nodes = list[QueuedNode]()
    for name in names:
        queued = read_member(layout, name)
        if queued is not None:
            queued_nodes.append(queued)
        elif _SEQUENTIAL.search(name):
            raise Unsupported(
                f"{name[:80]!r} is not a candidate of the {layout} layout, and mixing layouts in one "
                f"election would allow two leaders: {_advice(layout, name)}"
            )
    for queued in queued_nodes:
        check_sequence(queued.sequence)
    return sorted(queued_nodes, key=lambda queued: queued.sequence)


def _advice(layout: QueueLayout, name: str) -> str:
    """The fix for a node that another library created."""
    if "latch-" in name:
        return "Curator's LeaderLatch cannot share an election; its LeaderSelector can, with ?layout=curator here"
    other = QueueLayout.CURATOR if layout is QueueLayout.KAZOO else QueueLayout.KAZOO
    if read_member(other, name) is not None:
        return f"set ?layout={other} for all of incumbent's candidates, or use another election name"
    return (
        "use another election name; only kazoo's Lock and Election, and Curator's mutex and "
        "LeaderSelector, can share an election"
    )


def check_sequence(sequence: int) -> None:
    """Raises Unsupported near the end of ZooKeeper's counter."""
    if not 0 <= sequence < SEQUENCE_MAX:
        raise Unsupported(
            f"the group's sequence number has reached {sequence}, and ZooKeeper's counter overflows at "
            f"{1 << 31}; stop all candidates and delete the group's node (tokens will still rise)"
        )


def decode_incarnation(stored: bytes) -> int:
    return int(stored)


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode(errors="surrogatepass")).hexdigest()[:32]
