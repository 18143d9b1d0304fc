"""The APScheduler adapter with real threads and job stores: ids, changes to jobs, failures and upgrades."""

import asyncio
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from datetime import UTC, datetime, timedelta

import pytest
import time_machine
from apscheduler.jobstores.base import ConflictingIdError
from apscheduler.jobstores.memory import MemoryJobStore

from incumbent.contrib.apscheduler import AsyncIOScheduler, BackgroundScheduler, BlockingScheduler, dispatch
from incumbent.contrib.pytest import election_engine
from incumbent.contrib.tick_record import TickCell
from incumbent.errors import InvalidInput
from tests.contrib.differential import until
from tests.contrib.schedulers import leading, new, note, ran
from tests.releases.trees import PREVIOUS, released_env

__all__ = ["election_engine", "new"]
pytestmark = pytest.mark.slow

NOTE = f"{note.__module__}:note"
PAST = datetime(2020, 1, 1, tzinfo=UTC)
FUTURE = datetime(2100, 1, 1, tzinfo=UTC)


def meet(label):
    ran.append(label)
    until(lambda: len(ran) == 2)


def before_first_write(monkeypatch, action):
    write, actions = TickCell.write, [action]

    async def intercepted(cell, value):
        if actions:
            actions.pop()()
        await write(cell, value)

    monkeypatch.setattr(TickCell, "write", intercepted)


def test_all_of_1000_jobs_run_with_default_grace_and_a_slow_engine(new, monkeypatch):
    before_first_write(monkeypatch, lambda: clock.shift(2))
    with time_machine.travel(PAST - timedelta(seconds=1), tick=False) as clock:
        scheduler = new(job_defaults={})
        for number in range(1000):
            scheduler.add_job(note, "cron", [number], hour=0)
        leading(scheduler)
        clock.shift(1)
        until(lambda: len(ran) >= 1000)
        scheduler.shutdown()
    assert sorted(ran) == list(range(1000))


def test_future_job_with_a_used_id_survives_a_failover(new):
    one = leading(new(shared=True))
    one.add_job(note)
    until(lambda: ran and not one.get_jobs())
    one.add_job(note, run_date=FUTURE)
    one.shutdown()
    assert [job.next_run_time for job in leading(new(shared=True)).get_jobs()] == [FUTURE]


def test_one_off_jobs_added_on_a_standby_run_whatever_their_order(new):
    leading(new(shared=True))
    standby = new(shared=True)
    standby.start()
    for number, run_date in enumerate([None, PAST, PAST]):
        standby.add_job(note, args=[number], run_date=run_date)
        until(lambda number=number: number in ran and not standby.get_jobs())
    assert ran == [0, 1, 2]


@pytest.mark.parametrize("option", ["run_date", "next_run_time"])
def test_one_off_jobs_in_memory_may_share_a_run_time(new, option):
    scheduler = leading(new())
    for number in (0, 1, 2, 0, 1):
        scheduler.add_job(note, args=[number], **{option: PAST})
        until(lambda: not scheduler.get_jobs())
    scheduler.shutdown()
    assert sorted(ran) == [0, 1, 2]


def test_interval_keeps_its_phase_with_a_database_file_on_each_host(new, tmp_path):
    started = PAST.replace(microsecond=500000)
    with time_machine.travel(started, tick=False) as clock:
        one, two = new(), new()
        for number, scheduler in enumerate((one, two)):
            scheduler.add_jobstore("sqlalchemy", url=f"sqlite:///{tmp_path}/host-{number}")
            scheduler.add_job(note, "interval", hours=1)
            clock.shift(60)
        leading(one)
        two.start()
        clock.shift(7200)
        until(lambda: ran)
        one.shutdown()
        until(lambda: two.get_job(NOTE).next_run_time > datetime.now(UTC))
        assert two.get_job(NOTE).next_run_time == started + timedelta(hours=3)
        two.shutdown()
    assert len(ran) == 1


def test_one_off_jobs_of_one_function_may_overlap(new):
    scheduler = leading(new())
    scheduler.add_job(meet, args=[1])
    until(lambda: ran and not scheduler.get_jobs())
    scheduler.add_job(meet, args=[2])
    until(lambda: ran == [1, 2])


