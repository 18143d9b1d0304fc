"""PURE. Computes which tick of a schedule is due, and what happens to missed ones.

Ticks are seconds since 1970, as a wall clock shows them. All processes must compute the same ones.
"""

import json
import math
from collections.abc import Callable
from dataclasses import dataclass
from enum import StrEnum
from typing import Final

from incumbent import durations
from incumbent._public import public
from incumbent.durations import Duration
from incumbent.errors import InvalidInput

TICKS_MAX: Final = 100_000
"""The upper limit of `missed_max`."""
SEARCH_STEPS_MAX: Final = 64
"""Halving any span of time this often leaves less than a float can show."""
JUST_BEFORE_S: Final = 0.001
"""Asking for the tick after a time this much earlier includes one at that time, even if the function rounds."""
EVERY_S_MIN: Final = 0.01

type Ticks = Callable[[float], float]
"""A function that returns the first tick after a Unix time, or infinity if there is none.

Its result must depend only on its argument.
"""


class Missed(StrEnum):
    """What happens to ticks that were not started on time."""

    SKIP = "skip"
    """Don't run them."""
    RUN_ONCE = "run_once"
    """Run only the latest one."""
    RUN_ALL = "run_all"
    """Run each of them, oldest first."""


@public("incumbent")
@dataclass(frozen=True, slots=True)
class Tick:
    """One scheduled run, as passed to the work of a `Schedule`."""

    at: float
    """When the run was due, in seconds since 1970."""
    missed: bool
    """Whether the run is starting late."""


@dataclass(frozen=True, slots=True)
class Mark:
    """A schedule's checkpoint. All ticks up to and including this one have been handled."""

    at: float
    """The tick's time, in seconds since 1970."""
    token: int
    """The fencing token of the leader that recorded it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Policy:
    """When a tick counts as missed, and what happens then. Times in seconds."""

    missed: Missed
    on_time: float
    missed_within: float | None
    missed_max: int

    def __post_init__(self) -> None:
        durations.seconds("on_time", self.on_time)
        if self.missed_within is not None:
            durations.seconds("missed_within", self.missed_within)
        if not 1 <= self.missed_max <= TICKS_MAX:
            raise InvalidInput("missed_max", f"is {self.missed_max}", f"pass a number from 1 to {TICKS_MAX}")

    @property
    def age_max(self) -> float:
        """A tick of this age is skipped."""
        if self.missed is Missed.SKIP:
            return self.on_time
        return math.inf if self.missed_within is None else max(self.on_time, self.missed_within)


def every(seconds: Duration) -> Ticks:
    """Return the multiples of `seconds` since 1970. Raises InvalidInput."""
    period_s = durations.seconds("every", seconds, EVERY_S_MIN)

    def following(after: float) -> float:
        number = after // period_s + 1
        # The product is rounded, so it may equal `after`.
        return number * period_s if number * period_s > after else (number + 1) * period_s

    return following


def next_after(ticks: Ticks, after: float) -> float:
    """Raises InvalidInput if `ticks` does not return a later time."""
    at = ticks(after)
    if not at > after:
        raise InvalidInput(
            "at", f"returned {at!r} as the tick after {after!r}", "return a later time, or infinity"
        )
    return at


def first_pending(ticks: Ticks, last: float, expected: float) -> float:
    """Return the first tick after `last`, apart from those before the one that the record has `expected`.

    Such earlier ticks only exist because a deployment has changed the times, so nobody has missed them.
    """
    first = next_after(ticks, last)
    if first >= expected or expected == math.inf:
        return max(first, expected)
    return next_after(ticks, max(last, expected - JUST_BEFORE_S))


def adapted_next(ticks: Ticks, last: float, expected: float, now: float, policy: Policy) -> float:
    """Return the tick that the record should expect. It only differs if a deployment has changed the times."""
    first = next_after(ticks, last)
    if first == expected:
        return expected
    if expected > now:
        return next_after(ticks, max(last, now - policy.on_time))
    if first < expected and first_pending(ticks, last, expected) > now:
        return _first_of_newest(ticks, first, now, 1)  # it stands in for the missed run, whose time is gone
    return expected


def due(ticks: Ticks, first: float, now: float, policy: Policy) -> Tick | None:
    """Return the tick to start now, if all before `first` are done, or None if none is due."""
    if first <= (too_old := now - policy.age_max):
        first = next_after(ticks, too_old)
    if first > now:
        return None
    if now - first < policy.on_time:
        return Tick(first, missed=False)
    if policy.missed is Missed.RUN_ALL:
        at = _first_of_newest(ticks, first, now - policy.on_time, policy.missed_max)
    else:
        at = _first_of_newest(ticks, first, now, 1)
    return Tick(at, missed=now - at >= policy.on_time)


def _first_of_newest(ticks: Ticks, first: float, until: float, wanted: int) -> float:
    """Return the oldest of the `wanted` newest ticks from `first` to `until`. A long outage can span millions."""
    before = math.nextafter(until, math.inf)
    if count_ticks(ticks, first, before, wanted + 1) <= wanted:
        return first
    too_early = first
    too_late = until
    at = first
    for _ in range(SEARCH_STEPS_MAX):
        middle = (too_early + too_late) / 2
        following = next_after(ticks, middle)
        count = count_ticks(ticks, following, before, wanted + 1)
        if count < wanted:
            too_late = middle
            continue
        at = following
        if count == wanted:
            break
        too_early = middle
    return at


def count_ticks(ticks: Ticks, first: float, before: float, most: int) -> int:
    """Count the ticks from `first`, which is one, up to but excluding `before`. Stops at `most`."""
    count, at = 0, first
    while at < before and count < most:
        count, at = count + 1, next_after(ticks, at)
    return count


def encode(mark: Mark, **details: object) -> bytes:
    """Encode the record, with `details` such as the next tick. The token is text, because JSON numbers lose bits above 2**53."""
    return json.dumps({"at": mark.at, "token": str(mark.token), **details}, separators=(",", ":")).encode()


def recorded_next(value: bytes) -> float:
    """Return when the record expects the next tick. It is minus infinity before release 0.3.0, which didn't store that."""
    following = json.loads(value).get("next", -math.inf)
    return math.inf if following is None else float(following)


def with_next(value: bytes, following: float) -> bytes:
    """Return the record with another next tick."""
    content = json.loads(value)
    content["next"] = following if following < math.inf else None
    return json.dumps(content, separators=(",", ":")).encode()


def decode(value: bytes) -> Mark:
    """Raises InvalidInput if the cell holds something else."""
    try:
        content = json.loads(value)
        return Mark(float(content["at"]), int(content["token"]))
    except (ValueError, KeyError, TypeError) as error:
        raise InvalidInput(
            "cell", "contains data that is not a schedule checkpoint", "use another name for the schedule"
        ) from error
