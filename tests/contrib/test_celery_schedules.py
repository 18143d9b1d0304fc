"""Failovers, outages and configuration errors of Celery beat, in simulated time."""

import asyncio
import logging
import time
from contextlib import nullcontext
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import pytest
from celery import Celery
from celery.beat import ScheduleEntry
from celery.exceptions import OperationalError
from celery.schedules import crontab
from celery.utils.imports import symbol_by_name
from django import db
from django.db import connection
from django.test import override_settings
from django.test.utils import CaptureQueriesContext

from incumbent.contrib import celery as adapter
from incumbent.contrib.application import ScheduledApplication
from incumbent.contrib.pytest import election_engine
from incumbent.contrib.tick_record import digest
from incumbent.errors import InvalidInput
from incumbent.leadership.blocking.blocking import portal_of
from tests.contrib.beats import DATABASE, beats, broker_down, drain
from tests.contrib.differential import until
from tests.contrib.django_project import empty_beat_models
from tests.examples import ROOT, sections

__all__ = ["beats", "election_engine"]
pytestmark = pytest.mark.slow
HOUR = 3600


def tasks(**schedules):
    return {name: {"task": name, "schedule": schedule} for name, schedule in schedules.items()}


def deploy(beats, file=None, **settings):
    for beat in list(beats.running):
        beats.stop(beat)
    beats.start(beats.app(**settings), file)
    return beats.run()


def test_deployments_without_a_schedule_file_do_not_postpone_a_task(beats):
    sent = [deploy(beats, beat_schedule=tasks(daily=24 * HOUR)) + beats.run(8 * HOUR) for _ in range(6)]
    assert sent == [[], [], ["daily"]] * 2


def test_schedule_may_contain_entry_objects(beats):
    app = beats.app()
    app.conf.beat_schedule = {"hourly": ScheduleEntry(task="hourly", schedule=HOUR, app=app)}
    beats.start(app)
    assert [beats.run(), beats.run(HOUR)] == [[], ["hourly"]]


@pytest.mark.parametrize(
    ("namespace", "valid", "unknown"),
    [
        (None, "incumbent_election", "incumbent_elction"),
        ("CELERY", "CELERY_INCUMBENT_ELECTION", "CELERY_INCUMBENT_ELCTION"),
        ("CELERY", "INCUMBENT_URL", "INCUMBENT_ELECTION"),
    ],
)
def test_unknown_setting_is_reported(beats, caplog, namespace, valid, unknown):
    app = Celery("shop", broker="memory://")
    app.config_from_object(SimpleNamespace(**{valid: "a", unknown: "b"}), namespace=namespace)
    app.conf.update(incumbent_url=beats.engine.url, incumbent_scheduler="celery.beat:Scheduler")
    beats.start(app)
    assert caplog.text.count("ignores the setting") == 1
    assert f"ignores the setting {unknown};" in caplog.text


def test_django_settings_are_not_reported(beats, caplog):
    beats.start(beats.app(INCUMBENT_URL=beats.engine.url, INCUMBENT_TTL=60))
    assert "ignores the setting" not in caplog.text


def test_settings_without_a_namespace(beats):
    """The beat would send none of the database's tasks. The guide's fix works."""
    app = Celery("shop", broker="memory://")
    app.config_from_object(SimpleNamespace(CELERY_INCUMBENT_SCHEDULER="django"))
    app.conf.update(incumbent_url=beats.engine.url, incumbent_ttl="soon")
    with pytest.raises(InvalidInput, match=r"^CELERY_INCUMBENT_SCHEDULER: .* app\.conf\.incumbent_scheduler"):
        beats.start(app)
    exec(sections(ROOT / "docs/frameworks/celery.md")["django-celery-beat"][0], {"app": app})
    app.conf.incumbent_ttl = 30
    empty_beat_models()
    assert isinstance(beats.start(app), symbol_by_name(DATABASE))


def test_task_that_starts_afresh_after_an_older_leader_is_reported(beats, caplog):
    hourly = tasks(added=crontab(minute=0))
    assert deploy(beats, beat_schedule=hourly) + beats.run(HOUR) == ["added"]
    assert deploy(beats) + beats.run(HOUR + 60) == []
    assert "are skipped" not in caplog.text
    assert deploy(beats, beat_schedule=hourly) + beats.run(HOUR) == ["added"]
    assert caplog.text.count("added was not in an earlier leader's schedule") == 1


