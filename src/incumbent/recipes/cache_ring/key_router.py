"""Routes a client's requests to the nodes of a cache ring, and retries while keys move."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from typing import Final, TypeVar

from incumbent.errors import InvalidInput, NotOwner
from incumbent.recipes.cache_ring.slots import SlotView, decode_slots
from incumbent.system import callbacks
from incumbent.system.backoff import Backoff
from incumbent.text import get_logger

T = TypeVar("T")
logger = get_logger("incumbent.recipes.key_router")

PAUSE_S: Final = 0.005
PAUSE_S_MAX: Final = 0.2
FORGOTTEN_S: Final = 10.0
"""A request that finds no owner for this long begins anew without a view. A cache that was set up again has lower versions."""


class KeyRouter:
    """A client for `CacheRing` that finds the owner of each key.

    It learns the view from the nodes, so clients don't need access to the engine::

        router = KeyRouter(["10.0.0.7:9000", "10.0.0.8:9000"])
        value = await router.ask(key, request)

    Args:
        addresses: The addresses of one or more nodes, as passed to `CacheRing`.

    Raises:
        InvalidInput: There is no address, or one is empty.
    """

    def __init__(self, addresses: Iterable[str]) -> None:
        self._first = tuple(addresses)
        if not self._first or not all(self._first):
            raise InvalidInput("addresses", "are missing or empty", "pass the address of at least one node")
        self.view = SlotView()
        self._turn = 0

    async def ask(self, key: bytes, request: Callable[[str, int], Awaitable[T]]) -> T:
        """Call ``request(address, epoch)`` for the owner of `key`, and return its result.

        This retries for as long as there is no owner. Use `asyncio.timeout` to set a limit.

        `request` is your own function. It sends the request and the epoch to the node at `address`, and
        returns the response. It reports failures by raising:

        - `NotOwner`, with the `view` from the node's own `NotOwner`, if the node rejected the request. The
          router tries another node.
        - `OSError` if the node is unreachable or timed out. The router may send the request again.
        - Any other error, such as `OutcomeUnknown`, for a write that was sent but got no response. It
          propagates to the caller.
        """
        clock = asyncio.get_running_loop().time
        backoff, forgotten = Backoff(min_s=PAUSE_S, max_s=PAUSE_S_MAX), clock() + FORGOTTEN_S
        ask_owner = True
        while True:
            node = self.view.asked(key)
            owner = "" if node is None else node.address
            address = owner if owner and ask_owner else self._another(owner)
            try:
                return await callbacks.call_async("request", request, address, self.view.at(key).epoch)
            except NotOwner as refused:
                if self.learn(refused.view):
                    ask_owner = True
                    continue
            except OSError as error:
                logger.debug("%s did not respond: %r", address, error)
            # The owner may be dead, and the others know already who follows. If they do not, look again a little later.
            ask_owner = not ask_owner
            if ask_owner:
                await backoff.pause()
            if clock() > forgotten:
                self.view, forgotten = SlotView(), clock() + FORGOTTEN_S

    def learn(self, view: bytes) -> bool:
        """Adopt an encoded view from a node if it is newer than the current one, and return whether it was.

        Raises:
            InvalidInput: `view` is not an encoded view.
        """
        if not view:
            raise InvalidInput(
                "view", "is missing", "pass on the `view` of the NotOwner error that the node raised"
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
