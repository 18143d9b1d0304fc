"""Which addresses the client of a log, a cache ring or a standby uses, and which nodes it believes. PURE.

1. A client keeps its initial addresses, and those that its nodes currently list. It drops all others.
2. Any address can pass to another installation with the same name, such as a test copy. Each system has its own
   way to recognize such a *stranger*. The client neither believes it nor sends it requests.
3. A system that was restored or set up again looks like a stranger too. So the client follows one that has higher
   versions, once none of its own nodes has responded for `ALONE_S`.
"""

from collections.abc import Hashable, Iterable
from typing import Final

ALONE_S: Final = 5.0
"""Longer than a client takes to reconnect, so that a stranger can't win a race after a network failure."""
LEARNED_MAX: Final = 32
STRANGER_IGNORED: Final = (
    "%s: ignoring the node at %s, which belongs to another installation or was restored; "
    "if that address is retired, remove it from this client's addresses"
)


class NodeAddresses[A: Hashable]:
    """A client's initial addresses, and those that it has learned."""

    def __init__(self, initial: Iterable[A]) -> None:
        self.initial = tuple(initial)
        self._current = dict[A, None]()  # the newest last

    def in_use(self) -> list[A]:
        return list(dict.fromkeys((*self.initial, *self._current)))

    def replace(self, listed: Iterable[A]) -> None:
        """These are all the nodes, so other learned addresses are retired."""
        self._current = dict.fromkeys(listed)

    def add(self, listed: Iterable[A]) -> None:
        """These are some of the nodes. Beyond `LEARNED_MAX`, the address that was listed longest ago is dropped."""
        for address in listed:
            self._current.pop(address, None)
            self._current[address] = None
        self.replace(list(self._current)[-LEARNED_MAX:])


class NodeTrust[A: Hashable]:
    """Decides whether to follow a stranger.

    A new client can't know which installation is its own. Until the addresses in `untried` have had their first
    attempt, the higher versions win immediately.
    """

    def __init__(self, *, untried: Iterable[A] = ()) -> None:
        self._untried = set(untried)
        self._own = set[A]()
        self._alone_since_s = dict[A, float]()

    def is_own(self, address: A) -> bool:
        """Whether a node of the client's installation responds there."""
        return address in self._own

    def confirm(self, address: A) -> None:
        """A node of the client's installation responds there."""
        self._untried.discard(address)
        self._own.add(address)
        self._alone_since_s.clear()

    def lose(self, address: A) -> None:
        """Nothing responds there any more."""
        self._untried.discard(address)
        self._own.discard(address)
        self._alone_since_s.pop(address, None)

    def follows(self, stranger: A, *, is_newer: bool, now_s: float) -> bool:
        """Note a stranger's response. If the result is True, its installation is the client's own from now on."""
        is_first_attempt = stranger in self._untried
        self._untried.discard(stranger)
        self._own.discard(stranger)
        if not is_newer:
            return False
        if not is_first_attempt:
            if self._own:
                return False
            if now_s - self._alone_since_s.setdefault(stranger, now_s) < ALONE_S:
                return False
        self._own.clear()
        self.confirm(stranger)
        return True
