"""Works out from an executor's results how a job's run has ended, and how long it took.

A result is the executor's own exception, or the events of the runs that were submitted together.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import datetime
from typing import Any

from apscheduler.events import EVENT_JOB_MISSED

from incumbent.leadership.reports.job_runs import run_error
from incumbent.leadership.reports.scheduled import MISFIRED
from incumbent.system import native


def error_in(result: Any) -> str | None:
    if not isinstance(result, list):
        return job_error(result)
    if not result:
        return None
    return MISFIRED if result[-1].code == EVENT_JOB_MISSED else job_error(result[-1].exception)


def job_error(exception: BaseException | None) -> str | None:
    """APScheduler treats `sys.exit` in a job as an error, whatever its code."""
    if isinstance(exception, SystemExit) and exception.code in (None, 0):
        return SystemExit.__name__
    return run_error(exception)


class SubmittedRuns:
    """When each unfinished run was submitted, by the job's key in the record. Thread-safe."""

    def __init__(self) -> None:
        self._lock = native.new_rlock()  # a signal handler can end runs
        self._since_s = dict[str, dict[float, float]]()  # by the time at which the run was due

    @contextmanager
    def adding(self, key: str, due: datetime) -> Iterator[None]:
        """Surround the submission, during which the run may already end."""
        with self._lock:
            self._since_s.setdefault(key, {})[due.timestamp()] = time.monotonic()
        try:
            yield
        except BaseException:
            self._remove(key, due.timestamp())
            raise

    def end(self, key: str, result: Any) -> float | None:
        """Return the run's seconds. A result without events counts for the oldest run."""
        due = result[-1].scheduled_run_time.timestamp() if isinstance(result, list) and result else None
        since_s = self._remove(key, due)
        return None if since_s is None else round(time.monotonic() - since_s, 2)

    def has_any(self, key: str) -> bool:
        return key in self._since_s

    def _remove(self, key: str, due: float | None) -> float | None:
        with self._lock, suppress(KeyError):
            runs = self._since_s[key]
            since_s = runs.pop(due if due in runs and due is not None else min(runs))
            if not runs:
                del self._since_s[key]
            return since_s
        return None
