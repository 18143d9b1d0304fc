"""Turns a cron expression and a time zone into the ticks of a schedule."""

import math
from datetime import UTC, datetime, tzinfo
from typing import Final
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from incumbent.errors import InvalidInput, Unsupported
from incumbent.recipes.ticks import Ticks

ALIASES: Final = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}
FIELDS: Final = 5
"""Cron dialects disagree on whether a sixth field holds seconds or years, so none is accepted."""
FIX: Final = 'write minute, hour, day of month, month and day of week, as in "0 3 * * *"'


def cron_ticks(expression: str, timezone: str | tzinfo | None) -> Ticks:
    """Raises InvalidInput, and Unsupported if cronsim is not installed."""
    try:
        from cronsim import CronSim, CronSimError  # noqa: PLC0415  - optional
    except ImportError as error:
        raise Unsupported("`cron` requires the cronsim library: pip install cronsim") from error
    zone = _zone(timezone)
    fields = ALIASES.get(str(expression).strip(), str(expression))
    if len(fields.split()) != FIELDS:
        raise InvalidInput("cron", f"{expression!r} does not have five fields", FIX)

    def following(after: float) -> float:
        matches = CronSim(fields, datetime.fromtimestamp(math.floor(after), zone))
        # During the hour that repeats when daylight saving time ends, the first matches can be in the past.
        return next((at for match in matches if (at := match.timestamp()) > after), math.inf)

    try:
        first = following(0)
    except CronSimError as error:
        raise InvalidInput("cron", f"{expression!r} is invalid ({error})", FIX) from error
    if first == math.inf:
        raise InvalidInput("cron", f"{expression!r} matches no date", "correct the day or month")
    return following


def _zone(timezone: str | tzinfo | None) -> tzinfo:
    if timezone is None or timezone == "UTC":
        return UTC
    if isinstance(timezone, tzinfo) and not hasattr(timezone, "localize"):
        return timezone
    try:
        # A pytz zone is looked up by name, because it gives wrong offsets with `datetime.replace`.
        return ZoneInfo(str(timezone))
    except (ZoneInfoNotFoundError, ValueError, OSError) as error:
        raise InvalidInput(
            "timezone",
            f"{timezone!r} is not a known time zone",
            'use an IANA name such as "Europe/Berlin"; on a system without time zone data, install tzdata',
        ) from error
