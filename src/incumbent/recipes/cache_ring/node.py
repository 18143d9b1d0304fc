"""A cache node that serves the keys which an elected coordinator assigns to it."""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import aclosing, asynccontextmanager, suppress
from dataclasses import dataclass
from typing import Final

import msgspec

from incumbent.engines.api import Roster
from incumbent.engines.inputs import prefixed_name
from incumbent.errors import InvalidInput, MemberGone, NotOwner
from incumbent.leadership.connect import Cluster, context_of
from incumbent.leadership.state.member_value import member_value, read_member
from incumbent.leadership.term import Term
from incumbent.recipes.cache_ring.slots import (
    SLOT_NODES_MAX,
    SLOTS,
    WEIGHT_MAX,
    SlotNode,
    SlotView,
    cache_bytes,
    decode_slots,
    encode_slots,
    plan,
    slot_of,
)
from incumbent.recipes.engine_needs import check_cell, check_guarantees
from incumbent.recipes.lasting_member import LastingMember, membership_id
from incumbent.recipes.node_cluster import AnyCluster, NodeCluster
from incumbent.recipes.planned_cell import PlannedCell
from incumbent.system.tasks import start_task
from incumbent.text import get_logger

logger = get_logger(__name__)

SLOTS_CELL: Final = "slots"
CATCH_UP_S: Final = 1.0
"""How long a request waits for this node to see a newer view."""


class _Said(msgspec.Struct, frozen=True, array_like=True):
    """What a node says of itself."""

    address: str
    weight: int
    zone: str
    seen: int = 0  # it has stopped all that views up to this version have it give away


@dataclass(frozen=True, slots=True)
class ServedSlot:
    """A slot that this node is serving, as returned by `CacheRing.admit` and `CacheRing.serve`."""

    ring: CacheRing
    key: bytes
    number: int
    """The slot's number."""
    epoch: int
    """Changes if the node loses the slot and gets it back.

    Discard values that you cached, or began to load from the backing store, under another epoch.
    """

    def check(self) -> None:
        """Check that this node has served the slot without interruption.

        Call this after every ``await``, before you respond to a request.

        Raises:
            NotOwner: The node has lost the slot, even if it has got it back since.
        """
        if self.ring.serve(self.key).epoch != self.epoch:
            raise self.ring.refusal(self.key)


