"""Decides when a client stops waiting for a connection and raises an error."""

from collections.abc import Iterable
from typing import Final

from incumbent.errors import InvalidInput
from incumbent.net.address import Address
from incumbent.text import get_logger

logger = get_logger("incumbent.recipes")

NO_LEADER_S: Final = 5.0
"""How long a client finds no leader before it logs a warning."""


class ConnectFailures:
    """The latest outcome at each of a client's addresses."""

    def __init__(self, addresses: Iterable[Address]) -> None:
        self._addresses = frozenset(addresses)
        self._rejections: dict[Address, tuple[str, str]] = {}
        self._unreachable: set[Address] = set()
        self._was_accepted = False

    def accepted(self, address: Address) -> None:
        self._was_accepted = True
        self._rejections.pop(address, None)

    def unreachable(self, address: Address) -> None:
        self._unreachable.add(address)
        self._rejections.pop(address, None)

    def rejected(self, address: Address, field: str, problem: str) -> None:
        """Record a permanent error, caused by the client's argument `field`. It is logged once."""
        if self._rejections.get(address) != (field, problem):
            logger.warning("cannot use the node at %s:%d: %s", *address, problem)
        self._rejections[address] = field, problem

    def is_rejected(self, address: Address) -> bool:
        return address in self._rejections

    def error(self) -> InvalidInput | None:
        """What requests should raise; None while waiting may help.

        Once its settings have worked, a client waits for unreachable nodes even if all others reject it.
        """
        hopeful = self._addresses - self._rejections.keys()
        if not self._rejections or (hopeful if self._was_accepted else hopeful - self._unreachable):
            return None
        field, problem = next(iter(self._rejections.values()))
        fix = "retry later" if field == "clients" else "use settings that match those of the nodes"
        return InvalidInput(field, problem, fix)
