"""PURE. Reads the last runs of scheduled work from the cells that schedulers write.

The writers are `recipes/schedule.py`, `run/once_per.py` and `contrib/tick_record.py`. Records from releases
before 0.3.0 do not say when the next run is due, so it is unknown whether those jobs are overdue.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final

import msgspec

from incumbent.leadership.reasons import Reason
from incumbent.leadership.state.history import Record

SCHEDULE_CELL: Final = "last-tick"
ONCE_PER_CELL: Final = "last-runs"
SCHEDULER_CELL: Final = "last-ticks"
RUN_CELLS: Final = (SCHEDULE_CELL, ONCE_PER_CELL, SCHEDULER_CELL)
LATE_S: Final = 60.0
"""A run is overdue this long after it was due, which allows for a failover and for clock differences."""
ONCE_PER_LATE_PARTS: Final = 4
"""`--once-per` depends on an outside timer, so it may also be late by this fraction of its period."""
TIME_S_MAX: Final = 253_402_214_400.0
"""The last day of the year 9999."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ScheduledJob:
    """The last run of one scheduled job. Times are milliseconds since 1970, and None means unknown."""

    name: str
    """The job's ID in Celery beat or APScheduler, and otherwise an empty string."""
    last_run_ms: int | None
    """When the last run was due, or None if the job has not run yet."""
    host: str | None
    """The candidate that started the last run."""
    next_run_ms: int | None
    """When the next run is due."""
    overdue: bool | None  #: Whether the job has not run although it was due.
    error: str | None = None
    """How the last run failed: the exception's type, ``"exit code N"``, or why its term ended."""


class _ScheduleCell(msgspec.Struct):
    at: float
    token: str
    next: float | None = None
    by: str | None = None
    ran: bool = True  # the first record only marks when the schedule began


class _OncePerCell(msgspec.Struct):
    runs: list[float]
    token: str
    period: float | None = None
    by: str | None = None


class _SchedulerCell(msgspec.Struct):
    last: dict[str, float]
    next: list[float | None] = []  # these two are in the order of `last`
    by: list[int | None] = []  # indexes into `hosts`
    hosts: list[str] = []
    errors: dict[str, str] = {}


def read_jobs(cells: Mapping[str, bytes], records: Sequence[Record], now_ms: int) -> tuple[ScheduledJob, ...]:
    """Return the jobs recorded in `cells`. A cell that a program uses for something else is ignored."""
    leaders = {str(record.token): record.candidate for record in records}
    failed = {
        str(record.token): record
        for record in records
        if record.failed or record.reason not in (None, Reason.BODY_ENDED, Reason.CLOSED)
    }
    jobs = list[ScheduledJob]()

    def add(
        name: str, last: float | None, host: str | None, due: float | None, late_s: float, error: str | None
    ) -> None:
        due_ms = _ms(due)
        overdue = None if due_ms is None else now_ms > due_ms + late_s * 1000
        jobs.append(
            ScheduledJob(
                name=name, last_run_ms=_ms(last), host=host, next_run_ms=due_ms, overdue=overdue, error=error
            )
        )

    for cell, value in cells.items():
        try:
            if cell == SCHEDULE_CELL:
                tick = msgspec.json.decode(value, type=_ScheduleCell)
                host = tick.by or leaders.get(tick.token)
                # A schedule's term can be lost between runs, so only the work's own error counts.
                error = failed[tick.token].error if tick.token in failed else None
                add("", tick.at if tick.ran else None, host if tick.ran else None, tick.next, LATE_S, error)
            elif cell == ONCE_PER_CELL and (once := msgspec.json.decode(value, type=_OncePerCell)).runs:
                due = None if once.period is None else once.runs[0] + once.period
                late_s = max(LATE_S, (once.period or 0) / ONCE_PER_LATE_PARTS)
                error = (term.error or term.reason) if (term := failed.get(once.token)) else None
                add("", once.runs[0], once.by or leaders.get(once.token), due, late_s, error)
            elif cell == SCHEDULER_CELL:
                ticks = msgspec.json.decode(value, type=_SchedulerCell)
                dues, hosts = dict(enumerate(ticks.next)), dict[int | None, str](enumerate(ticks.hosts))
                by = dict(enumerate(ticks.by))
                for index, (name, at) in enumerate(ticks.last.items()):
                    # No later run would clear the error of a one-off or removed job.
                    error = None if dues.get(index) is None else ticks.errors.get(name)
                    add(name, at, hosts.get(by.get(index)), dues.get(index), LATE_S, error)
        except (msgspec.DecodeError, UnicodeError):
            continue
    return tuple(sorted(jobs, key=lambda job: job.name))


def _ms(at: float | None) -> int | None:
    return round(at * 1000) if at is not None and 0 <= at <= TIME_S_MAX else None
