"""The progress rule: while the engine is reachable and a candidate is available, work is done in time. PURE.

A stall is the time without work during which both conditions held. Work ends a stall. So does a fault,
because the election may then need a whole failover again. Time without a candidate only pauses the count:
otherwise clients that each live for less than the bound could fail for ever without breaking the rule.
"""

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from incumbent.check.history import OF_A_RESOURCE, OF_THE_ENGINE, HistoryEvent
from incumbent.check.history import HistoryEventKind as Kind

RETRIES_S: Final = 15.0
"""One request that hangs (10 s), the pauses before a retry and a new campaign (2 s each), and round trips."""
_FAULTS: Final = {Kind.KILLED, Kind.STOPPED, Kind.CONTINUED, *OF_THE_ENGINE}


def progress_bound_ns(ttl_s: float, release_delay_s: float, retries_s: float = RETRIES_S) -> int:
    """The promised bound. A dead holder's session expires, and a new client may have to watch it as long."""
    return round((2 * (ttl_s + release_delay_s) + retries_s) * 1e9)


@dataclass(frozen=True, slots=True)
class ElectionStall:
    duration_ns: int
    lines: tuple[int, int]  # of the events at its start and its end


def stalls(events: Sequence[HistoryEvent]) -> dict[str, list[ElectionStall]]:
    """Return the stalls of each election. `events` is the whole history, sorted by time.

    Work is an accepted write or, if no resource recorded anything for the election, an ACTING event.
    """
    with_resource = {event.election for event in events if event.kind in OF_A_RESOURCE}
    last_lines = {event.time_ns: event.line for event in events}
    faults = _CurrentFaults()
    counters = {
        name: _StallCounter(Kind.ACCEPTED if name in with_resource else Kind.ACTING, faults, last_lines)
        for name in {event.election for event in events if event.election}
    }
    # A fault only visits the elections that it can affect, or the cost would be faults times elections.
    active = set[str]()
    elections_of = defaultdict[str, set[str]](set)
    for event in events:
        faults.update(event)
        affected: Collection[str]
        if event.election:
            elections_of[event.process].add(event.election)
            affected = [event.election]
        elif event.kind in OF_THE_ENGINE:
            affected = list(active)
        else:  # the fault of a process outside an election excuses nothing there
            affected = active & elections_of[event.process]
        for name in affected:
            counters[name].update(event)
            if counters[name].is_idle:
                active.discard(name)
            else:
                active.add(name)
    for name in active:
        counters[name].end_stall(events[-1])
    return {name: counter.stalls for name, counter in counters.items()}


@dataclass(slots=True)
class _CurrentFaults:
    outages: int = 0
    stopped: set[str] = field(default_factory=set)

    def update(self, event: HistoryEvent) -> None:
        match event.kind:
            case Kind.STOPPED:
                self.stopped.add(event.process)
            case Kind.CONTINUED:
                self.stopped.discard(event.process)
            case Kind.OUTAGE:
                self.outages += 1
            case Kind.RECOVERED:
                self.outages = max(0, self.outages - 1)
            case _:
                pass


class _StallCounter:
    """Finds the stalls of one election. `last_lines` has the line of the history's last event at each time."""

    def __init__(self, work: Kind, faults: _CurrentFaults, last_lines: Mapping[int, int]) -> None:
        self.stalls = list[ElectionStall]()
        self._work = work
        self._faults = faults
        self._last_lines = last_lines
        self._available = set[str]()
        self._counting_since_ns: int | None = None  # None while no work can be expected
        self._duration_ns = 0
        self._first_line = 0

    @property
    def is_idle(self) -> bool:
        return not self._available and not self._duration_ns

    def update(self, event: HistoryEvent) -> None:
        """Apply an event of this election, or a fault that affects it. `faults` must already include it."""
        if event.kind is self._work or event.kind in _FAULTS:
            self.end_stall(event)
        else:
            self._count_until(event.time_ns)
        if event.kind is Kind.AVAILABLE:
            self._available.add(event.process)
        elif event.kind in (Kind.UNAVAILABLE, Kind.KILLED):
            self._available.discard(event.process)
        can_work = not self._faults.outages and not self._available <= self._faults.stopped
        self._counting_since_ns = event.time_ns if can_work else None

    def end_stall(self, event: HistoryEvent) -> None:
        self._count_until(event.time_ns)
        if self._duration_ns:
            self.stalls.append(ElectionStall(self._duration_ns, (self._first_line, event.line)))
            self._duration_ns = 0

    def _count_until(self, time_ns: int) -> None:
        if self._counting_since_ns is None:
            return
        if not self._duration_ns:
            self._first_line = self._last_lines[self._counting_since_ns]
        self._duration_ns += time_ns - self._counting_since_ns
