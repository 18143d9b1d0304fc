"""Works out for metrics when each job of APScheduler or Celery beat is next due, and which ones run or fail."""

import time
from collections import deque
from collections.abc import Callable, Collection, Mapping
from functools import partial
from typing import Final

from incumbent.contrib.tick_record import CELL, LastTick
from incumbent.leadership.reports.job_runs import OTHER_JOBS, JobsReport, recorded_jobs
from incumbent.leadership.reports.scheduled import MISFIRED, OVERLAP, RunOutcome
from incumbent.leadership.reports.tracing import logged_failure

REFRESH_S: Final = 1.0
"""How often a leader reports the next runs."""
QUEUED_MAX: Final = 100_000
"""Reports that may wait for the leader's thread. After that, the oldest are dropped."""

type Upcoming = Callable[[dict[str, float]], dict[str, float]]
"""Corrects the recorded next runs with what the scheduler has in memory. Called on another thread."""


class SchedulerReport:
    """One scheduler's reports. Thread-safe without a lock, so that they never delay the scheduler.

    The scheduler's thread only queues its reports, because a signal handler may interrupt it, and then wait for jobs
    that need the locks of the metrics.

    `recorded`, `errors` and `slow_times` read the record. `running` and `running_elsewhere` are those of `JobLeader`.
    """

    def __init__(
        self,
        election: str,
        recorded: Callable[[], dict[str, LastTick]],
        errors: Callable[[], dict[str, str]],
        slow_times: Callable[[], dict[str, float]],
        running: Callable[[], Collection[str]],
        running_elsewhere: Callable[[str], int],
    ) -> None:
        self.upcoming: Upcoming = dict
        self._election = election
        self._report = JobsReport(election)
        self._recorded = recorded
        self._errors = errors
        self._slow_times = slow_times
        self._running = running
        self._running_elsewhere = running_elsewhere
        self._due: Mapping[str, float] = {}  # as last reported
        self._held_up = dict[str, float]()  # each job's first tick that an unfinished run has prevented
        self._queued = deque[Callable[[], None]](maxlen=QUEUED_MAX)
        self._passed = 0.0
        self._refresh_at_s = 0.0

    @property
    def is_wanted(self) -> bool:
        return self._report.is_wanted

    def resume(self, stored: bytes | None) -> None:
        """Begin a term with the stored record."""
        if not self.is_wanted:
            return
        with logged_failure(self._election):
            for job in recorded_jobs(CELL, stored):
                has_run = job.host is not None and job.error not in (MISFIRED, OVERLAP)
                if has_run and job.last_run_ms is not None and job.next_run_ms is not None:
                    self._report.ran(job.name, job.last_run_ms / 1000)

    def forget_before(self, at: float) -> None:
        """Say that whatever was expected before that time is no longer scheduled."""
        self._passed = at

    def started(self, job: str, at: float, *, overlaps: bool = False) -> None:
        """A run that `overlaps` with an earlier one stays due until one of them ends, because all of them may hang."""
        if not self.is_wanted:
            return
        if overlaps:
            self.held_up(job, at)
        else:
            self._held_up.pop(job, None)
        self._queued.append(partial(self._report.ran, self._name_of(job), at))

    def held_up(self, job: str, at: float) -> None:
        """Say that a tick was skipped because of an earlier run. It stays due for as long as that runs."""
        if self.is_wanted:
            self._held_up.setdefault(job, at)

    def dispatched(self, job: str, outcome: RunOutcome) -> None:
        """Count an outcome that the scheduler's own thread has found."""
        if self.is_wanted:
            self._queued.append(partial(self._report.count, self._name_of(job), outcome))

    def ended(self, job: str, outcome: RunOutcome) -> None:
        """Count an outcome from an executor. It isn't queued, because a run can outlast its term."""
        self._held_up.pop(job, None)
        self._report.count(self._name_of(job), outcome)

    def refresh(self, *, force: bool = False) -> None:
        """Call this on the leader's thread."""
        while self._queued:
            self._queued.popleft()()
        if self.is_wanted and (force or time.monotonic() >= self._refresh_at_s):
            self._refresh_at_s = time.monotonic() + REFRESH_S
            with logged_failure(self._election):
                self._due = self._next_runs()
                self._report.expect(self._due)
                self._report.failing(self._failing_jobs())
                self._report.running({job: at for job, at in self._slow_times().items() if job in self._due})

    def _failing_jobs(self) -> list[str]:
        """A paused or removed job is not due. A long run that prevents the next one becomes slow instead."""
        return [job for job, error in self._errors().copy().items() if job in self._due and error != OVERLAP]

    def _next_runs(self) -> dict[str, float]:
        passed = self._passed
        recorded = {job: tick.next for job, tick in self._recorded().copy().items() if tick.next is not None}
        due = {job: at for job, at in self.upcoming(recorded).items() if at >= passed}
        running = set(self._running()) if self._held_up else ()
        for job, at in self._held_up.copy().items():
            if job not in running and not self._running_elsewhere(job):
                self._held_up.pop(job, None)
            elif job in due:
                due[job] = at
        return due

    def _name_of(self, job: str) -> str:
        tick = self._recorded().get(job)
        recurs = job in self._due or (tick is not None and tick.next is not None)
        return job if recurs else OTHER_JOBS