def test_failovers_do_not_block_a_frequent_task_behind_an_hourly_one(beats):
    app = beats.app(beat_schedule=tasks(often=1, hourly=HOUR))
    beats.start(app), beats.start(app)
    for _ in range(2):
        assert beats.run(HOUR) == ["hourly", "often"]
        beats.hand_over()
        assert [beats.run(1) for _ in range(3)] == [["often"]] * 3


def test_crontab_keeps_its_time_zone(beats):
    deploy(beats, timezone="Europe/Berlin", beat_schedule=tasks(report=crontab(hour=6, minute=0)))
    assert [hour for hour in range(1, 49) if beats.run(HOUR)] == [5, 29]


def test_late_run_in_the_repeated_hour_is_sent_once(beats):
    beats.clock.move_to(datetime.fromisoformat("2027-11-07T00:50-04:00").timestamp())
    deploy(beats, timezone="America/New_York", beat_schedule=tasks(report=crontab(hour=1, minute=30)))
    assert beats.run(80 * 60) + beats.run(20 * 60) + beats.run(23 * HOUR) == ["report"]
    assert beats.run(HOUR) == ["report"]


def test_plain_beats_schedule_file_is_adopted(beats):
    app, file = beats.app(beat_schedule=tasks(daily=24 * HOUR)), {}
    app.conf.incumbent_scheduler(app, schedule_filename=file).close()
    beats.clock.shift(20 * HOUR)
    beats.start(app, file)
    assert [beats.run(), beats.run(4 * HOUR)] == [[], ["daily"]]


def test_leader_with_an_older_schedule_causes_no_repeat(beats):
    new = beats.app(beat_schedule=tasks(added=HOUR))
    first, _, last = [beats.start(app) for app in (new, beats.app(), new)]
    last._leader.resign("the old version leads first", HOUR)
    assert beats.run(HOUR) == ["added"]
    beats.stop(first)
    assert beats.run(60) == []
    last._leader.resign("", 0)
    beats.hand_over()
    assert [beats.run(60), beats.run(HOUR - 120)] == [[], ["added"]]


@pytest.mark.timeout(180)
def test_thousand_tasks_due_together_are_all_sent(beats, monkeypatch):
    monkeypatch.setattr(adapter, "BROKER_TRUSTED_S", 60)
    names = sorted(f"t{number}" for number in range(1000))
    deploy(beats, beat_schedule=tasks(**dict.fromkeys(names, HOUR)))
    assert beats.run(HOUR) == names


@pytest.mark.parametrize(("late_s", "expected"), [(8, ["report"]), (600, [])])
def test_failover_does_not_count_against_the_starting_deadline(beats, late_s, expected):
    app = Celery(broker="memory://")
    settings = SimpleNamespace(
        CELERY_BEAT_CRON_STARTING_DEADLINE=2,
        CELERY_BEAT_SCHEDULE=tasks(report=crontab(hour=1, minute=0)),
        CELERY_INCUMBENT_SCHEDULER="celery.beat:Scheduler",
        CELERY_INCUMBENT_URL=beats.engine.url,
    )
    app.config_from_object(settings, namespace="CELERY")
    app.send_task = lambda task, *_, **__: beats.sent.append((time.time(), task))
    beats.start(app), beats.start(app), beats.run()
    beats.hand_over()
    assert beats.run(HOUR + late_s) == expected
    assert app.conf.beat_cron_starting_deadline == 2


@pytest.fixture
def leader(beats):
    """The leader of two beats with an hourly task."""
    for _ in range(2):
        beats.start(beats.app(beat_schedule=tasks(report=HOUR)))
    beats.run()
    return beats.leader()


def test_leader_without_broker_hands_the_task_over_and_recovers(beats, leader, caplog):
    with broker_down(leader.app):
        assert beats.run(HOUR) == ["report"]
    assert "the broker is unreachable" in caplog.text
    beats.stop(beats.leader())
    assert beats.run(HOUR) == ["report"]


@pytest.mark.parametrize(("error", "resigns"), [(OperationalError, True), (TypeError, False)])
def test_failed_send_is_logged_and_not_repeated(beats, leader, caplog, error, resigns):
    def fail(*_, **__):
        raise error("on purpose")

    leader.app.send_task = fail
    assert beats.run(HOUR) == []
    assert "on purpose" in caplog.text
    assert (beats.leader() is not leader) == resigns