def test_standby_reports_changes_that_the_leader_cannot_see(new, monkeypatch, caplog):
    leading(new())
    standby = new()
    standby.start()
    standby.add_job(note, "cron", year=2100, id="everywhere")
    assert "no effect" not in caplog.text
    monkeypatch.setattr(dispatch, "STARTUP_S", 0)
    with time_machine.travel(PAST, tick=False), pytest.raises(InvalidInput, match="all processes share"):
        standby.add_job(note)
    standby.remove_job("everywhere")
    assert "the removal of job everywhere has no effect" in caplog.text
    assert standby.get_jobs() == []


ONE_OFF_RUNS = {
    "now": lambda scheduler: scheduler.add_job(note),
    "later": lambda scheduler: scheduler.add_job(note, "date", run_date=FUTURE, id="new"),
    "overdue": lambda scheduler: scheduler.add_job(note, run_date=PAST),
    "next_run_time": lambda scheduler: scheduler.add_job(note, next_run_time=FUTURE),
    "decorator": lambda scheduler: scheduler.scheduled_job("date", run_date=FUTURE)(note),
    "cron": lambda scheduler: scheduler.add_job(note, "cron", year=2100, month=1, day=1),
    "replace": lambda scheduler: scheduler.add_job(note, run_date=FUTURE, id="once", replace_existing=True),
    "reschedule": lambda scheduler: scheduler.reschedule_job("daily", trigger="date", run_date=FUTURE),
    "modify": lambda scheduler: scheduler.get_job("once").modify(next_run_time="2100-01-01"),
    "resume": lambda scheduler: scheduler.resume_job("paused"),
    "run now": lambda scheduler: scheduler.modify_job("daily", next_run_time=PAST),
}


def with_declared_jobs(scheduler):
    scheduler.add_job(note, "interval", days=1, id="daily")
    scheduler.add_job(note, run_date="2101-01-01", id="once")
    scheduler.add_job(note, run_date="2101-01-01", id="paused", next_run_time=None)
    return scheduler


def schedule_of(scheduler):
    return [(job.id, job.trigger, job.next_run_time) for job in scheduler.get_jobs()]


@contextmanager
def started(scheduler):
    """Run a scheduler of any class in the background."""
    with ThreadPoolExecutor(1) as pool, closing(asyncio.new_event_loop()) as loop:
        if isinstance(scheduler, AsyncIOScheduler):
            loop.call_soon(scheduler.start)
            pool.submit(loop.run_forever)
        else:
            pool.submit(scheduler.start)
        try:
            until(lambda: scheduler._is_looping)
            yield scheduler
        finally:
            scheduler.shutdown()
            loop.call_soon_threadsafe(loop.stop)
            pool.shutdown()


@pytest.mark.parametrize("kind", [AsyncIOScheduler, BackgroundScheduler, BlockingScheduler])
def test_standby_rejects_a_one_off_run_in_its_memory(new, monkeypatch, kind):
    leading(new())
    with started(with_declared_jobs(new(kind=kind))) as standby:
        monkeypatch.setattr(dispatch, "STARTUP_S", 0)
        before = schedule_of(standby)
        for way, schedule in ONE_OFF_RUNS.items():
            with pytest.raises(InvalidInput, match=r"^jobstore: .* all processes share"):
                schedule(standby)
            assert schedule_of(standby) == before, way


@pytest.mark.parametrize("where", ["leader", "shared store", "start-up"])
def test_one_off_run_that_the_leader_will_see_is_accepted(new, monkeypatch, where):
    if where != "leader":
        leading(new())
    with started(with_declared_jobs(new(shared=where == "shared store"))) as scheduler:
        until(lambda: where != "leader" or scheduler._leader.leads)
        if where != "start-up":
            monkeypatch.setattr(dispatch, "STARTUP_S", 0)
        for way in ("later", "reschedule", "modify", "resume"):
            job = ONE_OFF_RUNS[way](scheduler)
            assert scheduler.get_job(job.id).next_run_time >= FUTURE


def test_standby_accepts_changes_that_schedule_no_one_off_run(new, monkeypatch):
    leading(new())
    with started(with_declared_jobs(new())) as standby:
        monkeypatch.setattr(dispatch, "STARTUP_S", 0)
        standby.add_job(note, "cron", year=2100, hour=6, id="recurring")
        standby.reschedule_job("daily", trigger="interval", days=2)
        standby.pause_job("once")
        assert [job.id for job in standby.get_jobs() if job.next_run_time] == ["daily", "recurring"]