class CacheRing:
    """One node of a sharded cache in which a key never has two owners.

    Keys are hashed into slots, and an elected coordinator assigns the slots to nodes. A node serves a slot
    only while its latest view assigns the slot to it and its lease is valid. A partitioned node therefore
    stops before another one starts, and a key can briefly have no owner. For example::

        ring = CacheRing(client, "sessions", node="a", address="10.0.0.7:9000")
        async with ring.join():
            ...
            slot = await ring.admit(key, epoch)  # raises NotOwner, which names the owner
            value = await look_up(key)
            slot.check()  # after every await, before responding

    Args:
        cluster: An `incumbent.Client`, or another cluster object.
        name: The name of the cache, shared by all its nodes.
        node: This node's name.
        address: Where clients reach this node. It is only published, not bound.
        weight: This node's share of the keys relative to the other nodes, from 1 to 1,000.
        zone: This node's availability zone. `SlotView.copies` prefers nodes in other zones.

    Raises:
        InvalidInput: `weight` is out of range, or the names and address are too long for the engine.
    """

    def __init__(
        self, cluster: AnyCluster, name: str, *, node: str, address: str = "", weight: int = 1, zone: str = ""
    ) -> None:
        if not 1 <= weight <= WEIGHT_MAX:
            raise InvalidInput("weight", f"is {weight}", f"pass a number from 1 to {WEIGHT_MAX}")
        self.address = address
        self.view = SlotView()
        """The newest view that this node has seen."""
        self._name = name
        self._node = node
        self._said = _Said(address, weight, zone)
        self._member: LastingMember | None = None
        self._encoded = (self.view, encode_slots(self.view))  # for clients that are refused
        self._changed = asyncio.Event()  # set and replaced with each view
        self._group = prefixed_name("membership/", name)
        self._cluster = NodeCluster(cluster, self._attach)
        cluster.election(self._group, candidate=node)  # checks the names

    def _attach(self, cluster: Cluster) -> None:
        name = self._name
        check_guarantees(f"cache {name}", cluster.guarantees)
        needed = cache_bytes(len(f"{self._node}{self.address}{self._said.zone}".encode()))
        check_cell("address", needed, cluster.guarantees, "use a shorter address and node name")
        self._context = context_of(cluster)
        self._election = cluster.election(name, candidate=self._node, fenced=True)
        self._cell = self._cell_on(cluster)
        self._wake()  # an event belongs to one loop

    def _cell_on(self, cluster: Cluster) -> PlannedCell[SlotView]:
        return PlannedCell(context_of(cluster), self._name, self._group, SLOTS_CELL, decode_slots)

    def _wake(self) -> None:
        changed, self._changed = self._changed, asyncio.Event()
        changed.set()

    @asynccontextmanager
    async def join(self) -> AsyncGenerator[None]:
        """Take part as a node during the ``async with`` block, and act as the coordinator when elected."""
        async with self._cluster.connected(), self._joined():
            yield

    @asynccontextmanager
    async def _joined(self) -> AsyncGenerator[None]:
        member = LastingMember(self._context, self._group, self._value(), ttl=self._context.lease_ttl)
        self._member = member
        tasks = []
        try:
            await member.begin()
            tasks = [
                start_task(self._follow()),
                start_task(self._election.run(self._coordinate)),
            ]
            for task in tasks:
                task.add_done_callback(self._report)
            yield
        finally:
            self._member = None  # stop serving before anybody can learn of the departure
            await member.end_after(tasks)

    def serve(self, key: bytes) -> ServedSlot:
        """Return the slot of `key` if this node currently serves it.

        Raises:
            NotOwner: This node doesn't serve the key. The error has the owner's address.
        """
        slot = slot_of(key)
        if self.view.serves(slot, self._here):
            return ServedSlot(self, key, slot, self.view.owners[slot].epoch)
        raise self.refusal(key)

    def epoch_of(self, slot: int) -> int | None:
        """Return the epoch in which this node serves `slot`, or None if it doesn't.

        Use this if you map keys to slots yourself.

        Raises:
            InvalidInput: `slot` is not between 0 and 4095.
        """
        if not 0 <= slot < SLOTS:
            raise InvalidInput("slot", f"is {slot}", f"pass a number from 0 to {SLOTS - 1}")
        return self.view.owners[slot].epoch if self.view.serves(slot, self._here) else None

    def refusal(self, key: bytes, *, behind: bool = False) -> NotOwner:
        """Return a `NotOwner` error that redirects a client to the key's owner, with this node's view."""
        if self._encoded[0] is not self.view:
            self._encoded = (self.view, encode_slots(self.view))
        owner = self.view.asked(key)
        address = "" if owner is None else owner.address
        return NotOwner(key, address, self.view.at(key).epoch, behind=behind, view=self._encoded[1])

    async def admit(self, key: bytes, epoch: int) -> ServedSlot:
        """Like `serve`, but also check the client's epoch, and wait briefly for a slot that is moving here.

        Args:
            key: The requested key.
            epoch: The epoch of the key's slot in the client's view.

        Raises:
            NotOwner: This node doesn't serve the key, the client's view is out of date, or the client has a
                newer view that this node didn't receive in time.
        """
        slot = slot_of(key)
        if self._awaits(slot, epoch):
            with suppress(TimeoutError):
                async with asyncio.timeout(CATCH_UP_S):
                    while self._awaits(slot, epoch):
                        await self._changed.wait()
        served = self.serve(key)
        if served.epoch != epoch:
            raise self.refusal(key, behind=served.epoch < epoch)
        return served

    def _awaits(self, slot: int, epoch: int) -> bool:
        one = self.view.owners[slot]
        return one.epoch < epoch or (one.next != "" and one.next == self._here)

    @property
    def _here(self) -> str:
        return "" if self._member is None else self._member.id

    async def views(self) -> AsyncGenerator[SlotView]:
        """Yield the current view, if there is one, and then each newer one. Clients can use this too."""
        async with self._cluster.for_reading() as cluster, aclosing(self._cell_on(cluster).values()) as views:
            async for view in views:
                yield view

    def _report(self, task: asyncio.Task[None]) -> None:
        if not task.cancelled() and (error := task.exception()) is not None:
            logger.error(
                "cache %s: %s no longer receives slot assignments; restart it: %r",
                self._election.name,
                self._node,
                error,
            )

    def _value(self) -> bytes:
        return member_value(self._node, msgspec.msgpack.encode(self._said))

    async def _follow(self) -> None:
        """Take each new view. From that moment on nothing is served that the view gives away; then say so."""
        async with aclosing(self._cell.values()) as views:
            async for view in views:
                self.view = view
                self._wake()
                member = self._member
                # By the name: this member's id is not known while its lease has lapsed, and the view does not come again.
                asked = {view.nodes[one.node].name for one in view.owners if one.next}
                if member is not None and self._node in asked:
                    self._said = msgspec.structs.replace(self._said, seen=view.version)
                    with suppress(MemberGone):
                        await member.say(self._value())

    async def _coordinate(self, term: Term) -> None:
        """Keep the view equal to the members, for as long as the term holds."""

        def planned(before: SlotView | None, roster: Roster) -> bytes | None:
            wanted = plan(before or SlotView(), *_nodes(roster), term.token)
            if wanted is None:
                return None
            # This node's view has the origin if the engine has lost it.
            origin = wanted.origin or self.view.origin or self._context.environment.rng.randbytes(8).hex()
            return encode_slots(msgspec.structs.replace(wanted, origin=origin))

        await self._cell.keep(term, planned)


def _nodes(roster: Roster) -> tuple[dict[str, SlotNode], dict[str, int]]:
    """The members that are nodes, and which view each has seen. One node too many gets no slots until another one leaves."""
    nodes: dict[str, SlotNode] = {}
    seen: dict[str, int] = {}
    for entry in roster.members:
        if len(nodes) == SLOT_NODES_MAX:
            logger.warning(
                "a cache has more than %d nodes, so the newest ones get no slots; stop the extra nodes",
                SLOT_NODES_MAX,
            )
            break
        name, _, metadata = read_member(entry)
        with suppress(msgspec.MsgspecError):  # a member of another kind
            said = msgspec.msgpack.decode(metadata, type=_Said)
            id_ = membership_id(entry.order, entry.id)
            nodes[id_] = SlotNode(id_, name, said.address, said.weight, said.zone)
            seen[id_] = said.seen
    return nodes, seen