def test_leader_whose_main_loop_hangs_resigns(beats, leader, caplog):
    leader._ticked_s -= 61
    until(lambda: beats.leader() is not leader)
    assert "main loop has not run" in caplog.text


OTHER_BROKER = {"broker_url": "memory:///other"}
OTHER_QUEUE = {"task_default_queue": "other"}


def join(beats, caplog, name, **settings):
    """Start a beat, and return it once it has compared itself with the leader."""
    caplog.set_level(logging.INFO)
    caplog.clear()
    beat = beats.start(beats.app(name, **settings))
    until(lambda: "on standby" in caplog.text)
    portal, _ = portal_of(beat._leader._cluster)
    portal.call(asyncio.sleep(0))  # the comparison is in the same step of the loop as that message
    return beat


@pytest.mark.parametrize(
    ("name", "first", "second"),
    [
        ("billing", tasks(orders=HOUR), {"beat_schedule": tasks(bills=HOUR)}),
        ("shop", tasks(orders=HOUR), {"beat_schedule": tasks(bills=HOUR)} | OTHER_BROKER),
        ("billing", tasks(orders=HOUR), {"beat_schedule": tasks(orders=HOUR, bills=HOUR)} | OTHER_QUEUE),
        ("billing", {}, OTHER_BROKER),
    ],
    ids=["name and tasks", "same name", "a common task", "schedules in a database"],
)
def test_second_application_in_the_default_election_stops(beats, caplog, name, first, second):
    beats.start(beats.app(beat_schedule=first))
    beats.leader()
    other = join(beats, caplog, name, **second)
    with pytest.raises(InvalidInput, match=r"^incumbent_election: .* another application"):
        other.tick()
    beats.stop(other)
    assert beats.run() + beats.run(HOUR) == list(first)


def test_applications_with_their_own_elections_both_send(beats):
    beats.start(beats.app(beat_schedule=tasks(orders=HOUR)))
    beats.start(beats.app("billing", beat_schedule=tasks(bills=HOUR), incumbent_election="billing"))
    until(lambda: all(beat._leader.leads for beat in beats.running))
    assert beats.run() + beats.run(HOUR) == ["bills", "orders"]


@pytest.mark.parametrize(
    ("name", "task", "settings"),
    [
        ("store", "orders", {"beat_schedule": tasks(orders=HOUR)}),
        ("shop", "bills", {"beat_schedule": tasks(bills=HOUR)}),
        ("shop", "orders", {"beat_schedule": tasks(orders=HOUR)} | OTHER_BROKER),
        ("store", "store.orders", {"beat_schedule": {"orders": {"task": "store.orders", "schedule": HOUR}}}),
        ("store", "orders", {"beat_schedule": tasks(orders=HOUR), "broker_url": "memory://new:password@/"}),
        ("store", "bills", {"beat_schedule": tasks(bills=HOUR), "incumbent_election": "celery-beat"}),
    ],
    ids=["name", "tasks", "broker", "package", "name and credentials", "explicit election"],
)
def test_rolling_deployment_is_not_mistaken_for_another_application(beats, caplog, name, task, settings):
    old = beats.start(beats.app(beat_schedule=tasks(orders=HOUR)))
    assert beats.run() == []
    join(beats, caplog, name, **settings)
    assert beats.run(HOUR) == ["orders"]
    beats.stop(old)
    beats.run()  # a new task has been due since its beat was an hour old
    assert beats.run(HOUR) == [task]


@pytest.mark.parametrize(("task", "stops"), [("orders", False), ("bills", True)])
def test_beat_is_compared_with_a_leader_of_release_0_8(beats, caplog, monkeypatch, task, stops):
    with monkeypatch.context() as patch:
        published = {"application": "shop", "tasks": [digest("orders")]}
        patch.setattr(ScheduledApplication, "published", lambda _: published)
        beats.start(beats.app(beat_schedule=tasks(orders=HOUR)))
        beats.leader()
    beat = join(beats, caplog, "billing", beat_schedule=tasks(**{task: HOUR}))
    with pytest.raises(InvalidInput, match="another application") if stops else nullcontext():
        beat.tick()


