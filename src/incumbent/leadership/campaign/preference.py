"""PURE. The rules for who leads next: lead, wait, or make room.

- Only the first member of the queue may lead. So a preference can do one thing: a less preferred candidate leaves and joins again
  at the end. No candidate is ever put in front, so tokens always rise.
- A candidate that may not lead (drained, not eligible) makes room only for one behind it that may. If no candidate may lead, all
  stay where they are, and none moves in circles.
- A candidate makes room only for a strictly higher priority, so equals never change places.
- A leader makes room for a higher priority only after it has led for `preempt_delay`, so there is at most one pre-emption in each
  such period.

The arguments are the queue at one revision, the operators' settings, and times. The result is a decision with a reason.
`candidate_policy` and `leader_policy` carry it out.
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

import msgspec

from incumbent._public import public
from incumbent.durations import SECONDS_MAX
from incumbent.errors import InvalidInput
from incumbent.leadership.core.lease import NS_PER_S
from incumbent.leadership.reasons import Reason
from incumbent.leadership.results import ResultCode
from incumbent.leadership.state.control import Control, is_drained
from incumbent.leadership.state.member_value import PRIORITY_MAX
from incumbent.leadership.state.queue import DecisionReason, QueueEntry, named, obstacle

YIELDS_MAX: Final = 3
"""After making room for a higher priority this often in a row, the first candidate leads. Otherwise a preferred candidate that
never leads could leave the election without a leader."""


@public("incumbent")
@dataclass(frozen=True, slots=True, kw_only=True)
class Preference:
    """Rules for which candidate should lead. With the defaults, no candidate is preferred.

    Args:
        priority: Of the eligible candidates, the one with the highest priority leads next.
        eligible: A function that returns whether this candidate can currently become the leader. It is called
            on the event loop before each election, and must not block. It doesn't end a running term.
        preempt_delay: The seconds after which this leader yields to a candidate with a higher priority, or
            None to never yield. Use the same value for all candidates.
        stickiness: Another candidate's priority must exceed this leader's by more than this amount to replace
            it.
        warm_up: An async function that is awaited before this candidate takes over in a handover, while the
            old leader still works. If it fails or times out, the old leader continues.
        tags: Labels that observers see, such as a zone or version.

    Raises:
        InvalidInput: A number is out of range, or a tag is not a string.
    """

    priority: int = 0
    eligible: Callable[[], bool] | None = None
    preempt_delay: float | None = None
    stickiness: int = 0
    warm_up: Callable[[], Awaitable[object]] | None = None
    tags: Mapping[str, str] = field(default_factory=dict)

    def __post_init__(self) -> None:
        if not -PRIORITY_MAX <= self.priority <= PRIORITY_MAX:
            raise InvalidInput(
                "priority", f"is {self.priority}", f"use a number from -{PRIORITY_MAX} to {PRIORITY_MAX}"
            )
        if self.stickiness < 0:
            raise InvalidInput("stickiness", f"is {self.stickiness}", "use 0 or more")
        if self.preempt_delay is not None and not 0 < self.preempt_delay <= SECONDS_MAX:
            raise InvalidInput(
                "preempt_delay",
                f"is {self.preempt_delay}",
                f"use more than 0 and at most {SECONDS_MAX:g} seconds, or None",
            )
        try:
            msgspec.convert(dict(self.tags), dict[str, str])
        except msgspec.ValidationError as error:
            raise InvalidInput(
                "tags", f"must be strings: {error}", "pass a mapping of strings to strings"
            ) from error


class Lead(NamedTuple):
    code: DecisionReason = DecisionReason.FIRST


class KeepPlace(NamedTuple):
    code: DecisionReason
    at_ns: int | None = None  # look again at this time, even if nothing changes


class Yield(NamedTuple):
    code: DecisionReason
    to: str  # the candidate for which room is made


REASONS: Final[Mapping[DecisionReason, Reason]] = {
    DecisionReason.DRAINED: Reason.DRAINED,
    DecisionReason.OTHER_NAMED: Reason.HANDED_OVER,
    DecisionReason.LESS_PREFERRED: Reason.PREEMPTED,
}
"""Why the term of a leader that makes room is over."""


def decide_as_first(
    queue: Sequence[QueueEntry], me: QueueEntry, control: Control, *, yielded: int = 0
) -> Lead | KeepPlace | Yield:
    """Decide for a candidate that is first and does not lead yet. `yielded`: how often in a row it made room for a higher
    priority."""
    if control.paused is not None:
        return KeepPlace(DecisionReason.PAUSED)
    able = [q for q in queue if q != me and obstacle(q, control) is None]
    mine = obstacle(me, control)
    if mine is not None:
        return Yield(mine, able[0].candidate) if able else KeepPlace(mine)
    chosen = named(queue, control.successor, control)
    if chosen is not None:
        return Lead() if chosen == me else Yield(DecisionReason.OTHER_NAMED, chosen.candidate)
    best = max(able, key=lambda q: q.priority, default=me)
    if best.priority > me.priority and yielded < YIELDS_MAX:
        return Yield(DecisionReason.LESS_PREFERRED, best.candidate)
    return Lead()


def decide_as_waiting(queue: Sequence[QueueEntry], me: QueueEntry, control: Control) -> KeepPlace | Yield:
    """Decide for a candidate with others in front: does it make room for one behind it now, so that that one is next when the
    leader ends?"""
    if control.paused is not None:
        return KeepPlace(DecisionReason.BEHIND)
    behind = [q for q in queue if q.order > me.order and obstacle(q, control) is None]
    chosen = named(queue, control.successor, control)
    if chosen is not None:
        return (
            Yield(DecisionReason.OTHER_NAMED, chosen.candidate)
            if chosen in behind
            else KeepPlace(DecisionReason.BEHIND)
        )
    if behind and obstacle(me, control) is None:
        best = max(behind, key=lambda q: q.priority)
        if best.priority > me.priority:
            return Yield(DecisionReason.LESS_PREFERRED, best.candidate)
    return KeepPlace(DecisionReason.BEHIND)


def decide_as_leader(
    queue: Sequence[QueueEntry],
    me: QueueEntry,
    control: Control,
    preference: Preference,
    *,
    elected_ns: int,
    now_ns: int,
) -> Lead | KeepPlace | Yield:
    """Decide for a leader: does it make room? A KeepPlace says when to look again. In a pause a leader always goes on, because no
    candidate could follow."""
    if control.paused is not None:
        return Lead()
    able = [q for q in queue if q != me and obstacle(q, control) is None]
    if is_drained(me.candidate, control):
        # Also if no candidate follows: an operator drains a candidate to switch it off.
        return Yield(DecisionReason.DRAINED, able[0].candidate if able else "")
    chosen = named(queue, control.successor, control)
    if (
        chosen is not None
        and chosen != me
        and control.successor is not None
        and not control.successor.handover
    ):
        return Yield(DecisionReason.OTHER_NAMED, chosen.candidate)
    # Another library's candidate has no priority, so no leader stops for it.
    best = max((q for q in able if q.info is not None), key=lambda q: q.priority, default=me)
    if preference.preempt_delay is None or best.priority <= me.priority + preference.stickiness:
        return Lead()
    due_ns = elected_ns + round(preference.preempt_delay * NS_PER_S)
    return (
        Yield(DecisionReason.LESS_PREFERRED, best.candidate)
        if now_ns >= due_ns
        else KeepPlace(DecisionReason.LESS_PREFERRED, due_ns)
    )


def successor_of(
    queue: Sequence[QueueEntry], me: QueueEntry, control: Control, to: str | None
) -> QueueEntry | ResultCode:
    """Return the candidate to which leader `me` can hand over: the first of that name, or the one with the highest priority.
    Otherwise, why there is none."""
    if control.paused is not None:
        return ResultCode.PAUSED
    others = [q for q in queue if q != me and to in (None, q.candidate)]
    able = [q for q in others if obstacle(q, control) is None]
    if not able:
        return ResultCode.UNABLE if others else ResultCode.NO_CANDIDATE
    chosen = max(able, key=lambda q: q.priority)
    between = [q for q in queue if me.order < q.order < chosen.order]
    return ResultCode.FOREIGN if any(q.info is None for q in between) else chosen
