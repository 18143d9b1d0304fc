"""Records refused writes. Each one shows that a former leader still acted after its term."""

import threading
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final

from incumbent.errors import StaleToken
from incumbent.fencing.rule import HighestToken
from incumbent.system import callbacks
from incumbent.system.clock import BoottimeClock
from incumbent.text import get_logger

logger = get_logger(__name__)

REFUSALS_KEPT_MAX: Final = 64


@dataclass(frozen=True, slots=True)
class Refusal:
    """One refused write. `holder` and `highest_holder` are "" if they are not known."""

    name: str
    token: int
    highest: int
    holder: str
    highest_holder: str
    time_ns: int  # of this host's clock that counts suspend

    def event(self) -> dict[str, object]:
        """One line of a history, as `incumbent check` reads it. Tokens are text: JSON readers with doubles lose bits."""
        return {
            "event": "refused",
            "time_ns": self.time_ns,
            "election": self.name,
            "token": str(self.token),
            "highest": str(self.highest),
        }


OnRefused = Callable[[Refusal], None]


class Refusals:
    """The refusals of one fence object. (`Fence.refused` counts those of all processes.) Safe for threads."""

    def __init__(self, name: str, on_refused: OnRefused | None) -> None:
        self._name = name
        self._on_refused = on_refused
        self._clock = BoottimeClock()
        self._lock = threading.Lock()
        self._latest: deque[Refusal] = deque(maxlen=REFUSALS_KEPT_MAX)
        self._count = 0

    @property
    def count(self) -> int:
        return self._count

    @property
    def latest(self) -> Sequence[Refusal]:
        """The last REFUSALS_KEPT_MAX refusals, the oldest first."""
        with self._lock:
            return tuple(self._latest)

    def refuse(self, token: int, holder: str, seen: HighestToken) -> StaleToken:
        """Record a refusal, and call `on_refused`. Returns the error to raise."""
        refusal = Refusal(self._name, token, seen.token, holder, seen.holder, self._clock.now_ns())
        with self._lock:
            self._count += 1
            self._latest.append(refusal)
        if self._on_refused is not None:
            try:
                callbacks.call("on_refused", self._on_refused, refusal)
            except Exception:  # an error in the callback does not change the refusal
                logger.exception("on_refused of the fence %r failed", self._name)
        return StaleToken(self._name, token, seen.token, holder, seen.holder)
