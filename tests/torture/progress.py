"""Records when the progress rule applies during a failure run, and waits for work between faults."""

import asyncio

from incumbent.check.history import HistoryEvent, HistoryEventKind
from incumbent.demo.election.recorder import CLOCK


class ProgressLog:
    def __init__(self, bound_ns, last_work_ns):
        self.bound_ns = bound_ns
        self.events = list[HistoryEvent]()
        self._last_work_ns = last_work_ns

    def note(self, kind, **fields):
        self.events.append(HistoryEvent(HistoryEventKind(kind), CLOCK.now_ns(), 0, **fields))

    async def wait_for_work(self):
        """Faults follow each other faster than the bound, so without this wait the rule could never fail.

        Returns whether work was done in time.
        """
        began_ns = CLOCK.now_ns()
        while self._last_work_ns() <= began_ns:
            if CLOCK.now_ns() - began_ns > self.bound_ns:
                return False
            await asyncio.sleep(0.02)
        return True
