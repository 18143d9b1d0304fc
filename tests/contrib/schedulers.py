"""Creates APScheduler schedulers with real threads in the test process."""

from datetime import UTC

import pytest

from incumbent.contrib import job_leader
from incumbent.contrib.apscheduler import BackgroundScheduler, dispatch
from incumbent.leadership.campaign import run
from tests.contrib.differential import until

ran = []


def note(label=None):
    ran.append(label)


@pytest.fixture
def new(election_engine, tmp_path, monkeypatch):
    """Creates schedulers. By default, a busy machine causes no misfires."""
    monkeypatch.setattr(dispatch, "POLL_S", 0.05)
    monkeypatch.setattr(dispatch, "STARTUP_S", 60)
    monkeypatch.setattr(job_leader, "LOOK_S", 0.02)
    monkeypatch.setattr(job_leader, "START_S_MAX", 30)  # schedulers join the election in the order they start
    monkeypatch.setattr(run, "STAND_AGAIN_S_MAX", 0.02)
    ran.clear()
    schedulers = []

    def create(url=election_engine.url, *, shared=False, kind=BackgroundScheduler, **options):
        options.setdefault("job_defaults", {"misfire_grace_time": None})
        schedulers.append(kind(url, "jobs", ttl=30, fenced=True, timezone=UTC, **options))
        if shared:
            schedulers[-1].add_jobstore("sqlalchemy", url=f"sqlite:///{tmp_path}/jobs")
        return schedulers[-1]

    yield create
    for scheduler in schedulers:
        if scheduler.running and isinstance(scheduler, BackgroundScheduler):
            scheduler.shutdown()
        scheduler._leader.close()


def leading(scheduler):
    scheduler.start()
    until(lambda: scheduler._leader.leads and not scheduler._needs_catch_up)
    return scheduler
