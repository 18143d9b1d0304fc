"""Differential tests: a plain scheduler and ours get the same generated schedule, and must run the same jobs.

A seeded sample runs by default. Set INCUMBENT_TEST_SCHEDULES to run that many schedules instead.
"""

import os
import time
from datetime import datetime, timedelta
from zoneinfo import ZoneInfo

CLOCK_CHANGES = {
    "Europe/Berlin": ("2027-03-28", "2027-10-31"),
    "America/New_York": ("2027-03-14", "2027-11-07"),
    "Australia/Sydney": ("2027-04-04", "2027-10-03"),
    # These have no daylight saving time, so they get a new year and a leap day.
    "Asia/Kolkata": ("2028-01-01",),
    "UTC": ("2028-02-29",),
}
ZONES = tuple(CLOCK_CHANGES)


def seeds(default):
    return range(int(os.environ.get("INCUMBENT_TEST_SCHEDULES") or default))


def start_time(rng):
    """Return a time in a random zone, up to 36 hours before the day on which its clocks change."""
    zone = rng.choice(ZONES)
    day = datetime.fromisoformat(rng.choice(CLOCK_CHANGES[zone])).replace(tzinfo=ZoneInfo(zone))
    return day - timedelta(minutes=rng.randrange(36 * 60))


def until(condition, timeout_s=30):
    """Wait in real time for a true result, and return it."""
    deadline_s, pause_s = time.monotonic() + timeout_s, 0.001
    while not (result := condition()):
        assert time.monotonic() < deadline_s, "timed out"
        time.sleep(pause_s)
        pause_s = min(1.5 * pause_s, 0.02)
    return result
