"""The work of `incumbent check` for each event doesn't depend on the length of the history."""

import io
import json
import sys

import pytest

from incumbent.check import history
from incumbent.check.leadership import judge
from incumbent.cli import main
from incumbent.dashboard.report import render_report


def lines_of(number, names):
    """One term of a process that is then killed, and an outage."""
    term = {"election": f"order-{number % names}", "candidate": "a", "process": f"p{number}", "token": number}
    for step, event in enumerate(("available", "elected", "acting", "killed", "outage", "recovered")):
        fields = {"event": event, "time_ns": 10 * number + step, "deadline_ns": 10**9}
        yield json.dumps(term | fields)


def executed_lines(terms, names):
    events = history.parse(line for number in range(terms) for line in lines_of(number, names))
    count = 0

    def trace(*_):
        nonlocal count
        count += 1
        return trace

    previous = sys.gettrace()
    sys.settrace(trace)
    try:
        judgement = judge(events, progress_within_ns=100)
        render_report(events, judgement)
    finally:
        sys.settrace(previous)
    assert judgement.verdict == "ok"
    return count


@pytest.mark.parametrize("names", [1, 1000])
def test_ten_times_the_terms_take_ten_times_the_steps(names):
    assert executed_lines(300, names) < 11 * executed_lines(30, names)


def test_too_much_on_standard_input_is_rejected_instead_of_cut_off(monkeypatch, capsys):
    monkeypatch.setattr("incumbent.cli.check.command.HISTORY_BYTES_MAX", 1024)
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b"\n" * 1025)))
    assert main(["check", "-"]) == 2
    assert "standard input is larger than 1 KiB" in capsys.readouterr().err
