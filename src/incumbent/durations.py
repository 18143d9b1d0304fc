"""Durations as people write them: 5, 0.5, "5s", "500 ms", "1.5 min", or a `datetime.timedelta`. PURE."""

import re
from typing import Final, Protocol

from incumbent._public import public
from incumbent.errors import InvalidInput

DEFAULT_TTL_S: Final = 30.0
"""It outlasts the restart of a server. Public signatures repeat it, for editors and the reference."""
SECONDS_MAX: Final = 1e19
"""The largest valid number. It admits `sys.maxsize` and `timedelta.max`, which programs pass to mean "forever"."""
FOREVER_S: Final = 36_525 * 86400.0
"""Longer durations count as these 100 years, because timers overflow at 292."""
UNITS: Final = {
    **dict.fromkeys(("ms", "millisecond", "milliseconds"), 0.001),
    **dict.fromkeys(("", "s", "sec", "second", "seconds"), 1.0),
    **dict.fromkeys(("m", "min", "minute", "minutes"), 60.0),
    **dict.fromkeys(("h", "hour", "hours"), 3600.0),
    **dict.fromkeys(("d", "day", "days"), 86400.0),
}
TEXT_FIX: Final = "use a number of seconds, or a number with one unit, such as 500ms, 5s, 90m, 1h or 7d"
"""Text may come from a command line or a file, where there is no timedelta."""
OBJECT_FIX: Final = 'use a number of seconds, a timedelta, or a string such as "5s", "1h" or "7d"'
_TEXT: Final = re.compile(r"\s*([0-9]+(?:\.[0-9]+)?|\.[0-9]+)\s*([a-z]*)\s*", re.ASCII | re.IGNORECASE)


@public("incumbent")
class TimeDelta(Protocol):
    """Any object with a `total_seconds` method, such as a `datetime.timedelta`."""

    def total_seconds(self) -> float:
        """Return the duration in seconds."""
        ...


Duration = float | str | TimeDelta
"""A number of seconds, a string such as ``"5s"`` or ``"500 ms"``, or a `datetime.timedelta`."""


def seconds(field: str, value: Duration, least: float | None = None, most: float = SECONDS_MAX) -> float:
    """Return `value` in seconds, up to `FOREVER_S`.

    Raises InvalidInput for `field` unless it is from `least` to `most`. Without `least` it must be above 0.
    """
    found = _seconds(value)
    if found is None:
        fix = TEXT_FIX if isinstance(value, str) else OBJECT_FIX
        raise InvalidInput(field, f"{value!r} is not a duration", fix)
    if not (found > 0 if least is None else found >= least) or found > most:
        lower = "above 0" if least is None else f"at least {least:g}"
        upper = "" if found <= most == SECONDS_MAX else f" and at most {most:g}"
        raise InvalidInput(field, f"is {value!r}", f"use a number of seconds that is {lower}{upper}")
    return min(found, FOREVER_S)


def _seconds(value: object) -> float | None:
    if isinstance(value, (bool, bytes, bytearray)):
        return None
    if isinstance(value, str):
        read = _TEXT.fullmatch(value)
        unit = UNITS.get(read[2].lower()) if read else None
        return None if read is None or unit is None else float(read[1]) * unit
    total = getattr(value, "total_seconds", None)
    try:
        return float(total() if callable(total) else value)  # type: ignore[arg-type]  # raises for anything that is not a number
    except TypeError, ValueError, OverflowError:
        return None
