"""Reports this process's scheduled jobs to metrics: when they ran, how that ended, and when they are next due.

Only a leader reports, from what it has in memory, so reports cause no requests to the engine.
"""

import asyncio
import math
from collections.abc import Callable, Collection, Mapping
from typing import Final, Protocol

from incumbent.errors import LeadershipLost
from incumbent.leadership.hosts.body import error_of
from incumbent.leadership.reports.scheduled import (
    CANCELLED,
    SCHEDULE_CELL,
    RunOutcome,
    ScheduledJob,
    read_jobs,
)
from incumbent.leadership.reports.tracing import logged_failure
from incumbent.system.fork import delaying_forks

OTHER_JOBS: Final = "(other)"
"""Stands for one-off jobs, whose ids may never recur, and for jobs beyond the limit on labels."""
ONLY_JOB: Final = ""
"""The id of a `Schedule`'s job, as in listings."""


class JobInstrument(Protocol):
    """Follows the jobs of one election. Called on any thread, so it must not block. Times are Unix times."""

    def expect(self, due: Mapping[str, float]) -> None:
        """Replace the times of all next runs."""
        ...

    def failing(self, jobs: Collection[str]) -> None:
        """Replace the jobs whose last run is not known to have succeeded."""
        ...

    def running(self, slow_times: Mapping[str, float]) -> None:
        """Replace the jobs that are running, each with the time at which its run becomes slow."""
        ...

    def ran(self, job: str, at: float) -> None: ...

    def count(self, job: str, outcome: RunOutcome) -> None: ...


JOB_INSTRUMENTS: Final = list[Callable[[str], JobInstrument]]()
"""Each is called with an election's name."""


def run_error(exception: BaseException | None) -> str | None:
    """Name what ended a run, for `scheduled.outcome_of`. Unlike a term, a run that was stopped has an error too."""
    if exception is None:
        return None
    if isinstance(exception, LeadershipLost):
        return str(exception.reason)
    return error_of(exception) or CANCELLED


class JobsReport:
    """Calls each instrument. An error in one is logged, and never affects a job."""

    def __init__(self, election: str) -> None:
        self._election = election

    @property
    def is_wanted(self) -> bool:
        return bool(JOB_INSTRUMENTS)

    def expect(self, due: Mapping[str, float]) -> None:
        self._each(lambda instrument: instrument.expect(due))

    def failing(self, jobs: Collection[str]) -> None:
        self._each(lambda instrument: instrument.failing(jobs))

    def running(self, slow_times: Mapping[str, float]) -> None:
        self._each(lambda instrument: instrument.running(slow_times))

    def ran(self, job: str, at: float) -> None:
        self._each(lambda instrument: instrument.ran(job, at))

    def count(self, job: str, outcome: RunOutcome) -> None:
        self._each(lambda instrument: instrument.count(job, outcome))

    def _each(self, call: Callable[[JobInstrument], None]) -> None:
        for instrument_of in JOB_INSTRUMENTS.copy():
            # A child would inherit the lock that prometheus_client holds while it writes.
            with logged_failure(self._election), delaying_forks():
                call(instrument_of(self._election))


def recorded_jobs(cell: str, value: bytes | None) -> tuple[ScheduledJob, ...]:
    """Return what listings show for a cell, apart from whether its jobs are overdue."""
    return () if value is None else read_jobs({cell: value}, (), now_ms=0)


class ScheduleReport:
    """Follows a `Schedule`. `ticks` returns the first tick after a time.

    A run's start reports when it becomes slow, and that the following tick is the next one due. So a run that hangs
    fires an alert without any further report, even if the alert rules only know the next run.
    """

    def __init__(self, election: str, ticks: Callable[[float], float], *, at_least_once: bool) -> None:
        self._election = election
        self._report = JobsReport(election)
        self._ticks = ticks
        self._at_least_once = at_least_once
        self._unfinished = math.inf  # the first tick that has neither finished nor been skipped

    # Not `contextmanager`, which replaces an exception whose attributes are read-only with its own.
    def __enter__(self) -> None:
        """Wrap all of the schedule's campaigns."""

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        """A schedule that is stopped on purpose expects no further run. One that fails still does."""
        if error is None or isinstance(error, asyncio.CancelledError):
            self._report.expect({})

    def resume(self, value: bytes, last: float) -> None:
        """Continue from the stored record, whose tick is `last`."""
        with logged_failure(self._election):
            self._unfinished = self._ticks(last)
            for job in recorded_jobs(SCHEDULE_CELL, value):
                if job.last_run_ms is not None:
                    self._report.ran(ONLY_JOB, last)
                if job.next_run_ms is not None:  # later if a deployment has made the ticks more frequent
                    self._unfinished = max(self._unfinished, job.next_run_ms / 1000)
        self._expect_after(last)

    def waiting(self, until: float) -> None:
        """Nothing is due, so every earlier tick has run or was skipped."""
        self._unfinished = until
        self._expect(until)

    def first_unfinished(self, at: float) -> float:
        """Each attempt may be for a newer tick, so a run that never finishes would always look punctual."""
        return min(at, self._unfinished) if self._at_least_once else at

    def began(self, at: float) -> None:
        self._report.ran(ONLY_JOB, at)
        self._expect_after(self.first_unfinished(at))

    def set_slow_time(self, at: float) -> None:
        """Pass infinity when the run has ended."""
        self._report.running({ONLY_JOB: at})

    def returned(self, at: float) -> None:
        self._unfinished = math.inf
        self._expect_after(at)

    def count(self, outcome: RunOutcome) -> None:
        self._report.count(ONLY_JOB, outcome)

    def set_failing(self, *, is_failing: bool) -> None:
        self._report.failing([ONLY_JOB] if is_failing else [])

    def _expect_after(self, at: float) -> None:
        if self._report.is_wanted:
            with logged_failure(self._election):
                self._expect(self._ticks(at))

    def _expect(self, at: float) -> None:
        self._report.expect({ONLY_JOB: at} if at < math.inf else {})
