"""A tick begins at most once, whichever leader asks, and the next leader reports the one that may be lost."""

import json
import logging
import time

import pytest

from incumbent.contrib import job_leader
from incumbent.contrib.application import ScheduledApplication
from incumbent.contrib.job_leader import LOOK_S, JobLeader
from incumbent.contrib.pytest import election_engine
from incumbent.contrib.tick_record import CELL, JOBS_MAX, LastTick, TickRecord
from incumbent.engines.cluster.engine import ClusterEngine
from incumbent.errors import NotAllowed, OutcomeUnknown
from incumbent.testing.memory import MemoryEngine
from tests.contrib.differential import until

__all__ = ["election_engine"]


def elected(engine: MemoryEngine, **options) -> JobLeader:
    leader = JobLeader(engine.url, "jobs", ttl=30, fenced=True, **options)
    leader.start()
    until(lambda: leader.term is not None)
    return leader


def test_a_tick_begins_once_over_all_leaders(election_engine: MemoryEngine, caplog) -> None:
    """P78."""
    one = elected(election_engine)
    assert [one.begin("a", at) for at in (5.0, 5.0, 4.0, 6.0)] == [True, False, False, True]
    assert one.begin("b", 5.0)
    one.done("b")
    one.close()
    assert not one.begin("a", 7.0)
    two = elected(election_engine)
    assert (two.last("a"), two.last("b"), two.last("c")) == (6.0, 5.0, None)
    assert [two.begin("a", at) for at in (6.0, 7.0)] == [False, True]
    two.close()
    assert [record.getMessage() for record in caplog.records if "may be lost" in record.getMessage()] == [
        "jobs: the tick of a at 6.0 may be lost, because its leader stopped during the run"
    ]


def intercept_writes(monkeypatch, handle):
    """Pass each write of the record to `handle`, as a function that performs it."""
    write_cells = ClusterEngine.write_cells

    async def intercepted(engine, group, writes, claimed):
        def write():
            return write_cells(engine, group, writes, claimed)

        return await (handle(write) if writes[0].name == CELL else write())

    monkeypatch.setattr(ClusterEngine, "write_cells", intercepted)


@pytest.mark.parametrize("fault", ["request lost", "response lost", "response late"])
def test_tick_stays_due_if_the_lease_ends_during_its_write(election_engine, monkeypatch, caplog, fault):
    async def fail(write):
        cells = None if fault == "request lost" else await write()
        election_engine.pass_time(60)
        if fault == "response late":
            return cells
        raise OutcomeUnknown("no response")

    leader = elected(election_engine)
    with monkeypatch.context() as patch, leader.acting():
        intercept_writes(patch, fail)
        assert leader.begin_all({"a": 5.0}) is None
    until(lambda: leader.leads)
    assert leader.begin_all({"a": 5.0}) == {"a"}
    leader.close()
    assert "may be lost" not in caplog.text


def test_batch_is_written_once_although_the_response_is_lost(election_engine, monkeypatch):
    applied = []

    async def lose_response(write):
        applied.append(await write())
        raise OutcomeUnknown("no response")

    intercept_writes(monkeypatch, lose_response)
    leader = elected(election_engine)
    ticks = {f"job-{number}": 5.0 for number in range(1000)}
    assert leader.begin_all(ticks) == set(ticks)
    leader.close()
    assert len(applied) == 1


@pytest.mark.slow
def test_leader_that_cannot_write_resigns(election_engine, monkeypatch, caplog):
    async def reject(_):
        raise NotAllowed("read only")

    leader = elected(election_engine)
    intercept_writes(monkeypatch, reject)
    assert not leader.begin("a", 5.0)
    elected(election_engine).close()
    leader.close()
    assert "resigning: runs cannot be recorded (NotAllowed: read only)" in caplog.text


def test_undone_and_amended_ticks_reach_the_next_leader(election_engine):
    one = elected(election_engine)
    assert one.begin_all({"a": 5.0}, {"a": "hourly"})
    assert one.begin_all({"a": 6.0, "b": 6.0})
    one.undo("a", "b")
    for job in "ac":
        one.amend(job, 1.0, "hourly")
    one.close()
    two = elected(election_engine)
    two.close()
    assert [two.last(job, "hourly") for job in "abc"] == [5.0, None, 1.0]
    assert two.recorded() == {"a": 5.0, "c": 1.0}
    assert two.last("a", "daily") is None


def test_stuck_scheduler_resigns(election_engine, monkeypatch, caplog):
    monkeypatch.setattr(job_leader, "STEP_S_MAX", 0.01)
    one = elected(election_engine)
    with one.acting():
        two = elected(election_engine)
        assert not one.begin("a", 5.0)
    one.close()
    two.close()
    assert "resigning: the scheduler has made no progress" in caplog.text


@pytest.mark.parametrize(
    ("application", "tasks", "warns"),
    [
        ("shop", ["orders", "new"], False),
        ("", [], False),
        ("billing", ["orders"], True),
        ("shop", ["bills"], True),
    ],
)
def test_standby_warns_about_a_different_application(election_engine, caplog, application, tasks, warns):
    caplog.set_level(logging.INFO)
    one, two = (JobLeader(election_engine.url, "jobs", ttl=30, fenced=True) for _ in range(2))
    one.start(ScheduledApplication.of("shop", ["orders"]))
    until(lambda: "this process is the leader" in caplog.text)
    two.start(ScheduledApplication.of(application, tasks))
    until(lambda: "on standby" in caplog.text)
    two.close()
    one.close()
    assert ("different application" in caplog.text) == warns


@pytest.mark.parametrize("id_length", [10, 400])
def test_one_off_jobs_do_not_displace_a_scheduled_job(id_length, caplog):
    record = TickRecord("jobs", lambda: ["monthly"])
    record.begin({"monthly": LastTick(1.0)})
    for day in range(30):
        record.begin({f"{day}-{number}".ljust(id_length): LastTick(2.0 + day) for number in range(100)})
        value = record.dump(256 * 1024)
        assert len(value) <= 256 * 1024
    content = json.loads(value)
    assert "monthly" in content["last"]
    assert len(content["last"]) <= JOBS_MAX
    assert set(content["open"]) <= set(content["last"])  # version 0.2.0 relies on it
    assert not caplog.records


def test_record_that_cannot_fit_is_reported(caplog):
    record = TickRecord("jobs", tuple)
    record.begin({f"job-{number}": LastTick(1.0) for number in range(100)})
    assert len(record.dump(500)) <= 500
    assert "use shorter job ids" in caplog.text


def test_the_record_keeps_the_jobs_that_ran_last(election_engine: MemoryEngine) -> None:
    leader = elected(election_engine)
    assert leader.begin_all({f"old-{number}": 1.0 for number in range(JOBS_MAX)})
    assert leader.begin("new", 5.0)
    assert len(leader._record.last) == JOBS_MAX
    assert (leader.last("new"), leader.last("old-0"), leader.last("old-1")) == (5.0, None, 1.0)
    leader.close()


def test_it_can_be_closed_in_the_middle_of_a_step(election_engine: MemoryEngine) -> None:
    """As by a signal's handler. Its thread may wait for the end of that step."""
    leader = elected(election_engine)
    began_s = time.monotonic()
    with leader.acting():
        time.sleep(1.5 * LOOK_S)
        leader.close()
    assert time.monotonic() - began_s < 20
