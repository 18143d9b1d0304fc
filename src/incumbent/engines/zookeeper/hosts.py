"""The order in which servers are asked: the one that answered last comes first."""

from collections import deque
from collections.abc import Iterable

from incumbent.net.address import Address


class ZooKeeperHosts:
    """Shared by all sessions of an engine, so that a silent server costs time only once."""

    def __init__(self, addresses: Iterable[Address]) -> None:
        self._order = deque(addresses)

    def __len__(self) -> int:
        return len(self._order)

    @property
    def first(self) -> Address:
        return self._order[0]

    def failed(self, address: Address) -> None:
        """Move a server that did not answer to the end, unless it is no longer the first."""
        if self._order[0] == address:
            self._order.rotate(-1)
