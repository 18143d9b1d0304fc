"""The events of a term, for listeners.

Each term has exactly one ELECTED, then any number of EXTENDED and JEOPARDY, then exactly one LOST or RELEASED.
"""

from collections.abc import Callable
from dataclasses import dataclass
from enum import StrEnum

from incumbent._public import public
from incumbent.leadership.reasons import Reason


@public("incumbent")
class EventKind(StrEnum):
    """The kind of a `TermEvent`.

    Each term has one `ELECTED`, any number of `EXTENDED` and `JEOPARDY`, and finally one `LOST` or
    `RELEASED`.
    """

    ELECTED = "elected"
    """The term has begun."""
    EXTENDED = "extended"
    """A renewal was confirmed, and the deadline has moved."""
    JEOPARDY = "jeopardy"
    """A renewal is overdue, but this process still leads."""
    LOST = "lost"
    """The term ended involuntarily."""
    RELEASED = "released"
    """This process ended the term."""


@public("incumbent")
@dataclass(frozen=True, slots=True, kw_only=True)
class TermEvent:
    """An event in a term, as passed to an election's `listener`."""

    kind: EventKind
    election: str
    candidate: str
    token: int
    time_ns: int
    """When it happened, on this host's monotonic clock that includes time spent suspended."""
    pid: int
    deadline_ns: int
    """The term's deadline on the same clock. The term is over by then, even if no event reports it."""
    reason: Reason | None = None
    """Why the term ended, for `LOST` and `RELEASED` events."""
    error: str | None = None
    """If the term ended because its work failed: the exception's type, or ``"exit code N"``."""
    finished: bool = False
    """Whether the term ended because its work returned, rather than failing or being stopped."""
    idle_after: bool = False
    """Whether a one-off job has finished, so that no further leader is expected."""


type Listener = Callable[[TermEvent], None]
"""The type of an election's `listener`: a function that takes a `TermEvent`."""


def announce_candidate(listener: Listener, election: str, candidate: str) -> None:
    """Call the listener's `add_candidate`, if it has one, so that it can report a candidate that has not led yet."""
    if (add_candidate := getattr(listener, "add_candidate", None)) is not None:
        add_candidate(election, candidate)
