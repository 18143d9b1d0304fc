"""What the client of a standby knows about its replicas: their addresses, and how to recognize them."""

from collections.abc import Iterable, Iterator
from contextlib import suppress

from incumbent.errors import InvalidInput
from incumbent.net.address import Address, address_of
from incumbent.net.listener import WILDCARDS
from incumbent.recipes.node_addresses import NodeAddresses
from incumbent.recipes.standby.frames import ReplicaLeads


class KnownGroup:
    """Shared by a client and its subscriptions."""

    def __init__(self, addresses: Iterable[Address]) -> None:
        self.addresses = NodeAddresses(addresses)
        self.newest: ReplicaLeads | None = None
        self.users = 0  # the client and its subscriptions, while they are open

    def has_sent(self, leads: ReplicaLeads) -> bool:
        """Whether a report comes from this group, rather than from another with the same name."""
        if self.newest is None:
            return True
        # A replica of release 0.6.0 lists no leaders, and may lead because its ReplicaJoins looks current.
        if not self.newest.leaders or leads.leaders is None:
            return leads.history == self.newest.history
        return not set(self.newest.leaders).isdisjoint(leads.leaders)

    def learn(self, leads: ReplicaLeads) -> None:
        if self.newest is not None and term_of(leads) < term_of(self.newest):
            return
        if self.newest is None or term_of(leads) > term_of(self.newest) or leads.leaders:
            self.newest = leads
        if leads.lists_all:
            self.addresses.replace(_reachable(leads.addresses))
        else:
            self.addresses.add(_reachable(leads.addresses))


def term_of(leads: ReplicaLeads) -> tuple[int, int]:
    return leads.history, leads.epoch


def _reachable(texts: Iterable[str]) -> Iterator[Address]:
    for text in texts:
        with suppress(InvalidInput):
            if (address := address_of("address", text))[0] not in WILDCARDS:
                yield address
