"""Limits how long a paused or lost writer keeps the fence's row locked, on PostgreSQL and MySQL."""

import math
from typing import Final

from incumbent.errors import InvalidInput
from incumbent.fencing.drivers import SqlCursor
from incumbent.fencing.turn import WAIT_MAX_S

MAX_IDLE_S: Final = 20.0
"""Less than the default TTL, so that the row is free when the successor needs it."""
KEEPALIVE: Final = {"tcp_keepalives_idle": 30, "tcp_keepalives_interval": 10, "tcp_keepalives_count": 3}
"""The server drops a lost host after a minute. The kernel of a slow writer still responds to these probes."""
IDLE_LIMITS: Final = ("idle_in_transaction_session_timeout", "tcp_user_timeout")
"""These also disconnect a writer that is only slow to send its next statement, or to read a large result."""


def check_max_idle(max_idle_s: float | None) -> float | None:
    """Raises InvalidInput."""
    if max_idle_s is not None and not 0.0 < max_idle_s <= WAIT_MAX_S:
        raise InvalidInput(
            "max_idle_s", f"is {max_idle_s!r}", f"use more than 0 and at most {WAIT_MAX_S} seconds, or None"
        )
    return max_idle_s


class PostgresLimits:
    """Applies settings that end with the transaction."""

    def __init__(self) -> None:
        self._has_set_config: bool | None = None

    def apply(self, cursor: SqlCursor, max_idle_s: float | None, wait_s: float | None = None) -> None:
        timeouts_ms = _timeouts_ms(max_idle_s, wait_s)
        if self._has_set_config is None:
            cursor.execute("select 1 where has_function_privilege('set_config(text,text,bool)', 'execute')")
            self._has_set_config = bool(cursor.fetchall())
        if self._has_set_config:
            cursor.execute(_set_configs(timeouts_ms))
            cursor.fetchall()  # in a pipeline, psycopg 3.1 would return this row as the check's
        else:
            for statement in set_locals(max_idle_s, wait_s):
                cursor.execute(statement)


def set_locals(max_idle_s: float | None, wait_s: float | None = None) -> list[str]:
    """Return PostgreSQL's statements for these limits. They need no privilege."""
    return [f"set local {name} = {ms}" for name, ms in _timeouts_ms(max_idle_s, wait_s).items()]


def mysql_limits(max_idle_s: float | None, wait_s: float) -> dict[str, int]:
    """Return MySQL's variables for these limits. They outlast the transaction, so the caller must restore them."""
    limits = dict.fromkeys(("innodb_lock_wait_timeout", "lock_wait_timeout"), math.ceil(wait_s))
    if max_idle_s is not None:
        limits["wait_timeout"] = math.ceil(max_idle_s)
    return limits


def _timeouts_ms(max_idle_s: float | None, wait_s: float | None) -> dict[str, int]:
    timeouts_ms = {}
    if wait_s is not None:
        timeouts_ms["lock_timeout"] = max(1, round(wait_s * 1000))
    if max_idle_s is not None:
        timeouts_ms |= dict.fromkeys(IDLE_LIMITS, math.ceil(max_idle_s * 1000))
    return timeouts_ms


def _set_configs(timeouts_ms: dict[str, int]) -> str:
    """Return one statement for the timeouts and for keepalive. Stricter keepalive settings stay."""
    calls = [
        f"case when current_setting('{name}', true)::int > {most} "
        f"then set_config('{name}', '{most}', true) end as {name}"
        for name, most in KEEPALIVE.items()
    ]
    calls += [f"set_config('{name}', '{ms}', true) as {name}" for name, ms in timeouts_ms.items()]
    return f"select {', '.join(calls)}"
