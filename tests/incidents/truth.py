"""What really happened in one election, from the candidates' own records. Times are wall-clock milliseconds."""

import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import NamedTuple

from incumbent.check.history import HistoryEvent, HistoryEventKind
from incumbent.check.leadership import judge
from incumbent.system.clock import BoottimeClock

CLOCK = BoottimeClock()
# The reading with the least delay between the two clocks.
EPOCH_NS = min(-CLOCK.now_ns() + time.time_ns() for _ in range(10))


def wall_ms(boot_ns: int) -> float:
    return (boot_ns + EPOCH_NS) / 1e6


def now_ms() -> float:
    return wall_ms(CLOCK.now_ns())


class RealTerm(NamedTuple):
    token: int
    candidate: str
    began_ms: float
    ended_ms: float
    """When it ended or its process was killed, and at the latest its lease deadline."""
    renewed_ms: float = 0
    """The last time that it is known to have reached the engine."""
    error: str | None = None


class ClockStep(NamedTuple):
    candidate: str
    at_ms: float
    wrong_by_ms: float


@dataclass(frozen=True)
class Truth:
    terms: Sequence[RealTerm]
    worked_ms: Sequence[float] = ()
    faults_ms: Sequence[float] = ()
    """When a fault began or ended. The election may need a whole failover after each."""
    steps: Sequence[ClockStep] = ()

    @classmethod
    def of(
        cls,
        events: Sequence[HistoryEvent],
        *,
        errors: Mapping[int, str] | None = None,
        faults_ms: Sequence[float] = (),
        steps: Sequence[ClockStep] = (),
    ) -> Truth:
        """`events` are sorted by time, and `errors` has the type of each exception by its term's token."""
        renewed = {e.token: wall_ms(e.time_ns) for e in events if e.kind is HistoryEventKind.EXTENDED}
        terms = [
            RealTerm(
                one.token,
                one.candidate,
                wall_ms(one.start_ns),
                wall_ms(one.end_ns),
                renewed.get(one.token, 0),
                (errors or {}).get(one.token),
            )
            for one in judge(events).leaderships
        ]
        worked_ms = [wall_ms(e.time_ns) for e in events if e.kind is HistoryEventKind.ACTING]
        return cls(terms, worked_ms, faults_ms, steps)

    @property
    def longest_gap_ms(self) -> float:
        return max((after.began_ms - before.ended_ms for before, after in pairwise(self.terms)), default=0)

    def is_quiet(self, from_ms: float, until_ms: float) -> bool:
        """Whether nobody worked in this period, and no fault began or ended."""
        return not any(from_ms <= at_ms <= until_ms for at_ms in (*self.worked_ms, *self.faults_ms))

    def clock_errors(self, term: RealTerm, until_ms: float) -> set[float]:
        """Each amount by which the wall clock of a term's host was wrong between its start and `until_ms`."""
        own = [step for step in self.steps if step.candidate == term.candidate and step.at_ms <= until_ms]
        earlier = [0, *(step.wrong_by_ms for step in own if step.at_ms < term.began_ms)]
        return {earlier[-1], *(step.wrong_by_ms for step in own if step.at_ms >= term.began_ms)}
