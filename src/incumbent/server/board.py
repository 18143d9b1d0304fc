"""Collects the state of this process's candidates for status pages. It can be read from any thread, without I/O."""

import threading
from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field

from incumbent.leadership.events import EventKind, TermEvent
from incumbent.ports import Clock
from incumbent.server.labels import NAMES_MAX, ElectionLabels
from incumbent.system.clock import BoottimeClock

HOLDING = (EventKind.ELECTED, EventKind.EXTENDED, EventKind.JEOPARDY)


@dataclass(frozen=True, slots=True)
class CandidateStatus:
    """A snapshot of one of this process's candidates."""

    election: str
    candidate: str
    leads: bool
    """Whether it leads. This is False once the deadline has passed, even if no event has reported the loss."""
    token: int
    """The token of the current or last term, or 0 before the first."""
    remaining_s: float
    """The seconds until the lease ends unless it is renewed, or 0 if the candidate doesn't lead."""
    jeopardy: bool
    """Whether it leads and a renewal is overdue."""
    terms: int
    """The number of terms so far."""
    renewals: int
    """The number of renewals during those terms."""
    ended: tuple[tuple[str, int], ...]
    """Sorted pairs of a reason and the number of terms that ended for that reason."""
    failed: int = 0
    """The number of terms whose work failed."""


@dataclass(slots=True)
class _Totals:
    token: int = 0
    failed: int = 0
    events: Counter[EventKind] = field(default_factory=Counter)
    ended: Counter[str] = field(default_factory=Counter)


class Board:
    """Collects the state of this process's candidates for the HTTP endpoints.

    Pass it as the listener of each election to report: ``cluster.election(name, listener=board)``. You can
    read it from any thread, and reading does no I/O.
    """

    def __init__(self, clock: Clock | None = None) -> None:
        self._clock = clock or BoottimeClock()
        self._lock = threading.Lock()
        self._labels = ElectionLabels(locks_max=NAMES_MAX)  # existing alerts may name a lock
        self._totals = defaultdict[tuple[str, str], _Totals](_Totals)  # by labels, which are bounded
        self._terms: dict[tuple[str, str], TermEvent] = {}  # the last event of each term that has not ended

    def add_candidate(self, election: str, candidate: str) -> None:
        """Report this candidate before its first term. `Cluster.election` calls this."""
        with self._lock:
            self._totals.setdefault(self._labels.of(election, candidate), _Totals())

    def __call__(self, event: TermEvent) -> None:
        """Handle an event of an election."""
        key = (event.election, event.candidate)
        with self._lock:
            totals = self._totals[self._labels.of(*key)]
            totals.token = event.token
            totals.events[event.kind] += 1
            if event.kind in HOLDING:
                self._terms[key] = event
            else:
                self._terms.pop(key, None)
                totals.ended[str(event.reason)] += 1
                totals.failed += event.error is not None

    def standings(self) -> Sequence[CandidateStatus]:
        """Return every candidate, sorted by election and name. Some are merged, to limit the number of metric
        labels.
        """
        now_ns = self._clock.now_ns()
        with self._lock:
            terms = {self._labels.of(*key): event for key, event in self._valid_terms(now_ns)}
            return [self._standing(key, terms.get(key), now_ns) for key in sorted(self._totals)]

    def leading(self) -> Sequence[CandidateStatus]:
        """Return every candidate that currently leads, without merging any."""
        now_ns = self._clock.now_ns()
        with self._lock:
            return [self._standing(key, event, now_ns) for key, event in self._valid_terms(now_ns)]

    def _valid_terms(self, now_ns: int) -> list[tuple[tuple[str, str], TermEvent]]:
        return sorted((key, event) for key, event in self._terms.items() if now_ns < event.deadline_ns)

    def _standing(self, key: tuple[str, str], term: TermEvent | None, now_ns: int) -> CandidateStatus:
        totals = self._totals.get(key) or _Totals()
        return CandidateStatus(
            *key,
            leads=term is not None,
            token=totals.token if term is None else term.token,
            remaining_s=0.0 if term is None else (term.deadline_ns - now_ns) / 1e9,
            jeopardy=term is not None and term.kind is EventKind.JEOPARDY,
            terms=totals.events[EventKind.ELECTED],
            renewals=totals.events[EventKind.EXTENDED],
            ended=tuple(sorted(totals.ended.items())),
            failed=totals.failed,
        )
