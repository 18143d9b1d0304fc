"""Compares APScheduler's triggers across processes, and continues one from a recorded run."""

from __future__ import annotations

import re
from datetime import datetime, time
from typing import Any

from apscheduler.triggers.calendarinterval import CalendarIntervalTrigger
from apscheduler.triggers.combining import BaseCombiningTrigger
from apscheduler.triggers.cron import CronTrigger
from apscheduler.triggers.date import DateTrigger
from apscheduler.triggers.interval import IntervalTrigger


def is_one_off(trigger: Any) -> bool:
    return isinstance(trigger, DateTrigger)


def describe(trigger: Any) -> str:
    """Return a text that is equal in all processes that declare this schedule, whenever they started.

    Digests of it are stored, so it must not change between releases.
    """
    if isinstance(trigger, CronTrigger):
        return f"{trigger} {trigger.timezone}"
    if isinstance(trigger, IntervalTrigger):
        start = fixed_start(trigger)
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


def fixed_start(trigger: Any) -> float | None:
    """Return the start date as a Unix time, unless it depends on when the trigger was created."""
    start = getattr(trigger, "start_date", None)
    if isinstance(start, datetime):
        # A trigger does not remember whether its start date is the default. Those read from a clock have
        # microseconds.
        return None if start.microsecond else start.timestamp()
    if isinstance(trigger, CalendarIntervalTrigger):
        return datetime.combine(trigger.start_date, time(), trigger.timezone).timestamp()
    return None


def is_in_range(trigger: Any, at: datetime) -> bool:
    """Whether `at` is between the trigger's start and end dates, which `describe` leaves out."""
    end = getattr(trigger, "end_date", None)
    if end is not None and (at if isinstance(end, datetime) else at.date()) > end:
        return False
    return at.timestamp() >= (fixed_start(trigger) or 0.0)


def run_after(trigger: Any, last: float, now: datetime) -> datetime | None:
    """Return the run time that follows the one at the Unix time `last`."""
    zone = getattr(trigger, "timezone", now.tzinfo)
    # A cron trigger would repeat `last` if this host's clock has not reached it yet.
    now = datetime.fromtimestamp(max(now.timestamp(), last + 0.001), zone)
    following: datetime | None = trigger.get_next_fire_time(datetime.fromtimestamp(last, zone), now)
    return following
