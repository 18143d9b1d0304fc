"""Jobs of APScheduler run where one process leads, and each tick at most once."""

import random
import threading
import time
from collections import Counter
from datetime import UTC, datetime, timedelta

import pytest
from apscheduler.events import EVENT_JOB_SUBMITTED

import incumbent
from incumbent.contrib import job_leader
from incumbent.contrib.apscheduler import BackgroundScheduler
from incumbent.contrib.pytest import election_engine
from incumbent.errors import InvalidInput, LeadershipLost
from incumbent.testing.memory import MemoryEngine
from tests.contrib.judge import acts, faults
from tests.contrib.kills import rounds

__all__ = ["election_engine"]
EVERY_S = 0.05


def nothing() -> None: ...


class Process:
    """A scheduler, and the ticks that it ran."""

    def __init__(self, url: str) -> None:
        self.ticks: list[datetime] = []
        self.scheduler = BackgroundScheduler(url, "jobs", ttl=30, fenced=True, timezone=UTC)
        self.scheduler.add_listener(
            lambda event: self.ticks.extend(event.scheduled_run_times), EVENT_JOB_SUBMITTED
        )

    def every(self, seconds: float) -> Process:
        start = datetime(2020, 1, 1, tzinfo=UTC)
        self.scheduler.add_job(
            nothing, "interval", seconds=seconds, start_date=start, misfire_grace_time=60, coalesce=False
        )
        self.scheduler.start()
        return self

    def wait_ticks(self, count: int) -> None:
        end_s = time.monotonic() + 20
        while len(self.ticks) < count:
            assert time.monotonic() < end_s
            time.sleep(0.005)


def test_a_new_leader_goes_on_where_the_last_one_was_cut_off(election_engine: MemoryEngine) -> None:
    one = Process(election_engine.url).every(EVERY_S)
    one.wait_ticks(3)
    with election_engine.cut_off():
        two = Process(election_engine.url).every(EVERY_S)
        time.sleep(3 * EVERY_S)  # the first one still leads, and runs nothing that it cannot record
        assert two.ticks == []
        election_engine.pass_time(60)
        two.wait_ticks(10)
        ran = len(one.ticks)
        with pytest.raises(LeadershipLost):
            _ = one.scheduler.term
        assert two.scheduler.term.is_valid
    assert len(one.ticks) == ran
    one.scheduler.shutdown()
    two.scheduler.shutdown()
    ticks = one.ticks + two.ticks
    assert max(Counter(ticks).values()) == 1
    assert ticks == sorted(ticks)


def test_a_job_for_one_time_runs_once_in_all_processes(election_engine: MemoryEngine) -> None:
    one, two = Process(election_engine.url), Process(election_engine.url)
    soon = datetime.now(UTC) + timedelta(seconds=0.3)
    for process in (one, two):
        process.scheduler.add_job(nothing, "date", run_date=soon, misfire_grace_time=60)
    one.scheduler.start()
    one.wait_ticks(1)
    two.scheduler.start()
    one.scheduler.shutdown()
    while two.scheduler.get_jobs():
        time.sleep(0.01)
    two.scheduler.shutdown()
    assert (one.ticks, two.ticks) == ([soon], [])


def test_leadership_waits_for_a_running_job(election_engine: MemoryEngine, monkeypatch) -> None:
    monkeypatch.setattr(job_leader, "START_S_MAX", 30)  # the standby has joined when `start` returns
    one, two = Process(election_engine.url), Process(election_engine.url)
    began, end = threading.Event(), threading.Event()
    one.scheduler.add_job(lambda: (began.set(), end.wait(20)), id="long", misfire_grace_time=60)
    one.scheduler.start()
    assert began.wait(20)
    two.every(EVERY_S)
    with incumbent.blocking.connect(election_engine.url) as operator:
        resigning = threading.Thread(target=operator.election("jobs").operations.resign)  # waits for it, too
        resigning.start()
        time.sleep(0.5)
        assert two.ticks == []
        end.set()
        two.wait_ticks(1)
        resigning.join()
    one.scheduler.shutdown()
    two.scheduler.shutdown()


def test_a_function_without_a_name_needs_an_id(election_engine: MemoryEngine) -> None:
    scheduler = BackgroundScheduler(election_engine.url, "jobs")
    with pytest.raises(
        InvalidInput, match='id: is needed for a function without a name of its own; add id="…"'
    ):
        scheduler.add_job(lambda: None, "interval", seconds=1)
    assert scheduler.add_job(nothing, "interval", seconds=1).id == "tests.contrib.test_apscheduler:nothing"


@pytest.mark.slow
@pytest.mark.timeout(120)
def test_no_tick_runs_twice_over_kills_and_stops(tmp_path) -> None:
    assert len(list(rounds("jobs", 6, tmp_path, random.Random(3)))) == 6
    assert faults(acts(tmp_path / "history")) == []
