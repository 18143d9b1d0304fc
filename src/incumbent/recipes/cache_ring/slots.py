"""Which node owns which slot of a cache, and how slots move. PURE.

A key belongs to one of SLOTS slots, and a slot to one node. A slot moves between living nodes in two steps, so that it has no owner for a
moment and never two:

1. The view says "a owns it, b is next". a stops serving it, and says which view it has seen.
2. The view says "b owns it".

What a dead node owned gets another owner in one step: its session is over, and it served only while its lease held.
"""

import zlib
from collections import Counter
from collections.abc import Mapping
from typing import Final

import msgspec

from incumbent.errors import InvalidInput

SLOTS: Final = 4096
MOVES_MAX: Final = 256
"""Slots that move between living nodes at one time. The others are served meanwhile."""
SLOT_NODES_MAX: Final = 256
WEIGHT_MAX: Final = 1000
_FORMAT: Final = 1


def slot_of(key: bytes) -> int:
    """The same in every release and on every platform."""
    return zlib.crc32(key) % SLOTS


class SlotNode(msgspec.Struct, frozen=True, array_like=True):
    """A node of a cache ring. A node that loses its session and rejoins is treated as a new one."""

    id: str
    """The ID of the node's current membership."""
    name: str
    address: str = ""
    weight: int = 1
    """The node's share of the slots, relative to the other nodes."""
    zone: str = ""


class SlotOwner(msgspec.Struct, frozen=True, array_like=True):
    """The owner of one slot, and any move that is in progress."""

    node: str
    """The owner's ID, or an empty string if there is none."""
    epoch: int
    """The version of the view that made it the owner."""
    next: str = ""
    """The ID of the node that the slot is moving to."""
    asked: int = 0
    """The version of the view that started the move."""


class SlotView(msgspec.Struct, frozen=True, kw_only=True):
    """The owners of all slots at one version.

    A higher version always replaces a lower one, even after the engine is restored from a backup.
    """

    version: int = 0
    nodes: dict[str, SlotNode] = {}
    owners: tuple[SlotOwner, ...] = (SlotOwner("", 0),) * SLOTS
    origin: str = ""
    """A random ID that distinguishes this cache from others with the same name, or an empty string if unknown."""

    def at(self, key: bytes) -> SlotOwner:
        """Return the owner of the key's slot. Send its `epoch` with every request."""
        return self.owners[slot_of(key)]

    def owner(self, key: bytes) -> SlotNode | None:
        """Return the node that owns `key`, or None if there are no nodes."""
        return self.nodes.get(self.at(key).node)

    def asked(self, key: bytes) -> SlotNode | None:
        """Return the node to send a request for `key` to: its owner, or the next owner if the slot is moving."""
        one = self.at(key)
        return self.nodes.get(one.next or one.node)

    def serves(self, slot: int, node: str) -> bool:
        """Return whether the node with the ID `node` may serve the slot, provided that its lease is valid."""
        one = self.owners[slot]
        return node != "" and one.node == node and not one.next

    def copies(self, key: bytes, count: int) -> tuple[SlotNode, ...]:
        """Return up to `count` nodes for copies of `key`: the owner first, then preferably nodes in other
        zones.
        """
        first = self.owner(key)
        if first is None:
            return ()
        rest = sorted(
            (node for node in self.nodes.values() if node != first), key=lambda node: _draw(key, node.name)
        )
        chosen = {_server_of(first): first}
        zones = {first.zone}
        for other_zone in (True, False):
            for node in rest:
                is_new = _server_of(node) not in chosen
                if len(chosen) < count and is_new and (node.zone not in zones) == other_zone:
                    chosen[_server_of(node)] = node
                    zones.add(node.zone)
        return tuple(chosen.values())[:count]


def _server_of(node: SlotNode) -> tuple[str, str]:
    """Equal for a killed process and its replacement, which are both nodes until the first one's session ends."""
    return node.name, node.address or node.id


