"""A run that was recorded but never began is due again, and one that may have begun is not."""

import json
import time
from datetime import UTC, datetime, timedelta

import pytest

from incumbent.contrib import unstarted_ticks
from incumbent.contrib.pytest import election_engine
from incumbent.contrib.tick_record import LastTick, TickRecord, UnstartedTick
from tests.contrib.beats import DATABASE, FileScheduler, Killed, beats, drain
from tests.contrib.differential import until
from tests.contrib.django_project import empty_beat_models
from tests.contrib.schedulers import leading, new, note, ran
from tests.contrib.stalled_writes import reports, stall_next_run

__all__ = ["beats", "election_engine", "new", "reports"]
BYTES_MAX = 256 * 1024


def record_after(value=None, reports=None):
    record = TickRecord("jobs", tuple)
    record.load(value, reports=reports)
    return record


def begin(record, at, token):
    record.begin({"a": LastTick(at, token=token)})
    return record.dump(BYTES_MAX)


@pytest.fixture
def stalled():
    """The stored record and the report of a term that ran tick 5, and recorded tick 6 but never began it."""
    record = record_after()
    begin(record, 5.0, "1")
    record.on_saved()
    stored = begin(record, 6.0, "1")
    record.undo("a")
    return stored, {"1": record.take_unstarted()}


def test_report_that_is_there_at_the_election_makes_the_tick_due_without_an_alarm(stalled, caplog):
    record = record_after(*stalled)
    assert (record.last["a"].at, record.errors) == (5.0, {})
    assert "never began, so it is due again" in caplog.text
    assert "may be lost" not in caplog.text


def test_late_report_reaches_any_later_leader(stalled, caplog):
    stored, report = stalled
    second = record_after(stored)
    assert "may be lost" in caplog.text
    third = record_after(second.dump(BYTES_MAX))
    assert third.is_in_doubt("a")
    assert third.take_back(report)
    assert (third.last["a"].at, third.errors) == (5.0, {})


@pytest.mark.parametrize("at", [6.0, 7.0])
def test_report_never_takes_back_the_tick_of_another_term(stalled, at):
    """P78."""
    stored, report = stalled
    second = record_after(stored, report)
    third = record_after(begin(second, at, "2"), report)
    assert not third.take_back(report)
    assert third.last["a"].at == at


def test_report_of_a_write_that_was_never_applied_spares_the_run_before(stalled):
    """P78."""
    _, report = stalled
    record = record_after(begin(record_after(), 5.0, "1"), report)
    assert record.is_in_doubt("a")
    assert not record.due_again


def test_tick_that_began_at_its_second_attempt_is_not_reported():
    """P78."""
    record = record_after()
    begin(record, 5.0, "1")
    record.undo("a")
    begin(record, 5.0, "1")
    record.on_saved()
    assert record.take_unstarted() == {}


def test_report_covers_each_failed_attempt_of_its_term():
    record = record_after()
    stored = begin(record, 5.0, "1")
    record.undo("a")
    begin(record, 5.5, "1")
    record.undo("a")
    assert record_after(stored, {"1": record.take_unstarted()}).last == {}


def test_reports_are_bounded_and_keep_the_latest():
    ticks = {f"job-{number}": UnstartedTick(5.0) for number in range(100)}
    many = {str(token): ticks for token in range(20)}
    assert len(json.loads(unstarted_ticks._encode(many, BYTES_MAX))) == unstarted_ticks.REPORTS_MAX
    value = unstarted_ticks._encode(many, 1000)
    assert len(value) <= 1000
    assert "job-0" in unstarted_ticks._decode(value)["19"]
    assert unstarted_ticks._decode(b"other data") == {}


def triggers(due):
    return {
        "recurring": {"trigger": "interval", "hours": 1, "start_date": due},
        "last run": {"trigger": "interval", "hours": 1, "start_date": due, "end_date": due},
        "one-off": {"trigger": "date", "run_date": due},
    }


@pytest.mark.slow
@pytest.mark.parametrize("is_late", [False, True])
@pytest.mark.parametrize("shared", [False, True])
@pytest.mark.parametrize("kind", triggers(None))
def test_apscheduler_job_runs_once_on_the_successor(new, election_engine, reports, kind, shared, is_late):
    one = leading(new(shared=shared))
    stall_next_run(one._leader, election_engine)
    two = new(shared=shared)
    due = datetime.now(UTC).replace(microsecond=0) - timedelta(seconds=5)
    for scheduler in (one,) if shared else (two, one):
        scheduler.add_job(note, id="job", next_run_time=due, misfire_grace_time=4, **triggers(due)[kind])
    until(lambda: one._leader.term is None)
    if not is_late:
        reports.arrive()
    leading(two)
    if is_late:
        until(lambda: getattr(two.get_job("job"), "next_run_time", None) != due)
        assert ran == []
        reports.arrive()
    until(lambda: ran)
    two.shutdown()
    one._leader.resign("", 0)
    until(lambda: one._leader.leads and getattr(one.get_job("job"), "next_run_time", None) != due)
    one.shutdown()
    assert ran == [None]


