"""The stored outcomes of runs are read as `run-outcomes.json` says. Add to that fixture, but never change an entry."""

import json
import math
import pickle
from pathlib import Path

import pytest

from incumbent.leadership.reports.explanation import describe_duration
from incumbent.leadership.reports.scheduled import (
    ONCE_PER_CELL,
    OUTCOME_CELL,
    SCHEDULE_CELL,
    QueueHead,
    Run,
    ScheduledJob,
    read_jobs,
    slow_time,
)
from incumbent.leadership.state.history import Record

FIXTURE = json.loads((Path(__file__).parent / "run-outcomes.json").read_text())
NOW_MS = 30_000


@pytest.mark.parametrize("case", FIXTURE)
def test_each_stored_record_has_its_outcome(case):
    cells = {name: json.dumps(value).encode() for name, value in FIXTURE[case]["cells"].items()}
    jobs = read_jobs(cells, (), NOW_MS, QueueHead(9, "b"))
    found = [[job.name, job.last_run_ms, job.host, job.outcome, job.error, job.duration_ms] for job in jobs]
    assert found == FIXTURE[case]["jobs"]


@pytest.mark.parametrize(
    ("end", "head", "expected"),
    [
        ({}, QueueHead(7, "a"), ("running", None, 20_000)),
        ({}, None, ("unknown", "unknown", None)),
        ({}, QueueHead(9, "b"), ("unknown", "unknown", None)),
        ({"reason": "process_died"}, None, ("unknown", "process_died", None)),
        ({"reason": "body_ended", "finished": True}, None, ("succeeded", None, 2000)),
        ({"reason": "body_ended", "error": "exit code 3"}, None, ("failed", "exit code 3", 2000)),
        ({"reason": "body_ended", "error": "exit code 143"}, None, ("interrupted", "exit code 143", 2000)),
        ({"reason": "renew_timeout"}, None, ("interrupted", "renew_timeout", 2000)),
        ({"reason": "body_ended"}, None, (None, None, None)),  # written by 0.3.0
    ],
)
def test_the_run_of_once_per_has_the_outcome_of_its_term(end, head, expected):
    cells = {ONCE_PER_CELL: b'{"runs":[10],"token":"7","polled":false,"period":3600,"by":"a"}'}
    term = Record(7, "a", 10_000, 12_000 if end else None, **end)
    (job,) = read_jobs(cells, [term], NOW_MS, head)
    assert (job.outcome, job.error, job.duration_ms) == expected


@pytest.mark.parametrize(("ms", "text"), [(1540, "1.5 s"), (600_000, "10 min"), (7_260_000, "2 h 1 min")])
def test_a_duration_is_rounded_for_people(ms, text):
    assert describe_duration(ms) == text


@pytest.mark.parametrize(
    ("previous_s", "interval_s", "limit_s"),
    [
        pytest.param(100, 3600, 300, id="three times the previous run"),
        pytest.param(0.1, 3600, 60.1, id="a brief job"),
        pytest.param(100, None, 300, id="the last run"),
        pytest.param(2000, 3600, 3660, id="it holds up the next run"),
        pytest.param(36_000, 3600, 54_000, id="after a very long run"),
        pytest.param(100, 10, 160, id="always longer than its interval"),
        pytest.param(None, 3600, 3660, id="the first run"),
        pytest.param(None, None, math.inf, id="the only run"),
    ],
)
def test_when_a_run_becomes_slow(previous_s, interval_s, limit_s):
    assert slow_time(1000, previous_s, interval_s) == pytest.approx(1000 + limit_s)


def test_an_older_run_is_not_mistaken_for_the_previous_one():
    older = Run("7", 1, 10, "a", 10, took=3)
    assert Run("7", 2, 20, "a", 20).previous_s(older) == 3
    assert Run("9", 0, 20, "b", 20).previous_s(older) == 3
    assert Run("7", 4, 30, "a", 30).previous_s(older) is None
    assert Run("9", 2, 30, "b", 30).previous_s(older) is None


@pytest.mark.parametrize(("now_s", "is_slow"), [(7200, False), (7261, True)])
def test_an_attempt_of_release_0_8_0_has_the_interval_before_it(now_s, is_slow):
    cells = {
        SCHEDULE_CELL: b'{"at":0,"token":"7","next":3600}',
        OUTCOME_CELL: b'{"token":"9","number":0,"at":3600,"by":"b","began":3600}',
    }
    (job,) = read_jobs(cells, (), now_s * 1000, QueueHead(9, "b"))
    assert (job.outcome, job.overdue, job.slow) == ("running", False, is_slow)


SUCCEEDED = Record(3, "a", 3_600_000, 3_700_000, "body_ended", finished=True)
FOUND_IT_DONE = Record(5, "c", 3_700_000, 3_700_010, "body_ended", finished=True)


@pytest.mark.parametrize(
    ("earlier", "previous_ms", "limit_s"),
    [
        ([SUCCEEDED], 100_000, 300),
        ([SUCCEEDED, FOUND_IT_DONE], 100_000, 300),
        ([Record(1, "a", 0, 900_000, "body_ended", finished=True), SUCCEEDED], 100_000, 300),
        (
            [Record(3, "a", 3_600_000, 3_600_005, "body_ended", error="exit code 1"), FOUND_IT_DONE],
            None,
            3660,
        ),
        ([Record(3, "a", 3_600_000, 3_610_000, "handed_over"), FOUND_IT_DONE], None, 3660),
        ([], None, 3660),
    ],
)
def test_once_per_is_compared_with_the_term_of_its_previous_run(earlier, previous_ms, limit_s):
    cells = {ONCE_PER_CELL: b'{"runs":[7200,3600],"token":"7","polled":false,"period":3600,"by":"a"}'}
    records = [*earlier, Record(7, "a", 7_200_000)]
    for after_s, is_slow in ((limit_s, False), (limit_s + 1, True), (10**6, True)):
        (job,) = read_jobs(cells, records, (7200 + after_s) * 1000, QueueHead(7, "a"))
        assert (job.began_ms, job.previous_duration_ms) == (7_200_000, previous_ms)
        assert (job.overdue, job.slow) == (False, is_slow)


def test_a_job_that_release_0_8_0_has_pickled_loads_whole():
    stored = b"\x80\x04\x957\x00\x00\x00\x00\x00\x00\x00\x8c\tincumbent\x94\x8c\x0cScheduledJob\x94\x93\x94)\x81\x94]\x94(\x8c\x01a\x94K\x01\x8c\x01h\x94K\x02\x89NNK\x03eb."
    assert pickle.loads(stored) == ScheduledJob(
        name="a", last_run_ms=1, host="h", next_run_ms=2, overdue=False, duration_ms=3
    )
