"""PURE. Computes which tick of a schedule is due, and what happens to missed ones.

Ticks are seconds since 1970, as a wall clock shows them. All processes must compute the same ones.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import dataclass
from enum import StrEnum
from typing import Final, TypeAlias

from incumbent import durations
from incumbent.durations import Duration
from incumbent.errors import InvalidInput

TICKS_MAX: Final = 100_000
"""At most this many ticks are examined at a time."""
EVERY_S_MIN: Final = 0.01

Ticks: TypeAlias = Callable[[float], float]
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
    missed_within: float
    missed_max: int

    def __post_init__(self) -> None:
        for field in ("on_time", "missed_within"):
            object.__setattr__(self, field, durations.seconds(field, getattr(self, field)))
        if not 1 <= self.missed_max <= TICKS_MAX:
            raise InvalidInput("missed_max", f"is {self.missed_max}", f"pass a number from 1 to {TICKS_MAX}")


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


def due(ticks: Ticks, last: float, now: float, policy: Policy) -> Tick | None:
    """Return the tick to start now, if those up to `last` are done, or None if none is due.

    Raises InvalidInput if more than TICKS_MAX are due.
    """
    # Search from the oldest tick that may still be run.
    back_s = policy.on_time if policy.missed is Missed.SKIP else max(policy.on_time, policy.missed_within)
    found = list[Tick]()
    at = next_after(ticks, max(last, now - back_s))
    while at <= now:
        if len(found) == TICKS_MAX:
            raise InvalidInput(
                "missed_within", f"covers more than {TICKS_MAX} ticks", "use a shorter duration"
            )
        found.append(Tick(at, missed=now - at >= policy.on_time))
        at = next_after(ticks, at)
    late = sum(tick.missed for tick in found)
    if policy.missed is Missed.RUN_ONCE and late:
        return found[-1]
    if policy.missed is Missed.RUN_ALL:
        del found[: max(0, late - policy.missed_max)]
    return found[0] if found else None


def count_ticks(ticks: Ticks, first: float, before: float, most: int) -> int:
    """Count the ticks from `first`, which is one, up to but excluding `before`. Stops at `most`."""
    count, at = 0, first
    while at < before and count < most:
        count, at = count + 1, next_after(ticks, at)
    return count


def encode(mark: Mark, **details: object) -> bytes:
    """Encode the record, with `details` that only listings read. The token is text, because JSON numbers lose bits above 2**53."""
    return json.dumps({"at": mark.at, "token": str(mark.token), **details}, separators=(",", ":")).encode()


def decode(value: bytes) -> Mark:
    """Raises InvalidInput if the cell holds something else."""
    try:
        content = json.loads(value)
        return Mark(float(content["at"]), int(content["token"]))
    except (ValueError, KeyError, TypeError) as error:
        raise InvalidInput(
            "cell", "contains data that is not a schedule checkpoint", "use another name for the schedule"
        ) from error
