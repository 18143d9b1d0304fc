"""The stored outcomes of runs are read as `run-outcomes.json` says. Add to that fixture, but never change an entry."""

import json
from pathlib import Path

import pytest

from incumbent.leadership.reports.explanation import describe_duration
from incumbent.leadership.reports.scheduled import ONCE_PER_CELL, QueueHead, read_jobs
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
