"""Compares APScheduler's triggers across processes, and continues one from a recorded run."""

import re
import time
from datetime import datetime
from typing import Any, Final

from apscheduler.triggers.calendarinterval import CalendarIntervalTrigger
from apscheduler.triggers.combining import AndTrigger, BaseCombiningTrigger
from apscheduler.triggers.cron import CronTrigger
from apscheduler.triggers.date import DateTrigger
from apscheduler.triggers.interval import IntervalTrigger

from incumbent.system.recent import Recent

START_DATES_MAX: Final = 10_000
"""How many start dates a scheduler remembers. Above that, it forgets those of the earliest jobs."""
BEFORE_IMPORT_S: Final = 5.0
"""A program may have created triggers this long before it imported this module."""
_IMPORTED_S: Final = time.monotonic()


def is_one_off(trigger: Any) -> bool:
    return isinstance(trigger, DateTrigger)


def runs_once(job: Any, now: datetime) -> bool:
    """Whether the job has exactly one run left, as has a cron job for a single date."""
    trigger = job.trigger
    # Calling any other trigger could change its state.
    if not isinstance(trigger, DateTrigger | CronTrigger | IntervalTrigger | CalendarIntervalTrigger):
        return False
    first = job.next_run_time if hasattr(job, "next_run_time") else trigger.get_next_fire_time(None, now)
    return first is not None and run_after(trigger, first.timestamp(), first) is None


def describe(trigger: Any) -> str:
    """Return a text that is equal in all processes that declare this schedule, whenever they started.

    Digests of it are stored, so it must not change between releases.
    """
    if isinstance(trigger, CronTrigger):
        return f"{trigger} {trigger.timezone}"
    if isinstance(trigger, IntervalTrigger):
        start = _fixed_start(trigger)
        phase = None if start is None else start % trigger.interval_length
        return f"interval {trigger.interval_length} {phase}"
    if isinstance(trigger, DateTrigger):
        return f"date {trigger.run_date.timestamp()}"
    if isinstance(trigger, CalendarIntervalTrigger):
        state = trigger.__getstate__()
        return f"calendarinterval {state['interval']} {state['time']} {trigger.timezone}"
    if isinstance(trigger, BaseCombiningTrigger):
        return f"{type(trigger).__name__} {[describe(each) for each in trigger.triggers]}"
    return re.sub(r" at 0x[0-9a-f]+", "", str(trigger))


def _fixed_start(trigger: Any) -> float | None:
    """Return the start date as a Unix time, unless it depends on when the trigger was created."""
    start = getattr(trigger, "start_date", None)
    if isinstance(start, datetime):
        # A trigger does not remember whether its start date is the default. Those read from a clock have
        # microseconds.
        return None if start.microsecond else start.timestamp()
    if isinstance(trigger, CalendarIntervalTrigger):
        return datetime.combine(trigger.start_date, datetime.min.time(), trigger.timezone).timestamp()
    return None


class DateRanges:
    """Checks times against the start and end dates of triggers, which `describe` leaves out.

    An interval without a start date gets one from the clock. That one must not count, or each restart would
    postpone the job. Triggers don't remember the difference, so the dates that a program gave are kept here.
    """

    def __init__(self) -> None:
        self._given = Recent[float, None](START_DATES_MAX)  # an ordered set

    def note(self, trigger: Any, *, has_start: bool | None) -> None:
        """Call it when a trigger is passed in. `has_start` is None if the program created the object."""
        if isinstance(trigger, BaseCombiningTrigger):
            for each in trigger.triggers:
                self.note(each, has_start=None)
        elif isinstance(trigger, IntervalTrigger) and _fixed_start(trigger) is None:
            if has_start is None:
                age_s = time.time() - (trigger.start_date - trigger.interval).timestamp()
                has_start = not -0.001 <= age_s <= time.monotonic() - _IMPORTED_S + BEFORE_IMPORT_S
            if has_start:
                self._given[trigger.start_date.timestamp()] = None

    def contains(self, trigger: Any, at: datetime) -> bool:
        if isinstance(trigger, BaseCombiningTrigger):
            combine = all if isinstance(trigger, AndTrigger) else any
            return combine(self.contains(each, at) for each in trigger.triggers)
        end = getattr(trigger, "end_date", None)
        if end is not None and (at if isinstance(end, datetime) else at.date()) > end:
            return False
        start = getattr(trigger, "start_date", None)
        is_given = isinstance(start, datetime) and (
            not isinstance(trigger, IntervalTrigger) or start.timestamp() in self._given
        )
        return at.timestamp() >= (start.timestamp() if start and is_given else _fixed_start(trigger) or 0.0)


def run_after(trigger: Any, last: float, now: datetime) -> datetime | None:
    """Return the run time that follows the one at the Unix time `last`."""
    zone = getattr(trigger, "timezone", now.tzinfo)
    # A cron trigger would repeat `last` if this host's clock has not reached it yet.
    now = datetime.fromtimestamp(max(now.timestamp(), last + 0.001), zone)
    following: datetime | None = trigger.get_next_fire_time(datetime.fromtimestamp(last, zone), now)
    return following
