"""Exponential backoff between the attempts of an operation."""

from typing import Final
lazy from random import Random

from incumbent.system import unmocked

BACKOFF_MIN_S: Final = 0.05
BACKOFF_MAX_S: Final = 2.0


class Backoff:
    """Pauses that start at `min_s` and double up to `max_s`.

    With `rng`, each pause is drawn from the upper half of its range, so that clients do not retry in step. It takes
    exactly one draw: the simulator's seeds depend on that.
    """

    def __init__(
        self, rng: Random | None = None, *, min_s: float = BACKOFF_MIN_S, max_s: float = BACKOFF_MAX_S
    ) -> None:
        self._rng = rng
        self._min_s = min_s
        self._max_s = max_s
        self._pause_s = min_s

    def next_s(self) -> float:
        """Return the next pause, for a caller that waits in its own way."""
        pause_s = self._pause_s
        self._pause_s = min(2 * pause_s, self._max_s)
        return pause_s if self._rng is None else self._rng.uniform(pause_s / 2, pause_s)

    async def pause(self) -> None:
        await unmocked.sleep(self.next_s())

    def reset(self) -> None:
        self._pause_s = self._min_s
