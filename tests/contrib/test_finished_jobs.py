"""The record forgets APScheduler's finished one-off jobs, and no process starts one of them again."""

import time
from datetime import UTC, datetime, timedelta

import pytest
import time_machine

from incumbent.contrib import tick_record
from incumbent.contrib.pytest import election_engine
from incumbent.contrib.tick_record import FINISHED_MAX, LastTick, TickRecord
from tests.contrib.differential import until
from tests.contrib.schedulers import leading, new, note, ran

__all__ = ["election_engine", "new"]
BYTES_MAX = 256 * 1024


def test_only_the_latest_finished_jobs_stay_beside_those_that_are_needed():
    record = TickRecord("jobs", lambda: ["declared"])
    needed = {
        "declared": LastTick(1.0),
        "recurring": LastTick(1.0, next=9e9),
        "startable": LastTick(1.0, keep_until=time.time() + 3600),
    }
    record.begin(needed | {"running": LastTick(1.0)})
    for job in needed:
        record.end_run(job, 1.0, None, 0.1)
    successor = TickRecord("jobs", lambda: ["declared"])
    successor.load(record.dump(BYTES_MAX))
    for at in range(2, 502):
        successor.begin({str(at): LastTick(at)})
        successor.end_run(str(at), at, None, 0.1)
    record.load(successor.dump(BYTES_MAX))
    assert list(record.last) == [*needed, "running", *map(str, range(502 - FINISHED_MAX, 502))]
    assert record.forgotten == 501 - FINISHED_MAX


def remind(scheduler, name, at, **options):
    scheduler.add_job(note, "date", [name], id=name, run_date=at, **options)


def run_reminders(scheduler, names, **options):
    """Run them in order, as jobs that were added after start-up."""
    scheduler._is_starting_up = lambda: False
    for name in names:
        remind(scheduler, name, datetime.now(UTC), **options)
        until(lambda: name in ran and not scheduler._leader._record._open)  # noqa: B023


@pytest.mark.slow
def test_standby_does_not_repeat_its_copy_of_a_forgotten_job(new, monkeypatch, caplog):
    """P78."""
    monkeypatch.setattr(tick_record, "FINISHED_MAX", 1)
    one, two = leading(new()), new()
    remind(two, "a", datetime.now(UTC))
    two.start()
    run_reminders(one, "abc")
    until(lambda: "a" not in one._leader.recorded())
    remind(two, "d", datetime.now(UTC))
    one.shutdown()
    until(lambda: not two.get_jobs())
    two.shutdown()
    assert ran == list("abcd")
    assert "skipping job a at" in caplog.text


@pytest.mark.slow
@pytest.mark.parametrize(("shared", "grace_s"), [(False, 600), (True, 600), (True, None)])
def test_entry_stays_for_as_long_as_its_job_could_start_again(new, monkeypatch, shared, grace_s):
    """P78."""
    monkeypatch.setattr(tick_record, "FINISHED_MAX", 1)
    with time_machine.travel(datetime(2027, 1, 1, tzinfo=UTC), tick=False) as clock:
        scheduler = leading(new(shared=shared))
        due = datetime.now(UTC)
        run_reminders(scheduler, "abc", misfire_grace_time=grace_s)
        clock.shift(grace_s or 1)
        run_reminders(scheduler, "d")
        remind(scheduler, "a", due, misfire_grace_time=grace_s)
        until(lambda: not scheduler.get_jobs())
        clock.shift(timedelta(minutes=2))
        run_reminders(scheduler, "e")
        until(lambda: "c" not in scheduler._leader.recorded())
    assert ran == list("abcde")
