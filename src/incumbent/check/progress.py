"""The progress rule: while the engine is reachable and a candidate is available, work is done in time. PURE.

A stall is the time without work during which both conditions held. Work ends a stall. So does a fault,
because the election may then need a whole failover again. Time without a candidate only pauses the count:
otherwise clients that each live for less than the bound could fail for ever without breaking the rule.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from incumbent.check.history import OF_A_RESOURCE, OF_THE_ENGINE, HistoryEvent
from incumbent.check.history import HistoryEventKind as Kind

RETRIES_S: Final = 15.0
"""One request that hangs (10 s), the pauses before a retry and a new campaign (2 s each), and round trips."""
_PROCESS_FAULTS: Final = {Kind.KILLED, Kind.STOPPED, Kind.CONTINUED}


def progress_bound_ns(ttl_s: float, release_delay_s: float, retries_s: float = RETRIES_S) -> int:
    """The promised bound. A dead holder's session expires, and a new client may have to watch it as long."""
    return round((2 * (ttl_s + release_delay_s) + retries_s) * 1e9)


@dataclass(frozen=True, slots=True)
class ElectionStall:
    duration_ns: int
    lines: tuple[int, int]  # of the events at its start and its end


def stalls(events: Sequence[HistoryEvent], election: str) -> Iterator[ElectionStall]:
    """All stalls of one election. `events` is the whole history, sorted by time.

    Work is an accepted write or, if no resource recorded anything for this election, an ACTING event.
    """
    has_resource = any(event.kind in OF_A_RESOURCE and event.election == election for event in events)
    work = Kind.ACCEPTED if has_resource else Kind.ACTING
    conditions = _ProgressConditions()
    duration_ns = first_line = 0
    previous: HistoryEvent | None = None
    for event in events:
        if previous is not None and conditions.hold:
            first_line = first_line if duration_ns else previous.line
            duration_ns += event.time_ns - previous.time_ns
        previous = event
        if event.election not in ("", election):
            continue
        if duration_ns and (event.kind is work or conditions.is_fault(event)):
            yield ElectionStall(duration_ns, (first_line, event.line))
            duration_ns = 0
        conditions.update(event)
    if duration_ns:
        yield ElectionStall(duration_ns, (first_line, events[-1].line))


class _ProgressConditions:
    def __init__(self) -> None:
        self._outages = 0
        self._participants = set[str]()
        self._available = set[str]()
        self._stopped = set[str]()

    @property
    def hold(self) -> bool:
        return not self._outages and not self._available <= self._stopped

    def is_fault(self, event: HistoryEvent) -> bool:
        """Faults of processes outside this election excuse nothing."""
        if event.kind in _PROCESS_FAULTS:
            return event.process in self._participants
        return event.kind in OF_THE_ENGINE

    def update(self, event: HistoryEvent) -> None:
        if event.election:
            self._participants.add(event.process)
        match event.kind:
            case Kind.AVAILABLE:
                self._available.add(event.process)
            case Kind.UNAVAILABLE | Kind.KILLED:
                self._available.discard(event.process)
            case Kind.STOPPED:
                self._stopped.add(event.process)
            case Kind.CONTINUED:
                self._stopped.discard(event.process)
            case Kind.OUTAGE:
                self._outages += 1
            case Kind.RECOVERED:
                self._outages = max(0, self._outages - 1)
            case _:
                pass