@pytest.mark.slow
def test_stored_job_runs_although_an_earlier_successor_has_advanced_it(new, election_engine, reports):
    one = leading(new(shared=True))
    stall_next_run(one._leader, election_engine)
    due = datetime.now(UTC)
    one.add_job(note, "interval", hours=1, id="job", next_run_time=due)
    until(lambda: one._leader.term is None)
    two = leading(new(shared=True))
    until(lambda: two.get_job("job").next_run_time > due)
    two.shutdown()
    three = leading(new(shared=True))
    reports.arrive()
    until(lambda: ran and three.get_job("job").next_run_time == due + timedelta(hours=1))
    assert ran == [None]


@pytest.mark.slow
def test_job_that_was_paused_meanwhile_stays_paused(new, election_engine, reports):
    one = leading(new(shared=True))
    stall_next_run(one._leader, election_engine)
    one.add_job(note, "interval", hours=1, id="job", next_run_time=datetime.now(UTC))
    until(lambda: one._leader.term is None)
    two = leading(new(shared=True))
    two.pause_job("job")
    reports.arrive()
    until(lambda: two._leader.due_again() and two._compared)
    assert (ran, two.get_job("job").next_run_time) == ([], None)


@pytest.fixture(params=["file", "row", "one-off row"])
def task(request, beats):
    """Two beats with a task that is due in a minute. Returns how often it is sent in the minute after that."""
    if request.param == "file":
        app = beats.app(beat_schedule={"task": {"task": "task", "schedule": 60}})
    else:
        models = empty_beat_models()
        if request.param == "row":
            when = {"interval": models.IntervalSchedule.objects.create(every=60, period="seconds")}
        else:
            soon = datetime.now(UTC) + timedelta(seconds=60)
            when = {"clocked": models.ClockedSchedule.objects.create(clocked_time=soon), "one_off": True}
        models.PeriodicTask.objects.create(name="task", task="task", **when)
        app = beats.app(incumbent_scheduler=DATABASE)
    beats.start(app)
    beats.start(app)
    assert beats.run() == []
    return int(request.param != "one-off row")


@pytest.mark.slow
@pytest.mark.parametrize("is_late", [False, True])
def test_celery_task_is_sent_once_by_the_successor(beats, task, reports, is_late):
    one = beats.leader()
    stall_next_run(one._leader, beats.engine)
    beats.clock.shift(60)
    drain(one)
    until(lambda: one._leader.term is None)
    if is_late:
        assert beats.run(1) == []
    reports.arrive()
    until(beats.leader()._leader.due_again)
    assert beats.run(1) == ["task"]
    one._leader.resign("", 0)
    beats.hand_over()
    assert beats.run(1) == []
    assert beats.run(60) == ["task"] * task


@pytest.mark.slow
def test_celery_task_is_sent_once_if_a_signal_stops_the_beat_before_the_send(beats, task):
    one = beats.leader()

    def signalled(*_, **__):
        one.close()  # as Celery's handler does, which saves the advanced task
        raise Killed

    one.apply_entry = signalled
    beats.clock.shift(60)
    with pytest.raises(Killed):
        drain(one)
    beats.running.remove(one)
    one._leader.close()
    assert beats.run(1) == ["task"]
    assert beats.run(1) == []
    assert beats.run(60) == ["task"] * task


@pytest.mark.slow
def test_celery_task_that_was_sent_meanwhile_ignores_the_report(beats, task, reports):
    """P78."""
    one = beats.leader()
    stall_next_run(one._leader, beats.engine)
    beats.clock.shift(60)
    drain(one)
    until(lambda: one._leader.term is None)
    assert beats.run(60) == ["task"] * task
    reports.arrive()
    time.sleep(0.2)
    assert beats.run(1) == ["task"] * (1 - task)


class AdvancesInApplyAsync(FileScheduler):
    def tick(self):
        for entry in list(self.schedule.values()):
            if self.is_due(entry)[0]:
                self.send(entry)
        return 1

    def send(self, entry):
        self.apply_async(entry)


class SendsThroughTheApp(AdvancesInApplyAsync):
    def send(self, entry):
        self.reserve(entry)
        self.app.send_task(entry.task)


@pytest.mark.slow
@pytest.mark.parametrize("wrapped", [AdvancesInApplyAsync, SendsThroughTheApp])
def test_celery_task_is_sent_once_by_a_scheduler_with_its_own_tick(beats, wrapped):
    """P78."""
    schedule = {"task": {"task": "task", "schedule": 60}}
    beats.start(beats.app(incumbent_scheduler=wrapped, beat_schedule=schedule))
    assert [beats.run(after_s) for after_s in (0, 60, 1, 1, 60)] == [[], ["task"], [], [], ["task"]]


class ExtendsTick(FileScheduler):
    def tick(self):
        return min(super().tick(), 5)


@pytest.mark.slow
def test_celery_task_is_due_again_if_a_scheduler_only_extends_tick(beats):
    schedule = {"task": {"task": "task", "schedule": 60}}
    beat = beats.start(beats.app(incumbent_scheduler=ExtendsTick, beat_schedule=schedule))
    assert beats.run() == []

    def interrupted(*_, **__):
        del beat.apply_entry
        raise Killed

    beat.apply_entry = interrupted
    with pytest.raises(Killed):
        beats.run(60)
    assert [beats.run(1), beats.run(1)] == [["task"], []]
