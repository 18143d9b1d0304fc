"""Limits the label values of metrics, because applications may use a new election name for every order."""

from __future__ import annotations

import threading
from typing import Final

NAMES_MAX: Final = 200
OTHER: Final = "(other)"
SHARED_PREFIXES: Final = ("lock/", "semaphore/")


class ElectionLabels:
    """Gives the first NAMES_MAX candidates labels of their own. All locks share one. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._known = set[tuple[str, str]]()

    def of(self, election: str, candidate: str = "") -> tuple[str, str]:
        """Return the labels `election` and `candidate`. The result for the same arguments never changes."""
        if election.startswith(SHARED_PREFIXES):
            return election.partition("/")[0] + "/*", ""
        with self._lock:
            if len(self._known) < NAMES_MAX:
                self._known.add((election, candidate))
            return (election, candidate) if (election, candidate) in self._known else (OTHER, "")
