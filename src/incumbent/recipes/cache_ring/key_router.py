"""Finds the node for a key of a cache ring, and asks again while keys move. Its views come from the nodes: clients need no engine.

    router = KeyRouter(["10.0.0.7:9000", "10.0.0.8:9000"])     # some of the nodes
    value = await router.ask(key, request)

`request(address, epoch)` is yours. It sends your request with the epoch to the node at this address, gives the answer, and raises:

- NotOwner with the `view` of the node's own NotOwner, if the node refused. Another node is asked.
- OSError, if the node cannot be reached or does not answer in time. The request may be sent again.
- For a write that was sent and not answered: another error, such as OutcomeUnknown. The caller of `ask` gets it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from typing import Final, TypeVar

from incumbent.errors import InvalidInput, NotOwner
from incumbent.recipes.cache_ring.slots import SlotView, decode_slots
from incumbent.system.backoff import Backoff
from incumbent.text import get_logger

T = TypeVar("T")
logger = get_logger("incumbent.recipes.key_router")

PAUSE_S: Final = 0.005
PAUSE_S_MAX: Final = 0.2
FORGOTTEN_S: Final = 10.0
"""A request that finds no owner for this long begins anew without a view. A cache that was set up again has lower versions."""


class KeyRouter:
    """What a client knows of a cache. `addresses`: of some nodes, as they gave them to CacheRing. Raises InvalidInput."""

    def __init__(self, addresses: Iterable[str]) -> None:
        self._first = tuple(addresses)
        if not self._first or not all(self._first):
            raise InvalidInput("addresses", "are missing or empty", "give the address of one node or more")
        self.view = SlotView()
        self._turn = 0

    async def ask(self, key: bytes, request: Callable[[str, int], Awaitable[T]]) -> T:
        """The answer of the node that has `key`. Waits for as long as there is none: put `asyncio.timeout` around it to give up earlier."""
        clock = asyncio.get_running_loop().time
        backoff, forgotten = Backoff(min_s=PAUSE_S, max_s=PAUSE_S_MAX), clock() + FORGOTTEN_S
        ask_owner = True
        while True:
            node = self.view.asked(key)
            owner = "" if node is None else node.address
            address = owner if owner and ask_owner else self._another(owner)
            try:
                return await request(address, self.view.at(key).epoch)
            except NotOwner as refused:
                if self.learn(refused.view):
                    ask_owner = True
                    continue
            except OSError as error:
                logger.debug("%s does not answer: %r", address, error)
            # The owner may be dead, and the others know already who follows. If they do not, look again a little later.
            ask_owner = not ask_owner
            if ask_owner:
                await backoff.pause()
            if clock() > forgotten:
                self.view, forgotten = SlotView(), clock() + FORGOTTEN_S

    def learn(self, view: bytes) -> bool:
        """Take the view of a node, if it is newer. Returns whether it is. Raises InvalidInput if it is no view."""
        if not view:
            raise InvalidInput(
                "view", "is missing", "raise NotOwner with the view that the node's own NotOwner had"
            )
        found = decode_slots(view)
        if found.version <= self.view.version:
            return False
        self.view = found
        return True

    def _another(self, owner: str) -> str:
        """Each node in turn, but for the owner if there are others."""
        known = {*self._first, *(node.address for node in self.view.nodes.values() if node.address)}
        others = sorted(known - {owner} or known)
        self._turn += 1
        return others[self._turn % len(others)]
