"""Routes a client's requests to the nodes of a cache ring, and retries while keys move."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from typing import Final

from incumbent.errors import InvalidInput, NotOwner
from incumbent.recipes.cache_ring.slots import SlotView, decode_slots
from incumbent.recipes.node_addresses import STRANGER_IGNORED, NodeAddresses, NodeTrust
from incumbent.system import callbacks
from incumbent.system.backoff import Backoff
from incumbent.text import get_logger

logger = get_logger("incumbent.recipes.key_router")

PAUSE_S: Final = 0.005
PAUSE_S_MAX: Final = 0.2
FORGOTTEN_S: Final = 10.0
"""A request that finds no owner for this long begins anew without a view. A cache that was set up again has lower versions."""
GAP_S_MAX: Final = 1.0
"""The most that the time between two responses of strangers counts. An idle router hasn't tried its own nodes."""


class _Suspicion:
    """Lasts from a stranger's response until one of the router's own nodes responds."""

    def __init__(self, addresses: Iterable[str], now_s: float) -> None:
        # There are no connections that show which nodes respond, so each counts until a request to it fails.
        self.trust = NodeTrust[str]()
        for address in addresses:
            self.trust.confirm(address)
        self._heard_at_s = now_s
        self._asked_for_s = 0.0

    def follows(self, stranger: str, *, is_newer: bool, now_s: float) -> bool:
        self._asked_for_s += min(now_s - self._heard_at_s, GAP_S_MAX)
        self._heard_at_s = now_s
        return self.trust.follows(stranger, is_newer=is_newer, now_s=self._asked_for_s)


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
        self._addresses = NodeAddresses(addresses)
        if not self._addresses.initial or not all(self._addresses.initial):
            raise InvalidInput("addresses", "are missing or empty", "pass the address of at least one node")
        self.view = SlotView()
        self._turn = 0
        self._strangers = set[str]()  # the addresses in use that have been logged as such
        self._suspicion: _Suspicion | None = None  # outlasts a request, whose timeout may be short

    async def ask[T](self, key: bytes, request: Callable[[str, int], Awaitable[T]]) -> T:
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
                result = await callbacks.call_async("request", request, address, self.view.at(key).epoch)
            except NotOwner as refused:
                view = _decoded(refused.view)
                if self._is_own(view) or self._follows(address, view, clock()):
                    self._suspicion = None
                    if self._adopt(view):
                        ask_owner = True
                        continue
            except OSError as error:
                if self._suspicion is not None:
                    self._suspicion.trust.lose(address)
                logger.debug("%s did not respond: %r", address, error)
            else:
                self._suspicion = None
                return result
            # The owner may be dead, and the others know already who follows. If they do not, look again a little later.
            ask_owner = not ask_owner
            if ask_owner:
                await backoff.pause()
            if clock() > forgotten:
                self.view = SlotView(origin=self.view.origin)
                forgotten = clock() + FORGOTTEN_S

    def learn(self, view: bytes) -> bool:
        """Adopt an encoded view from a node if it is newer than the current one, and return whether it was.

        Raises:
            InvalidInput: `view` is not an encoded view.
        """
        return self._adopt(_decoded(view))

    def _is_own(self, view: SlotView) -> bool:
        return not view.origin or self.view.origin in ("", view.origin)

    def _follows(self, stranger: str, view: SlotView, now_s: float) -> bool:
        if stranger not in self._strangers:
            self._strangers.add(stranger)
            logger.warning(STRANGER_IGNORED, "cache", stranger)
        if self._suspicion is None:
            self._suspicion = _Suspicion(self._addresses.in_use(), now_s)
        return self._suspicion.follows(stranger, is_newer=view.version > self.view.version, now_s=now_s)

    def _adopt(self, view: SlotView) -> bool:
        if view.version <= self.view.version:
            return False
        listed = [node.address for node in view.nodes.values() if node.address]
        if self.view.version:
            self._addresses.replace(listed)
        else:  # it may be older than a view that was forgotten
            self._addresses.add(listed)
        self.view = view
        self._strangers.intersection_update(self._addresses.in_use())
        return True

    def _another(self, owner: str) -> str:
        """Each node in turn, but for the owner if there are others."""
        known = set(self._addresses.in_use())
        others = sorted(known - {owner} or known)
        self._turn += 1
        return others[self._turn % len(others)]


def _decoded(view: bytes) -> SlotView:
    if not view:
        raise InvalidInput(
            "view", "is missing", "pass on the `view` of the NotOwner error that the node raised"
        )
    return decode_slots(view)
