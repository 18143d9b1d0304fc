"""The kind, the problem and the scheduled jobs in an election's summary."""

import json
from dataclasses import replace

import pytest

from incumbent.engines.api import Entry, Roster
from incumbent.leadership.reports.scheduled import ScheduledJob
from incumbent.leadership.reports.summary import summary_of
from incumbent.leadership.state import history
from incumbent.leadership.state.control import CONTROL_CELL
from incumbent.leadership.state.history import HISTORY_CELL, Record

ENDED = {HISTORY_CELL: history.encode((Record(7, "old", 1000, 2000, "closed"),))}


def summary(name="e", values=ENDED, *members, now_s=0):
    return summary_of(name, Roster(None, members, 9 if members else None), values, values, now_s * 1000)


@pytest.mark.parametrize(
    ("name", "cell", "kind", "problem"),
    [
        ("e", "own", "election", "no_candidates"),
        ("lock", "own", "election", "no_candidates"),
        ("lock/a", "own", "lock", None),
        ("semaphore/a/queue", "slots", "semaphore", None),
        ("membership/a", "own", "membership", None),
        ("standby/a", "in-sync", "standby", "no_candidates"),
        ("e", "slots", "cache", "no_candidates"),
        ("e", "ring", "ring", "no_candidates"),
        ("e", "partitions", "partitions", "no_candidates"),
        ("e", "last-ticks", "schedule", "no_candidates"),
        ("e", "last-runs", "schedule", None),
    ],
)
def test_kinds_and_whether_they_need_a_leader(name, cell, kind, problem):
    found = summary(name, ENDED | {cell: b"\xff"})
    assert (found.kind, found.problem and found.problem.code, found.since_ms) == (kind, problem, 2000)


def test_a_silent_leader_and_an_unreadable_cell_are_problems():
    assert summary("e", ENDED, Entry("id", 9, b"a", ours=True)).problem is None
    assert summary("e", ENDED, Entry("id", 9, b"a", ours=True, expires_in=1.0)).problem.code == "silent"
    assert CONTROL_CELL in summary("e", {CONTROL_CELL: b"?"}).problem.text


@pytest.mark.parametrize(
    ("cell", "content", "host"),
    [
        ("last-tick", {"at": 5.0, "token": "7"}, "old"),
        ("last-runs", {"runs": [5.0, 1.0], "token": "7", "polled": False}, "old"),
        ("last-ticks", {"last": {"": 5.0}, "open": []}, None),
    ],
)
def test_records_of_earlier_releases_are_never_overdue(cell, content, host):
    found = summary("e", ENDED | {cell: json.dumps(content).encode()}, now_s=10**9)
    expected = ScheduledJob(name="", last_run_ms=5000, host=host, next_run_ms=None, overdue=None)
    began_ms = 1000 if cell == "last-runs" else None  # from the history
    assert found.jobs == (replace(expected, began_ms=began_ms),)


@pytest.mark.parametrize(
    ("cell", "content", "limit_s"),
    [
        ("last-tick", {"at": 0, "token": "7", "next": 3600}, 3660),
        ("last-runs", {"runs": [0], "token": "7", "period": 3600}, 4500),
        ("last-ticks", {"last": {"a": 0, "b": 0}, "next": [None, 3600]}, 3660),
    ],
)
def test_a_job_is_overdue_after_a_grace_period(cell, content, limit_s):
    values, leader = {cell: json.dumps(content).encode()}, Entry("id", 9, b"a", ours=True)
    assert summary("e", values, leader, now_s=limit_s).problem is None
    assert summary("e", values, leader, now_s=limit_s + 1).problem.code == "overdue"
