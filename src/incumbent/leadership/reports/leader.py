"""PURE. Finds out who leads, and who waits, from an election's queue."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from enum import Enum
from typing import Final, Literal

from incumbent._public import public
from incumbent.engines.api import Roster
from incumbent.leadership.state.control import NOTHING_SAID, Control
from incumbent.leadership.state.history import Record, is_open
from incumbent.leadership.state.queue import DecisionReason, QueueEntry, obstacle, queue_of


@public("incumbent")
@dataclass(frozen=True, slots=True)
class Leader:
    """The leader, as an observer sees it."""

    candidate: str
    token: int
    """The fencing token, or 0 for another library's candidate that has none."""
    value: bytes = b""
    """The value passed to `Election.campaign` or `Election.proclaim`."""


@public("incumbent")
class Unknown(Enum):
    """The type of `UNKNOWN`."""

    UNKNOWN = "unknown"

    def __bool__(self) -> Literal[False]:
        return False


UNKNOWN: Final = Unknown.UNKNOWN
"""Means that the engine is unreachable, so the leader is unknown. None, in contrast, means that there is no
leader.

Both are falsy, so test with ``is UNKNOWN``.
"""

Sighting = Leader | Unknown | None
"""The result of `Election.leader`: a `Leader`, None or `UNKNOWN`."""


@public("incumbent")
@dataclass(frozen=True, slots=True, kw_only=True)
class Candidate:
    """One candidate in an election's queue."""

    candidate: str
    position: int
    """The position in the queue, starting at 1."""
    leads: bool
    priority: int
    eligible: bool
    """The result of the candidate's own `Preference.eligible` function."""
    drained: bool
    """Whether an operator has drained it."""
    ours: bool
    """False for another library's candidate, which ignores operators' requests."""
    value: bytes
    tags: dict[str, str] = field(default_factory=dict)
    ended: str | None = None
    """The `Reason`, while its term is over but its work is still running. Nobody else can lead until that stops."""


@public("incumbent")
@dataclass(frozen=True, slots=True, kw_only=True)
class ElectionStatus:
    """A snapshot of an election, as returned by `Operations.present`."""

    leader: Leader | None
    candidates: tuple[Candidate, ...]
    control: Control


def find_leader(
    queue: Sequence[QueueEntry], token: int | None, control: Control, records: tuple[Record, ...]
) -> QueueEntry | None:
    """Return the queue's leader, or None.

    The first member leads, unless it reports that its term is over. In a pause, or while it is drained, a first member may also be one that does not begin. It leads only
    if the history has its beginning. Another library's candidate obeys no pause and needs no token.
    """
    if not queue:
        return None
    first = queue[0]
    if first.info is None:
        return first
    if token is None or first.ended:
        return None
    if needs_history(queue, control) and not is_open(records, token):
        return None
    return first


def has_begun(first: QueueEntry, token: int | None, records: tuple[Record, ...]) -> bool:
    """Return whether the first member has shown that it leads. A dead candidate can become first too.

    Another library's candidate has no way to show it.
    """
    if first.info is None or first.info.since_ms is not None:
        return True
    return token is not None and is_open(records, token)


def needs_history(queue: Sequence[QueueEntry], control: Control) -> bool:
    """Return whether the first member may be one that does not begin. Then only the history shows whether it leads."""
    if not queue or queue[0].info is None:
        return False
    return control.paused is not None or obstacle(queue[0], control) is not None


def is_unsettled(roster: Roster, control: Control, records: tuple[Record, ...]) -> bool:
    """Whether the first member may lead or not, and is about to say which.

    Example: it begins to lead, and a moment later an operator pauses the election. Until its record is in the history, it looks
    like a candidate that was first only after the pause, and does not begin. That one says `waits`.
    """
    queue = queue_of(roster)
    return (
        needs_history(queue, control)
        and roster.token is not None
        and queue[0].info is not None
        and queue[0].info.eligible  # a leader is: it says so before it begins
        and not (queue[0].info.waits or queue[0].ended)
        and all(record.token != roster.token for record in records)
    )


def leader_of(
    roster: Roster, control: Control = NOTHING_SAID, records: tuple[Record, ...] = ()
) -> Leader | None:
    """Return the leader, or None."""
    first = find_leader(queue_of(roster), roster.token, control, records)
    return None if first is None else Leader(first.candidate, roster.token or 0, first.value)


def candidates_of(roster: Roster, control: Control, records: tuple[Record, ...]) -> tuple[Candidate, ...]:
    """Return all candidates in the queue's order."""
    queue = queue_of(roster)
    leader = find_leader(queue, roster.token, control, records)
    return tuple(
        Candidate(
            candidate=one.candidate,
            position=position,
            leads=one == leader,
            priority=one.priority,
            eligible=obstacle(one, NOTHING_SAID) is not DecisionReason.INELIGIBLE,
            drained=obstacle(one, control) is DecisionReason.DRAINED,
            ours=one.info is not None,
            value=one.value,
            tags={} if one.info is None else one.info.tags,
            ended=one.ended,
        )
        for position, one in enumerate(queue, 1)
    )
