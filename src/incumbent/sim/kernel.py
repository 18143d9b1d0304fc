"""The queue of events, the clock and the random numbers of a simulated world. One event happens after another.

There is a separate stream of random numbers for each purpose. So leaving out one fault does not change the others, and a
failing run can be reduced.
"""

import heapq
from collections.abc import Callable
from random import Random
from typing import Any, Final

from incumbent.errors import invariant

START_NS: Final = 1_000_000_000_000
"""Not 0, to find code that takes 0 for "never"."""
_MASK: Final = (1 << 64) - 1
_PRIME: Final = 0x100000001B3


class Kernel:
    def __init__(self, seed: int, events_max: int) -> None:
        self.seed = seed
        self.now_ns = START_NS
        self.events = 0
        self.events_max = events_max  # a run that needs more events is going in circles
        self.digest = 0xCBF29CE484222325
        """A hash of everything that was mixed in. The same seed gives the same digest in every process."""
        self._queue: list[tuple[int, int, Callable[..., None], tuple[Any, ...]]] = []
        self._scheduled = 0

    def stream(self, concern: str) -> Random:
        """The random numbers for one purpose."""
        return Random(f"{self.seed}/{concern}")

    def after(self, delay_ns: int, call: Callable[..., None], *args: Any) -> None:
        """Schedule a call. Calls for the same moment keep the order in which they were scheduled."""
        self._scheduled += 1
        heapq.heappush(
            self._queue,
            (self.now_ns + delay_ns if delay_ns > 0 else self.now_ns, self._scheduled, call, args),
        )

    def run_one(self) -> None:
        """Move the clock to the next event, and run it. Raises InvariantViolated when there were too many events."""
        self.now_ns, _, call, args = heapq.heappop(self._queue)
        self.events += 1
        call(*args)
        if self.events > self.events_max:
            self._check_budget()

    def run_events(self, count: int) -> None:
        """Run this many events."""
        queue, pop = self._queue, heapq.heappop
        for _ in range(count):
            self.now_ns, _, call, args = pop(queue)
            call(*args)
        self.events += count
        self._check_budget()

    def run_until(self, time_ns: int) -> None:
        """Run all events that are due before `time_ns`."""
        while self._queue and self._queue[0][0] < time_ns:
            self.run_one()
        self.now_ns = max(self.now_ns, time_ns)

    def _check_budget(self) -> None:
        invariant(
            self.events <= self.events_max, "liveness: the budget of events is spent", events=self.events
        )

    def mix(self, *values: int) -> None:
        """Add values to the digest."""
        digest = self.digest
        for value in values:
            digest = (digest ^ value) * _PRIME & _MASK
        self.digest = digest
