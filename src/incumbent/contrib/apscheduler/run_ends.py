"""Works out from an executor's results how a job's run has ended, and how long it took.

A result is the executor's own exception, or the events of the runs that were submitted together.
"""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

from apscheduler.events import EVENT_JOB_MISSED

from incumbent.contrib.apscheduler.queued_runs import QueuedRun
from incumbent.leadership.reports.job_runs import run_error
from incumbent.leadership.reports.scheduled import MISFIRED
from incumbent.system import native


def error_in(result: Any) -> str | None:
    if not isinstance(result, list):
        return job_error(result)
    if not result:
        return None
    return MISFIRED if result[-1].code == EVENT_JOB_MISSED else job_error(result[-1].exception)


def due_in(result: Any) -> datetime | None:
    due: datetime | None = result[-1].scheduled_run_time if isinstance(result, list) and result else None
    return due


def job_error(exception: BaseException | None) -> str | None:
    """APScheduler treats `sys.exit` in a job as an error, whatever its code."""
    if isinstance(exception, SystemExit) and exception.code in (None, 0):
        return SystemExit.__name__
    return run_error(exception)


@dataclass(eq=False, slots=True)
class SubmittedRun:
    key: str  # of its entry in the record, which differs from the job's id if that has been used before
    due: float
    since_s: float = field(default_factory=time.monotonic)
    queued: QueuedRun | None = None  # unless its executor can't tell whether it has begun


class SubmittedRuns:
    """The unfinished runs of each job, oldest first. Thread-safe."""

    def __init__(self) -> None:
        self._lock = native.new_rlock()  # a signal handler can end runs
        self._runs = dict[str, list[SubmittedRun]]()

    @contextmanager
    def adding(self, job_id: str, key: str, due: datetime, queued: QueuedRun | None) -> Iterator[None]:
        """Surround the submission, during which the run may already end."""
        run = SubmittedRun(key, due.timestamp())
        with self._lock:
            self._runs.setdefault(job_id, []).append(run)
        try:
            yield
        except BaseException:
            self._remove(job_id, run)
            if queued is not None:
                queued.keep()  # a pool that can't start a thread has already queued it
            raise
        run.queued = queued

    def queued(self) -> list[QueuedRun]:
        """Return the runs that were given to a thread pool, whether or not they have begun."""
        with self._lock:
            queued = [run.queued for runs in self._runs.values() for run in runs]
        return [run for run in queued if run is not None]

    def withdraw(self) -> list[QueuedRun]:
        """Return the runs that are now certain never to begin, each job's oldest first. They stay until `forget`."""
        return [run for run in self.queued() if run.withdraw()]

    def forget(self, withdrawn: QueuedRun) -> None:
        with self._lock:
            for run in self._runs.get(withdrawn.job.id, ()):
                if run.queued is withdrawn:
                    self._remove(withdrawn.job.id, run)

    def take(self, job_id: str, due: datetime | None) -> SubmittedRun | None:
        """Remove the run that was due then, or else the oldest."""
        with self._lock:
            runs = self._runs.get(job_id, [])
            matching = [run for run in runs if due is None or run.due == due.timestamp()]
            if not matching:
                return None
            self._remove(job_id, matching[0])
            return matching[0]

    def _remove(self, job_id: str, run: SubmittedRun) -> None:
        with self._lock:
            remaining = [each for each in self._runs.pop(job_id, ()) if each is not run]
            if remaining:
                self._runs[job_id] = remaining
