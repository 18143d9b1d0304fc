"""Collects the state of this process's candidates for status pages. It can be read from any thread, without I/O."""

from __future__ import annotations

import threading
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass

from incumbent.leadership.events import EventKind, TermEvent
from incumbent.ports import Clock
from incumbent.system.clock import BoottimeClock

HOLDING = (EventKind.ELECTED, EventKind.EXTENDED, EventKind.JEOPARDY)


@dataclass(frozen=True, slots=True)
class CandidateStatus:
    """The state of one candidate of this process at one moment."""

    election: str
    candidate: str
    leads: bool  # by the clock: False from the deadline on, even if no event reported the loss
    token: int  # of the present or the last term of leadership
    remaining_s: float  # until the lease ends if no renewal succeeds; 0 if it does not lead
    jeopardy: bool
    terms: int  # terms of leadership so far
    renewals: int  # renewals during these terms
    ended: tuple[tuple[str, int], ...]  # reason → number of terms that ended for it, sorted


class Board:
    """Pass it as `listener` to the elections that it should report: ``cluster.election(name, listener=board)``."""

    def __init__(self, clock: Clock | None = None) -> None:
        self._clock = clock or BoottimeClock()
        self._lock = threading.Lock()
        self._last: dict[tuple[str, str], TermEvent] = {}
        self._counts: Counter[tuple[str, str, EventKind]] = Counter()
        self._ended: Counter[tuple[str, str, str]] = Counter()

    def __call__(self, event: TermEvent) -> None:
        """Handle an event of an election."""
        key = (event.election, event.candidate)
        with self._lock:
            self._last[key] = event
            self._counts[*key, event.kind] += 1
            if event.kind not in HOLDING:
                self._ended[*key, str(event.reason)] += 1

    def standings(self) -> Sequence[CandidateStatus]:
        """Every candidate that has led at least once, sorted by election and candidate."""
        now_ns = self._clock.now_ns()
        with self._lock:
            return [self._standing(key, event, now_ns) for key, event in sorted(self._last.items())]

    def _standing(self, key: tuple[str, str], event: TermEvent, now_ns: int) -> CandidateStatus:
        leads = event.kind in HOLDING and now_ns < event.deadline_ns
        ended = tuple(
            sorted((reason, n) for (*whose, reason), n in self._ended.items() if tuple(whose) == key)
        )
        return CandidateStatus(
            *key,
            leads=leads,
            token=event.token,
            remaining_s=max(0, event.deadline_ns - now_ns) / 1e9 if leads else 0.0,
            jeopardy=leads and event.kind is EventKind.JEOPARDY,
            terms=self._counts[*key, EventKind.ELECTED],
            renewals=self._counts[*key, EventKind.EXTENDED],
            ended=ended,
        )
