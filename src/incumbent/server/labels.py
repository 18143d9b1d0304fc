"""Limits the label values of metrics, because applications may use a new election name for every order."""

import threading
from typing import Final

from incumbent.leadership.state.shares import share_of

NAMES_MAX: Final = 200
OTHER: Final = "(other)"
SHARED_PREFIXES: Final = ("lock/", "semaphore/")


class ElectionLabels:
    """Gives the first NAMES_MAX candidates, and the first `locks_max` locks, labels of their own. Thread-safe."""

    def __init__(self, locks_max: int = 0) -> None:
        self._lock = threading.Lock()
        self._locks_max = locks_max
        self._elections = set[tuple[str, str]]()
        self._locks = set[tuple[str, str]]()  # counted apart, so that they can't displace elections

    def of(self, election: str, candidate: str = "") -> tuple[str, str]:
        """Return the labels `election` and `candidate`. The result for the same arguments never changes."""
        if (share := share_of(election)) not in (None, election):
            election = f"{share}/*"
        if election.startswith(SHARED_PREFIXES):
            known, limit, shared = self._locks, self._locks_max, election.partition("/")[0] + "/*"
        else:
            known, limit, shared = self._elections, NAMES_MAX, OTHER
        with self._lock:
            if len(known) < limit:
                known.add((election, candidate))
            return (election, candidate) if (election, candidate) in known else (shared, "")
