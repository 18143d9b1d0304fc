"""The events of a term, for listeners.

Each term has exactly one ELECTED, then any number of EXTENDED and JEOPARDY, then exactly one LOST or RELEASED (P24).
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from enum import StrEnum
from typing import TypeAlias

from incumbent.leadership.rules.lease import Reason


class EventKind(StrEnum):
    ELECTED = "elected"  # the term begins
    EXTENDED = "extended"  # a renewal was confirmed; the deadline moved
    JEOPARDY = "jeopardy"  # a renewal is overdue; this process still leads
    LOST = "lost"  # the term is over, and this process had not asked for it
    RELEASED = "released"  # the term is over because this process ended it


@dataclass(frozen=True, slots=True, kw_only=True)
class TermEvent:
    kind: EventKind
    election: str
    candidate: str
    token: int
    time_ns: int  # when it happened, on this host's suspend-aware clock
    pid: int
    deadline_ns: int  # on the same clock; the term is over by then, even if no event says so
    reason: Reason | None = None  # of LOST and RELEASED


Listener: TypeAlias = Callable[[TermEvent], None]


def announce_candidate(listener: Listener, election: str, candidate: str) -> None:
    """Call the listener's `add_candidate`, if it has one, so that it can report a candidate that has not led yet."""
    if (add_candidate := getattr(listener, "add_candidate", None)) is not None:
        add_candidate(election, candidate)
