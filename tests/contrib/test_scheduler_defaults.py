"""With default settings, APScheduler and Celery beat lose no run to an outage or to another job's failure."""

import time
from datetime import UTC, datetime, timedelta

import pytest
import time_machine
from apscheduler.events import EVENT_JOB_ERROR, EVENT_JOB_EXECUTED, EVENT_JOB_MISSED
from celery.schedules import crontab

from incumbent.contrib.pytest import election_engine
from tests.contrib.beats import beats
from tests.contrib.differential import until
from tests.contrib.schedulers import leading, new, note, ran

__all__ = ["beats", "election_engine", "new"]
pytestmark = pytest.mark.slow
DAY_S = 86400


def ends_of(scheduler):
    codes = []
    scheduler.add_listener(
        lambda event: codes.append(event.code), EVENT_JOB_EXECUTED | EVENT_JOB_MISSED | EVENT_JOB_ERROR
    )
    return codes


@pytest.mark.parametrize("shared", [False, True])
@pytest.mark.parametrize(
    ("defaults", "options", "expected"),
    [
        ({}, {}, [EVENT_JOB_EXECUTED]),
        ({"misfire_grace_time": 1}, {}, [EVENT_JOB_MISSED]),
        ({}, {"misfire_grace_time": 1}, [EVENT_JOB_MISSED]),
        ({}, {"coalesce": False}, [EVENT_JOB_MISSED] * 2),
    ],
)
def test_monthly_job_is_made_up_once_unless_its_settings_forbid_it(new, shared, defaults, options, expected):
    def deploy():
        scheduler = new(shared=shared, job_defaults=defaults)
        scheduler.add_job(note, "cron", day=1, id="monthly", replace_existing=True, **options)
        return scheduler, ends_of(scheduler)

    with time_machine.travel(datetime(2027, 1, 1, tzinfo=UTC), tick=False) as clock:
        scheduler, ends = deploy()
        scheduler.start()
        until(lambda: ends)
        scheduler.shutdown()
        clock.move_to(datetime(2027, 3, 1, 1, 1, tzinfo=UTC))
        scheduler, ends = deploy()
        scheduler.start()
        until(lambda: ends)
        scheduler.shutdown()
    assert ends == expected


@pytest.mark.parametrize(("shared", "runs"), [(False, 1), (True, 2)])
def test_only_a_stored_job_is_made_up_by_a_restart_after_its_end_date(new, shared, runs):
    def deploy():
        scheduler = new(shared=shared, job_defaults={})
        scheduler.add_job(note, "cron", hour=3, end_date="2027-01-03", id="nightly", replace_existing=True)
        leading(scheduler)
        until(lambda: scheduler._checked_at and not scheduler._count_runs())
        scheduler.shutdown()

    with time_machine.travel(datetime(2027, 1, 1, 3, tzinfo=UTC), tick=False) as clock:
        deploy()
        clock.move_to(datetime(2027, 1, 5, tzinfo=UTC))
        deploy()
        deploy()
    assert len(ran) == runs


@pytest.mark.parametrize("shared", [False, True])
def test_job_that_is_turned_on_again_waits_for_its_next_time(new, shared):
    def deploy(**options):
        scheduler = new(shared=shared, job_defaults={})
        scheduler.add_job(note, "cron", hour=3, id="nightly", replace_existing=True, **options)
        leading(scheduler)
        until(lambda: scheduler._checked_at and not scheduler._count_runs())
        scheduler.shutdown()

    with time_machine.travel(datetime(2027, 1, 1, 3, tzinfo=UTC), tick=False) as clock:
        deploy()
        deploy(next_run_time=None)
        clock.move_to(datetime(2027, 2, 1, 12, tzinfo=UTC))
        deploy()
        assert len(ran) == 1
        clock.move_to(datetime(2027, 2, 2, 3, tzinfo=UTC))
        deploy()
    assert len(ran) == 2


def test_one_off_job_outlasts_an_outage_unless_its_date_had_passed_when_it_was_added(new):
    with time_machine.travel(datetime(2027, 1, 1, tzinfo=UTC), tick=False) as clock:
        scheduler = new(job_defaults={})
        ends = ends_of(scheduler)
        for name, hours in (("past", -1), ("now", 0), ("future", 1)):
            scheduler.add_job(
                note, "date", [name], id=name, run_date=datetime.now(UTC) + timedelta(hours=hours)
            )
        scheduler.start(paused=True)
        clock.shift(DAY_S)
        scheduler.resume()
        until(lambda: len(ends) == 3)
    assert ran == ["future"]


def test_failing_job_stops_neither_itself_nor_another(new):
    scheduler = new(job_defaults={})
    ends = ends_of(scheduler)
    scheduler.add_job(lambda: 1 / 0, "interval", seconds=0.05, id="failing")
    # On a busy machine, a run that overlaps the one before it would be skipped, which counts as a failure.
    scheduler.add_job(time.time, "interval", seconds=0.05, id="healthy", max_instances=1000)
    leading(scheduler)
    until(lambda: ends.count(EVENT_JOB_ERROR) > 2 and ends[-3:].count(EVENT_JOB_EXECUTED))
    assert scheduler._leader.failed_jobs() == ["failing"]


def test_monthly_task_is_sent_once_after_no_beat_has_run(beats):
    schedule = {"monthly": {"task": "monthly", "schedule": crontab(minute=0, hour=0, day_of_month=2)}}
    first = beats.start(beats.app(beat_schedule=schedule))
    assert beats.run() == []
    beats.stop(first)
    beats.clock.shift(40 * DAY_S)
    beats.start(beats.app(beat_schedule=schedule))
    assert [beats.run(), beats.run(3600)] == [["monthly"], []]
