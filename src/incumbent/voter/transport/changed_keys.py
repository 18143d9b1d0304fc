"""Collect the keys that wake a watch, for clients that want to know them. PURE."""

from collections.abc import Callable, Iterable
from typing import Final

KEYS_MAX: Final = 1024
"""Beyond this, the keys count as unknown, so a slow client costs little memory."""


class ChangedKeys:
    def __init__(self, is_visible: Callable[[bytes], bool] = lambda _: True) -> None:
        self._is_visible = is_visible
        self._keys: set[bytes] | None = set()

    def add(self, keys: Iterable[bytes] | None) -> None:
        """None means that any key may have changed."""
        if keys is not None and self._keys is not None:
            self._keys.update(filter(self._is_visible, keys))
            if len(self._keys) <= KEYS_MAX:
                return
        self._keys = None

    def take(self) -> tuple[bytes, ...] | None:
        """The keys since the last call, or None if they are unknown."""
        keys, self._keys = self._keys, set()
        return None if keys is None else tuple(keys)
