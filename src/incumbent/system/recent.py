"""A dictionary of bounded size. PURE."""

from collections import OrderedDict


class Recent[K, V](OrderedDict[K, V]):
    """Keeps the `limit` keys that were assigned most recently. Reading a key doesn't refresh it."""

    def __init__(self, limit: int) -> None:
        super().__init__()
        self._limit = limit

    def __setitem__(self, key: K, value: V) -> None:
        super().__setitem__(key, value)
        self.move_to_end(key)
        if len(self) > self._limit:
            del self[next(iter(self))]