def test_one_off_job_that_every_process_adds_after_start_runs_once(new):
    one, two = leading(new()), new()
    two.start()
    for scheduler in (two, one):
        scheduler.add_job(note, run_date=PAST, id="warm-up")
    until(lambda: ran)
    one.shutdown()
    until(lambda: not two.get_jobs())
    two.shutdown()
    assert ran == [None]


@pytest.mark.parametrize("change", ["remove_job", "pause_job"])
def test_change_while_a_run_is_recorded_is_kept(new, monkeypatch, change):
    other = new(shared=True)
    other.start(paused=True)
    for name in "ab":
        other.add_job(note, "cron", [name], id=name, year="2020,2100", next_run_time=PAST)
    before_first_write(monkeypatch, lambda: getattr(other, change)("a"))
    leader = leading(new(shared=True))
    until(lambda: ran)
    leader.shutdown()
    assert ran == ["b"]
    assert [job.id for job in other.get_jobs() if job.next_run_time] == ["b"]


def test_stored_jobs_follow_the_decorators_of_each_deployment(new):
    for years in ([2101], [2101, 2102, 2103], [2101, 2102, 2103], [2104, 2102], [2105]):
        scheduler = new(shared=True)
        for year in years:
            scheduler.scheduled_job("cron", year=year)(note)
        scheduler.start(paused=True)
        assert [job.next_run_time.year for job in scheduler.get_jobs()] == sorted(years)
        assert scheduler.get_job(NOTE).next_run_time.year == years[-1]


def test_decorators_after_start_declare_separate_jobs(new):
    scheduler = leading(new())
    for year in (2101, 2102, 2102):
        scheduler.scheduled_job("cron", year=year)(note)
    assert [job.id for job in scheduler.get_jobs()] == [NOTE, f"{NOTE}#2"]


def test_workers_that_add_the_same_jobs_do_not_duplicate_them(new):
    one, two = leading(new(shared=True)), new(shared=True)
    two.start()
    for label in "ab":
        one.add_job(note, "interval", [label], days=1)
        with pytest.raises(ConflictingIdError):
            two.add_job(note, "interval", [label], days=1)
    for label in "ab":
        two.add_job(note, "interval", [label], days=2, replace_existing=True)
    assert [(*job.args, job.trigger.interval.days) for job in one.get_jobs()] == [("a", 2), ("b", 2)]


def test_replace_existing_warns_once_if_it_adds_a_job(new, caplog):
    scheduler = leading(new())
    for label, warnings in (("a", 0), ("a", 0), ("b", 1), ("c", 1)):
        scheduler.add_job(note, "interval", [label], days=1, replace_existing=True)
        assert caplog.text.count("is not replaced") == warnings
    assert len(scheduler.get_jobs()) == 3


@pytest.mark.parametrize(("startup_s", "kept"), [(60, ["b"]), (0, ["a", "b"])])
def test_job_with_other_arguments_is_only_replaced_at_start_up(new, monkeypatch, startup_s, kept):
    """At start-up a deployment has edited them. Later, a request adds a job for another customer."""
    one, two = leading(new(shared=True)), new(shared=True)
    one.add_job(note, "interval", ["a"], days=1, replace_existing=True)
    two.start()
    monkeypatch.setattr(dispatch, "STARTUP_S", startup_s)
    two.add_job(note, "interval", ["b"], days=1, replace_existing=True)
    assert sorted(job.args[0] for job in one.get_jobs()) == kept


def test_explicit_next_run_time_outranks_the_record(new):
    for count in (1, 2):
        scheduler = new()
        scheduler.add_job(note, "interval", days=1, next_run_time=datetime.now(UTC))
        scheduler.start()
        until(lambda count=count: len(ran) == count)
        scheduler.shutdown()


def test_job_with_jitter_is_not_repeated_by_the_next_leader(new):
    with time_machine.travel(PAST - timedelta(seconds=1), tick=False) as clock:
        one, two = new(), new()
        for scheduler in (one, two):
            for number in range(20):
                scheduler.add_job(note, "cron", [number], hour=0, jitter=60)
        leading(one)
        two.start()
        clock.shift(120)
        until(lambda: len(ran) == 20)
        one.shutdown()
        until(lambda: all(job.next_run_time.day == 2 for job in two.get_jobs()))
        two.shutdown()
    assert len(ran) == 20


