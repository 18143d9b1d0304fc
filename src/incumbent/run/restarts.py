"""`--restart`: how long to wait before COMMAND starts again."""

from typing import Final

from incumbent.system.backoff import Backoff

PAUSE_S_MIN: Final = 1.0
PAUSE_S_MAX: Final = 30.0
STEADY_S: Final = 30.0
"""A COMMAND that lived this long did not fail at its start."""
QUICK_MAX: Final = 5
"""After so many failures in a row this host gives up leadership: another one may be in better order."""


class Restarts:
    """Of one term."""

    def __init__(self) -> None:
        self._quick = 0
        self._backoff = Backoff(min_s=PAUSE_S_MIN, max_s=PAUSE_S_MAX)

    def pause_s(self, lived_s: float) -> float | None:
        """None: give up leadership, and stand last."""
        if lived_s >= STEADY_S:
            self._quick = 0
            self._backoff.reset()
        self._quick += 1
        if self._quick > QUICK_MAX:
            return None
        return self._backoff.next_s()