@pytest.mark.parametrize(
    ("setting", "value", "field"),
    [
        ("incumbent_url", "postgress://db/app", "url"),
        ("incumbent_ttl", "soon", "incumbent_ttl"),
        ("incumbent_election", "", "incumbent_election"),
        ("incumbent_scheduler", "celery.beat:Missing", "incumbent_scheduler"),
        ("incumbent_scheduler", "incumbent.contrib.celery:Scheduler", "incumbent_scheduler"),
    ],
)
def test_invalid_setting_fails_at_startup(beats, setting, value, field):
    app = beats.app()
    app.conf[setting] = value
    with pytest.raises(InvalidInput, match=f"^{field}: "):
        beats.start(app)


@pytest.fixture
def rows(beats):
    """Two beats on django-celery-beat, with an interval task and a one-off task, both due in a minute."""
    models = empty_beat_models()
    rows = models.PeriodicTask.objects
    soon = models.ClockedSchedule.objects.create(clocked_time=datetime.now(UTC) + timedelta(seconds=60))
    minute = models.IntervalSchedule.objects.create(every=60, period="seconds")
    rows.create(name="once", task="once", clocked=soon, one_off=True)
    rows.create(name="often", task="often", interval=minute)
    app = beats.app(incumbent_scheduler=DATABASE)
    beats.start(app), beats.start(app), beats.run()
    return rows


def test_one_off_task_stays_due_during_an_outage(beats, rows):
    beats.clock.shift(10)
    rows.get(name="often").delete()
    beats.run()
    beats.clock.shift(50)
    beats.run_without_engine()
    assert beats.sent == []
    assert beats.run(10) == ["once"]


def test_run_that_could_not_be_recorded_is_not_saved_at_shutdown(beats, rows):
    leader = beats.leader()
    beats.clock.shift(60)
    beats.run_without_engine()
    beats.stop(leader)
    assert [row.total_run_count for row in rows.filter(name__in=("often", "once"))] == [0, 0]
    assert beats.run(10) == ["often", "once"]


def test_one_off_task_runs_again_when_enabled_again(beats, rows):
    assert beats.run(60) == ["often", "once"]
    beats.hand_over()
    assert beats.run(10) == []
    assert rows.filter(name="once", enabled=False).update(enabled=True) == 1  # as the admin action does
    beats.hand_over()
    assert beats.run(10) == ["once"]


def test_runs_missing_from_the_database_are_not_repeated(beats, rows):
    beats.leader().sync = lambda: None
    assert beats.run(60) == ["often", "once"]
    beats.hand_over()
    assert [beats.run(10), beats.run(50)] == [[], ["often"]]
    assert not rows.get(name="once").enabled


def test_new_leader_continues_the_run_count(beats, rows):
    for _ in range(3):
        beats.run(60)
        beats.hand_over()
    assert rows.get(name="often").total_run_count == 3


def test_beats_that_are_elected_during_a_database_outage_keep_running(beats, rows, caplog):
    def refuse(*_):
        raise db.OperationalError("the database is down")

    with connection.execute_wrapper(refuse):
        beats.hand_over()
        until(lambda: beats.leader().tick() and "the schedule's store failed" in caplog.text)
    assert beats.run(60) == ["often", "once"]


def test_starting_standby_does_not_postpone_a_first_run(beats):
    empty_beat_models()
    app = beats.app(incumbent_scheduler=DATABASE, beat_schedule=tasks(daily=24 * HOUR))
    beats.start(app)
    assert beats.run(20 * HOUR) == []
    beats.start(app)
    assert beats.run(4 * HOUR) == ["daily"]


def test_idle_beats_query_the_database_every_five_seconds(beats, rows):
    with CaptureQueriesContext(connection) as queries:
        for _ in range(50):
            beats.clock.shift(0.21)
            for beat in beats.running:
                drain(beat)
    assert sum(query["sql"].startswith("SELECT") for query in queries) == 2


def test_django_project_needs_no_url_in_celery(beats, monkeypatch):
    empty_beat_models()
    app = beats.app(beat_schedule=tasks(report=HOUR))
    app.conf.incumbent_url = None
    monkeypatch.delenv("INCUMBENT_URL", raising=False)
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "settings")
    with override_settings(INCUMBENT_URL=beats.engine.url):
        beats.start(app)
    assert beats.run(HOUR) == ["report"]
