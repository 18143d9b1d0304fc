"""Finds the keys that nobody takes because the workers have different lists.

Each worker could then leave a key to another. That usually ends once all have read the list again. If it doesn't, a worker
adopts the keys whose locks it has found free twice, and hands them to any other that wants them later.
"""

from collections.abc import Awaitable, Callable, Sequence
from itertools import chain, islice
from typing import Final

CHECKS_MAX: Final = 100
"""Keys in one round, apart from those that were free in the last."""


class OrphanSearch:
    """Leave enough time between two rounds for every worker to read the list."""

    def __init__(self, find_free: Callable[[Sequence[str]], Awaitable[set[str]]]) -> None:
        self._find_free = find_free
        self._checked = dict[str, None]()  # the oldest first
        self._free = set[str]()

    def interrupt(self) -> None:
        """Call this instead of a round while the workers agree."""
        self._free.clear()

    async def round(self, others: frozenset[str]) -> set[str]:
        """Return those to adopt, out of the listed keys that this worker doesn't have. New ones are checked first."""
        suspects = self._free & others
        self._checked = {key: None for key in self._checked if key in others}
        in_turn = chain(sorted(others - self._checked.keys()), self._checked)
        keys = sorted(suspects.union(islice(in_turn, CHECKS_MAX)))
        for key in keys:
            self._checked.pop(key, None)
            self._checked[key] = None
        free = await self._find_free(keys)
        self._free = free - suspects
        return free & suspects
