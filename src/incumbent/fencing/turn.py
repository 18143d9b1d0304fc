"""A lock with a timeout between the threads of one process."""

import threading
from contextlib import AbstractContextManager
from typing import Final

from incumbent.errors import EngineUnavailable, InvalidInput

WAIT_S: Final = 5.0
"""How long a write waits for another one by default."""
WAIT_MAX_S: Final = 3600.0


def check_wait(wait_s: float) -> float:
    """Raises InvalidInput for a wait that is negative, too long or not a number."""
    if not 0.0 <= wait_s <= WAIT_MAX_S:  # NaN compares false
        raise InvalidInput("wait_s", f"is {wait_s!r}", f"use 0 to {WAIT_MAX_S} seconds")
    return wait_s


class Turn:
    """Admits one thread at a time. Another thread than the one that entered may leave."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._lock = threading.Lock()

    def taken(self, wait_s: float) -> AbstractContextManager[None]:
        """Wait for the turn, which the caller's `with` block then ends.

        Raises EngineUnavailable if another write of this process does not end in time.
        """
        if not self._lock.acquire(timeout=wait_s):
            raise EngineUnavailable(
                f"{self._name}: another write through this fence did not finish in {wait_s} s; check for "
                "nested writes"
            )
        return self

    def __enter__(self) -> None:
        pass

    def __exit__(self, *_: object) -> None:
        self._lock.release()
