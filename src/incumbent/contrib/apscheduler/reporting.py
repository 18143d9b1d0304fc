"""Passes the scheduler's events and next run times to the metrics. It never queries a job store for them."""

# ruff: noqa: SLF001  - a store's public methods need the scheduler's lock, which a stuck pass holds

import math
from collections.abc import Callable
from typing import Any

from apscheduler.events import (
    EVENT_JOB_ERROR,
    EVENT_JOB_EXECUTED,
    EVENT_JOB_MAX_INSTANCES,
    EVENT_JOB_MISSED,
    EVENT_JOB_SUBMITTED,
)
from apscheduler.schedulers.base import STATE_RUNNING

from incumbent.contrib.apscheduler.dispatch import DispatchingScheduler, is_shared
from incumbent.contrib.apscheduler.run_ends import job_error
from incumbent.contrib.apscheduler.triggers import is_one_off
from incumbent.leadership.reports.job_runs import OTHER_JOBS
from incumbent.leadership.reports.scheduled import RunOutcome, outcome_of


class ReportingScheduler(DispatchingScheduler):
    """A scheduler whose jobs appear in the metrics."""

    def _on_elected(self) -> None:
        self._leader.report.upcoming = self._upcoming
        super()._on_elected()

    def _on_finished(self, report: Callable[..., None], job_id: str, *args: Any, **kwargs: object) -> None:
        if args and isinstance(args[0], BaseException):  # the executor has failed, which sends no event
            self._leader.report.ended(job_id, outcome_of(job_error(args[0])))
        super()._on_finished(report, job_id, *args, **kwargs)

    def _dispatch_event(self, event: Any) -> None:
        report = self._leader.report
        if event.code == EVENT_JOB_SUBMITTED:
            runs = sum(each._instances.get(event.job_id, 0) for each in self._executors.copy().values())
            report.started(event.job_id, event.scheduled_run_times[-1].timestamp(), overlaps=runs > 1)
        elif event.code == EVENT_JOB_MAX_INSTANCES:
            report.held_up(event.job_id, event.scheduled_run_times[0].timestamp())
            for _ in event.scheduled_run_times:
                report.dispatched(event.job_id, RunOutcome.SKIPPED)
        elif event.code == EVENT_JOB_MISSED:
            report.ended(event.job_id, RunOutcome.SKIPPED)
        elif event.code in (EVENT_JOB_EXECUTED, EVENT_JOB_ERROR):
            report.ended(event.job_id, outcome_of(job_error(event.exception)))
        super()._dispatch_event(event)

    def _upcoming(self, recorded: dict[str, float]) -> dict[str, float]:
        if self.state != STATE_RUNNING:
            return {}
        stores = self._jobstores.copy().values()
        due = dict[str, float]()
        if any(map(is_shared, stores)):
            for job in self._declared.copy().values():  # the record lacks those that have not run yet
                if job.next_run_time is not None:
                    due[job.id] = job.next_run_time.timestamp()
            due |= recorded
        for store in stores:
            for job, at in () if is_shared(store) else store._jobs_index.copy().values():
                if at is None:
                    due.pop(job.id, None)
                elif is_one_off(job.trigger):
                    due[OTHER_JOBS] = min(at, due.get(OTHER_JOBS, math.inf))
                else:
                    due[job.id] = at
        return due
