"""Keeps a reserve on a node's disk, because checkpoints and deletions need space too."""

import shutil
from contextlib import suppress
from pathlib import Path
from typing import Final

from incumbent.text import get_logger

logger = get_logger("incumbent.partitions")

RESERVE_BYTES_MAX: Final = 128 << 20
RECOVERED_RESERVES: Final = 1.25
"""The free space at which appends resume, so that leadership doesn't move with every checkpoint."""


class DiskSpace:
    def __init__(self, directory: Path) -> None:
        self.is_low = False  # appends are rejected
        self.unwritten = 0  # bytes of accepted records
        self._directory, self._free, self._reserve = directory, 0, 0
        self.measure()

    def measure(self) -> None:
        with suppress(OSError):  # the next write reports a broken disk
            total, _, self._free = shutil.disk_usage(self._directory)
            self._reserve = min(RESERVE_BYTES_MAX, total // 3)
        was_low, self.is_low = self.is_low, not self.has(RECOVERED_RESERVES if self.is_low else 1)
        if self.is_low and not was_low:
            logger.warning("the disk of %s is nearly full; set retention or add space", self._directory)

    def has(self, reserves: float, size: int = 0) -> bool:
        """Whether this multiple of the reserve would remain after another `size` bytes."""
        return not self._reserve or self._free - self.unwritten - size >= reserves * self._reserve
