"""PURE. Decodes an election's queue, and finds out which of its members may lead."""

from collections.abc import Sequence
from enum import StrEnum
from typing import NamedTuple

from incumbent.engines.api import Roster
from incumbent.leadership.state.control import Control, Successor, is_drained
from incumbent.leadership.state.member_value import CandidateInfo, read_member


class DecisionReason(StrEnum):
    """Why a candidate leads, waits or makes room. The values are stable."""

    FIRST = "first"  # it is first and may lead
    BEHIND = "behind"  # another candidate is in front
    PAUSED = "paused"  # no candidate begins to lead until an operator resumes the election
    DRAINED = "drained"  # an operator drained this candidate
    INELIGIBLE = "ineligible"  # its `eligible` says that it is not to lead
    OTHER_NAMED = "other_named"  # another one was named to lead next
    LESS_PREFERRED = "less_preferred"  # a candidate that may lead has a higher priority


class QueueEntry(NamedTuple):
    """One member of the queue, decoded."""

    id: str
    order: int
    candidate: str
    info: CandidateInfo | None  # None: a candidate of another library, which obeys no request
    value: bytes

    @property
    def priority(self) -> int:
        return 0 if self.info is None else self.info.priority

    @property
    def ended(self) -> str | None:
        """Why its term is over, if it only stays in the queue because its work is still running."""
        return None if self.info is None else self.info.ended


def queue_of(roster: Roster) -> tuple[QueueEntry, ...]:
    return tuple(QueueEntry(entry.id, entry.order, *read_member(entry)) for entry in roster.members)


def obstacle(one: QueueEntry, control: Control) -> DecisionReason | None:
    """Return why this candidate may not lead even if it is first. Nothing is known of another library's candidate."""
    if one.info is None:
        return None
    if is_drained(one.candidate, control):
        return DecisionReason.DRAINED
    return None if one.info.eligible else DecisionReason.INELIGIBLE


def named(queue: Sequence[QueueEntry], successor: Successor | None, control: Control) -> QueueEntry | None:
    """Return the member that an operator or a hand-over named to lead next, if it is still in the queue and may lead."""
    if successor is None:
        return None
    found = next((q for q in queue if (q.id, q.order) == (successor.id, successor.order)), None)
    return None if found is None or obstacle(found, control) else found


def possible_holder(queue: Sequence[QueueEntry]) -> QueueEntry | None:
    """Return the member whose work may be running: the first, unless it reports that it doesn't lead."""
    return next((q for q in queue[:1] if q.info is None or (q.info.eligible and not q.info.waits)), None)
