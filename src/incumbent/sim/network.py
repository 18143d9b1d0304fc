"""Decide what happens to each message: delay, loss, duplication, reordering, cut or narrow links. `SimWorld` delivers them."""

from collections.abc import Callable, Sequence
from random import Random
from typing import Final

from incumbent.consensus.api import ConsensusProtocol, Message
from incumbent.ids import NodeId
from incumbent.sim.topology import Topology

MS: Final = 1_000_000
STALE_DELAY_MAX_NS: Final = 3_000 * MS
"""How late a message may arrive that was held up: after several elections."""
REGION_DELAYS_NS: Final = ((0, 30 * MS, 50 * MS), (30 * MS, 0, 40 * MS), (50 * MS, 40 * MS, 0))
"""In one direction, between three regions."""


class SimNetwork:
    def __init__(
        self, random: Random, names: Sequence[NodeId], topology: Topology, protocol: ConsensusProtocol
    ) -> None:
        self._protocol = protocol
        self.delay_min_ns = 100_000
        self.delay_span_ns = 900_000  # delays differ, so messages overtake each other
        self.loss = 0.0
        self.duplication = 0.0
        self.staleness = 0.0  # the share of messages that arrive very late
        self.bytes_per_s = 0  # of each connection; 0: no limit
        self._busy_ns: dict[tuple[NodeId, NodeId, bool], int] = {}  # until when each connection is busy
        # links that are cut in one direction (from, to), and by how many faults
        self.cut: dict[tuple[NodeId, NodeId], int] = {}
        self.dropped = 0
        self._chance: Callable[[], float] = random.random
        self._region = {name: number % 3 for number, name in enumerate(names)}
        self._far = topology is Topology.THREE_REGIONS

    def delays_ns(self, sender: NodeId, to: NodeId) -> Sequence[int]:
        """The delay of each copy that will arrive. Empty: the message is lost."""
        chance = self._chance
        if (self.cut and (sender, to) in self.cut) or (self.loss and chance() < self.loss):
            self.dropped += 1
            return ()
        if self.duplication and chance() < self.duplication:
            return (self._delay_ns(sender, to), self._delay_ns(sender, to))
        return (self._delay_ns(sender, to),)

    def carrying_ns(self, sender: NodeId, to: NodeId, message: Message, now_ns: int) -> int:
        """On a narrow link: how long until this message and those before it have left. Large messages have a connection of their
        own, as in `voter/transport/network.py`."""
        if not self.bytes_per_s:
            return 0
        connection = sender, to, self._protocol.is_bulk(message)
        begins_ns = max(now_ns, self._busy_ns.get(connection, 0))
        self._busy_ns[connection] = (
            begins_ns + len(self._protocol.encode(message)) * 1_000_000_000 // self.bytes_per_s
        )
        return self._busy_ns[connection] - now_ns

    def _delay_ns(self, sender: NodeId, to: NodeId) -> int:
        span_ns = self.delay_span_ns
        if self.staleness and self._chance() < self.staleness:
            span_ns = STALE_DELAY_MAX_NS
        delay_ns = self.delay_min_ns + int(self._chance() * span_ns)
        if self._far:
            delay_ns += REGION_DELAYS_NS[self._region[sender]][self._region[to]]
        return delay_ns

    def cut_links(self, links: Sequence[tuple[NodeId, NodeId]]) -> None:
        for link in links:
            self.cut[link] = self.cut.get(link, 0) + 1

    def mend_links(self, links: Sequence[tuple[NodeId, NodeId]]) -> None:
        """Undo one cut. A link that another fault cut as well stays cut."""
        for link in links:
            left = self.cut.get(link, 0) - 1
            if left > 0:
                self.cut[link] = left
            else:
                self.cut.pop(link, None)

    def heal(self) -> None:
        """All links work again, fast and without loss. Messages on their way still arrive."""
        self.cut.clear()
        self.loss = self.duplication = self.staleness = 0.0
        self.delay_span_ns = self.delay_min_ns