def plan(
    view: SlotView, nodes: Mapping[str, SlotNode], seen: Mapping[str, int], token: int
) -> SlotView | None:
    """The next view, or None when this one is right. `seen` says up to which version each node has stopped what it gives away. `token`
    is the coordinator's: versions rise with it when the view before is lost.

    A slot moves only when its owner is gone or has more than its share, so a new node gets its share and nothing else moves.
    """
    version = max(view.version + 1, token)
    owners, shares = list(view.owners), _shares(nodes, len(view.owners))
    has = Counter(one.next or one.node for one in owners if (one.next or one.node) in nodes)
    hungry = sorted(
        (node for node in nodes if has[node] < shares[node]), key=lambda node: has[node] - shares[node]
    )

    def receiver() -> str:
        while hungry and has[hungry[0]] >= shares[hungry[0]]:
            hungry.pop(0)
        return hungry[0] if hungry else ""

    moving = 0
    for slot, one in enumerate(owners):
        if one.node not in nodes:  # its owner is gone, and so is what it served
            node = one.next if one.next in nodes else receiver()
            if node != one.next:
                has[node] += 1
            if node != one.node:  # a slot that stays without an owner needs no new view
                owners[slot] = SlotOwner(node, version)
        elif one.next and one.next not in nodes:
            has[one.node] += 1
            owners[slot] = SlotOwner(one.node, version)  # it may have stopped: it begins anew
        elif one.next and seen.get(one.node, 0) >= one.asked:
            owners[slot] = SlotOwner(one.next, version)
        elif one.next:
            moving += 1
    # The newest slots have the fewest cached values. After a restart they are those that the node had before.
    for slot, one in sorted(enumerate(owners), key=_epoch_of, reverse=True):
        if (
            moving < MOVES_MAX
            and one.node
            and not one.next
            and has[one.node] > shares[one.node]
            and (to := receiver())
        ):
            owners[slot] = SlotOwner(one.node, one.epoch, to, version)
            has[one.node] -= 1
            has[to] += 1
            moving += 1
    if tuple(owners) == view.owners and dict(nodes) == view.nodes:
        return None
    return SlotView(version=version, nodes=dict(nodes), owners=tuple(owners), origin=view.origin)


def _epoch_of(numbered: tuple[int, SlotOwner]) -> int:
    return numbered[1].epoch


def _shares(nodes: Mapping[str, SlotNode], slots: int) -> dict[str, int]:
    """How many of the slots each node should own. They add up to all."""
    sharing = dict[tuple[str, str], str]()
    for id_, node in nodes.items():
        # A process that replaces a killed one waits for that one's slots, instead of taking those of the others.
        sharing.setdefault(_server_of(node), id_)
    total = sum(nodes[id_].weight for id_ in sharing.values())
    shares = dict.fromkeys(nodes, 0)
    given = 0
    before = 0
    for _, id_ in sorted(sharing.items()):  # by name, so that the rounding is the same after a restart
        before += nodes[id_].weight
        shares[id_] = slots * before // total - given
        given += shares[id_]
    return shares


def _draw(key: bytes, name: str) -> int:
    return zlib.crc32(name.encode(), zlib.crc32(key))


class _SlotCell(msgspec.Struct, array_like=True):
    """A cell's value: owners that are alike and next to each other stand once, with their number."""

    format: int
    version: int
    nodes: dict[str, SlotNode]
    runs: list[tuple[int, SlotOwner]]
    origin: str = ""  # releases up to 0.6.0 ignore it, and drop it when they write or pass on a view


def encode_slots(view: SlotView) -> bytes:
    """Raises InvalidInput for too many nodes."""
    if len(view.nodes) > SLOT_NODES_MAX:
        raise InvalidInput(
            "nodes", f"there are {len(view.nodes)}", f"use at most {SLOT_NODES_MAX} for one cache"
        )
    runs: list[tuple[int, SlotOwner]] = []
    for one in view.owners:
        if runs and runs[-1][1] == one:
            runs[-1] = (runs[-1][0] + 1, one)
        else:
            runs.append((1, one))
    cell = _SlotCell(_FORMAT, view.version, view.nodes, runs, view.origin)
    return zlib.compress(msgspec.msgpack.encode(cell), 1)


def decode_slots(value: bytes) -> SlotView:
    """Raises InvalidInput when `value` is something else, or comes from a later release."""
    try:
        found = msgspec.msgpack.decode(zlib.decompress(value), type=_SlotCell)
        slots = sum(max(count, 0) for count, _ in found.runs)
        if found.format != _FORMAT or slots != SLOTS:
            raise ValueError(f"format {found.format}, {slots} slots")
        owners = tuple(owner for count, owner in found.runs for _ in range(count))
    except (zlib.error, ValueError) as error:
        raise InvalidInput(
            "name",
            f"the data stored under this name is not a cache's slot table ({error})",
            "use another name for the cache",
        ) from error
    return SlotView(version=found.version, nodes=found.nodes, owners=owners, origin=found.origin)


def cache_bytes(node: int) -> int:
    """The size of the largest view, if each node's names and address take `node` bytes."""
    return SLOT_NODES_MAX * (node + 64) + SLOTS * 24
