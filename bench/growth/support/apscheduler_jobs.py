"""The workloads of APScheduler."""

import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from typing import Any, Final
from uuid import uuid4

import incumbent
from bench.growth.support.trial import WAIT_S_MAX, Trial
from incumbent.contrib.apscheduler import BackgroundScheduler
from incumbent.contrib.apscheduler.dispatch import STARTUP_S

RUNS: Final = 20
"""In one sample."""
FREQUENT_S: Final = 0.02

_runs: Final = threading.Semaphore(0)


def work() -> None:
    _runs.release()


def due_together(trial: Trial) -> None:
    with _scheduler(trial) as scheduler:
        start = datetime.now(UTC)
        for number in range(trial.size):
            scheduler.add_job(work, "interval", seconds=0.5, start_date=start, id=f"tenant-{number}")
        scheduler.start()
        for _ in trial.samples():
            trial.count(_wait_for(trial.size))


def other_jobs(trial: Trial) -> None:
    """One job runs often. The others have run, and aren't due."""
    with _scheduler(trial) as scheduler:
        for number in range(trial.size):
            scheduler.add_job(
                work, "interval", hours=1, next_run_time=datetime.now(UTC), id=f"tenant-{number}"
            )
        scheduler.start()
        _wait_for(trial.size)
        scheduler.add_job(work, "interval", seconds=FREQUENT_S, id="frequent")
        for _ in trial.samples():
            trial.count(_wait_for(RUNS))


def finished_jobs(trial: Trial) -> None:
    """One-off jobs with new ids, such as reminders."""
    with _scheduler(trial) as scheduler:
        scheduler.start()
        time.sleep(STARTUP_S)  # earlier jobs count as those that every process declares
        together = datetime.now(UTC) + timedelta(seconds=trial.size / 2000)
        for _ in range(trial.size):
            scheduler.add_job(work, "date", run_date=together, id=uuid4().hex)
        _wait_for(trial.size)
        for _ in trial.samples():
            for _ in range(RUNS):
                scheduler.add_job(work, "date", run_date=datetime.now(UTC), id=uuid4().hex)
                trial.count(_wait_for(1))


@contextmanager
def _scheduler(trial: Trial) -> Iterator[Any]:
    defaults = {"misfire_grace_time": None, "max_instances": 10}  # so that a busy machine skips no run
    with incumbent.Client(trial.url) as client:
        scheduler = BackgroundScheduler(client, "jobs", timezone=UTC, job_defaults=defaults)
        yield scheduler
        scheduler.shutdown()


def _wait_for(runs: int) -> int:
    """Wait for at least that many runs, and return how many there were."""
    for _ in range(runs):
        assert _runs.acquire(timeout=WAIT_S_MAX), "a job did not run"
    while _runs.acquire(blocking=False):
        runs += 1
    return runs