class FailingStore(MemoryJobStore):
    def __init__(self, *errors):
        super().__init__()
        self.errors = list(errors)

    def remove_job(self, job_id):
        if self.errors:
            raise self.errors.pop()
        super().remove_job(job_id)


def with_three_jobs(scheduler):
    for name in "abc":
        scheduler.add_job(note, args=[name], id=name, run_date=PAST)
    return scheduler


def test_failed_store_write_loses_and_repeats_nothing(new):
    scheduler = leading(with_three_jobs(new(jobstores={"default": FailingStore(ConnectionError())})))
    until(lambda: not scheduler.get_jobs())
    scheduler.shutdown()
    assert sorted(ran) == ["a", "b", "c"]


@pytest.mark.parametrize("fault", ["store", "thread", "executor"])
def test_broken_leader_hands_its_jobs_to_a_standby(new, monkeypatch, caplog, fault):
    monkeypatch.setattr(threading, "excepthook", lambda _: None)
    errors = {"store": [ConnectionError()] * 1000, "thread": [SystemExit()], "executor": []}[fault]
    broken = leading(new(jobstores={"default": FailingStore(*errors)}))
    if fault == "executor":
        broken._executors["default"].shutdown()
    standby = with_three_jobs(new())
    standby.start()
    with_three_jobs(broken)
    until(lambda: not standby.get_jobs())
    standby.shutdown()
    assert sorted(ran) == ["a", "b", "c"]
    assert "resigning: " in caplog.text


def test_job_can_shut_down_its_scheduler(new, caplog):
    one = leading(new())
    one.add_job(lambda: (one.shutdown(wait=False), note()), id="last")
    leading(new())
    assert ran == [None]
    assert "may be lost" not in caplog.text


def test_start_raises_if_the_engine_rejects_the_configuration(new):
    with pytest.raises(InvalidInput, match="locl"):
        new("locl:///jobs")
    scheduler = new("memory://unknown")
    with pytest.raises(InvalidInput, match="in-memory engine"):
        scheduler.start()
    assert not scheduler.running


def test_failed_start_leaves_the_election(new):
    scheduler = new()
    scheduler.add_job(note, jobstore="missing")
    with pytest.raises(KeyError):
        scheduler.start()
    assert leading(new()).term.is_valid


PROGRAM = """
import sys, threading
from incumbent.contrib.apscheduler import BackgroundScheduler

directory, year = sys.argv[1:]
options = {"timezone": "UTC", "job_defaults": {"misfire_grace_time": None}}
scheduler = BackgroundScheduler(f"local://{directory}/engine", "jobs", ttl=30, fenced=True, **options)
scheduler.add_jobstore("sqlalchemy", "sql", url=f"sqlite:///{directory}/jobs")

@scheduler.scheduled_job("cron", year=2101, jobstore="sql")
@scheduler.scheduled_job("cron", year=2102, jobstore="sql")
def report(): ...

@scheduler.scheduled_job("date", run_date="2020-01-01")
def once():
    print("once")

finished = threading.Event()
scheduler.add_job(finished.set, run_date=f"{year}-01-01", id=year)
scheduler.start()
assert finished.wait(40)
years = [job.next_run_time.year for job in scheduler.get_jobs("sql")]
scheduler.shutdown()
print(*years)
"""


@pytest.mark.timeout(120)
def test_upgrade_and_rollback_neither_lose_nor_duplicate_jobs(tmp_path):
    envs = [released_env("0.2.0"), None, released_env(PREVIOUS)]
    outputs = [
        subprocess.check_output(
            [sys.executable, "-c", PROGRAM, tmp_path, str(year)], env=env, text=True
        ).split()
        for year, env in enumerate(envs, 2021)
    ]
    assert outputs == [["once", "2101"], ["2101", "2102"], ["2101", "2102"]]


def test_program_that_ends_without_shutdown_logs_nothing(tmp_path):
    command = [sys.executable, "-c", PROGRAM.replace("scheduler.shutdown()", ""), tmp_path, "2021"]
    assert subprocess.run(command, capture_output=True, text=True, check=True).stderr == ""
