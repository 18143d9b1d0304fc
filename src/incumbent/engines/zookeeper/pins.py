"""Count the pins of conditional writes, which are the only ephemeral nodes of kazoo's session: see `cell_steps`."""

from typing import Final

from incumbent.engines.zookeeper.limits import listed_bytes

PINS_BYTES_MAX: Final = 1_000_000
"""ZooKeeper has to end this session in one transaction too: see `limits`."""


class Pins:
    """The pins that exist or may exist."""

    def __init__(self) -> None:
        self._paths = set[str]()
        self._bytes = 0

    def reserve(self, path: str) -> bool:
        """Returns False if there is no room for this pin."""
        size = listed_bytes([path])
        if self._bytes + size > PINS_BYTES_MAX:
            return False
        self._paths.add(path)
        self._bytes += size
        return True

    def release(self, path: str) -> None:
        """Call this only when the pin certainly doesn't exist."""
        if path in self._paths:
            self._paths.remove(path)
            self._bytes -= listed_bytes([path])
