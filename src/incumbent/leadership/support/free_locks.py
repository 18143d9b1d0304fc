"""Postpones the monitor of a lock that was free, because watching it takes more requests than the lock itself.

The lease doesn't depend on the monitor. The holder only learns later of an operator's command, so `evict --force` waits for it.
"""

from collections import OrderedDict
from collections.abc import Callable
from typing import Final

from incumbent.engines.api import Engine, count_lost_connections
from incumbent.leadership.support.engine_status import EngineStatus
from incumbent.system.timers import Timers

UNWATCHED_S: Final = 1.0
"""How long the holder of a lock that was free doesn't watch it."""
LOOK_S: Final = 0.05
"""How often a client with such a lock checks its connections meanwhile."""
RESPONSE_S_MAX: Final = 1.0
"""After a slower response to its join, it watches at once."""
WATCHED_AFTER_S: Final = RESPONSE_S_MAX + UNWATCHED_S
"""So every holder watches its lock this long after another process has seen its member."""


class FreeLocks:
    """Calls each function UNWATCHED_S after it was set, or earlier if a request fails or a connection is lost.

    The server may then have been replaced by one that doesn't know the holder.
    """

    def __init__(self, engine: Engine, status: EngineStatus) -> None:
        self._engine = engine
        self._status = status
        self._looks = Timers(LOOK_S)
        self._due_s = OrderedDict[Callable[[], object], float]()
        self._trouble = (0, status.disturbed_s)  # at the last look
        self._is_looking = False

    def set(self, begin: Callable[[], object]) -> None:
        self._due_s[begin] = self._status.now_s() + UNWATCHED_S
        self._look_again()

    def cancel(self, begin: Callable[[], object]) -> None:
        self._due_s.pop(begin, None)

    def _look_again(self) -> None:
        if self._due_s and not self._is_looking:
            self._is_looking = True
            self._looks.set(self._look)

    def _look(self) -> None:
        self._is_looking = False
        before = self._trouble
        self._trouble = (count_lost_connections(self._engine), self._status.disturbed_s)
        until_s = self._status.now_s() + (0 if self._trouble == before else UNWATCHED_S)
        while self._due_s and next(iter(self._due_s.values())) <= until_s:
            begin, _ = self._due_s.popitem(last=False)
            begin()
        self._look_again()
