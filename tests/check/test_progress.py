"""The progress rule on hand-written histories, with a bound of 100 ns."""

import json

import pytest

from incumbent.check import history
from incumbent.check.leadership import judge
from incumbent.cli import main
from tests.check.test_leadership import CLEAN, accepted, acting, elected


def at(time_ns, event, who="a"):
    if event in ("outage", "recovered"):
        return {"event": event, "time_ns": time_ns}
    return {"event": event, "time_ns": time_ns, "election": "e", "process": f"p-{who}"}


def visit(start):
    return [at(start, "available", start), at(start + 40, "unavailable", start)]


LEADS = [at(0, "available"), elected(5, "a", 1, 9000), acting(10, "a", 1)]
END = at(500, "unavailable")
CASES = {
    "work at the bound": ([acting(110, "a", 1)], 100),
    "work too late": ([acting(111, "a", 1)], 101),
    "leads but does nothing": ([END], 490),
    "writes never arrive": ([accepted(11, 1), *(acting(t, "a", 1) for t in range(50, 500, 50)), END], 489),
    "no candidate": ([at(20, "killed"), END], 10),
    "only a stopped candidate": ([at(20, "stopped"), at(450, "continued"), END], 50),
    "no successor": ([at(0, "available", "b"), at(20, "stopped"), END], 480),
    "a failover restarts the count": ([at(0, "available", "b"), at(90, "killed"), at(180, "outage")], 90),
    "an unrelated kill": ([at(90, "killed", "z"), at(180, "outage")], 170),
    "nested outages": (
        [at(20, "outage"), at(30, "outage"), at(40, "recovered"), at(450, "recovered"), END],
        50,
    ),
    "no recovery": ([at(20, "outage"), at(40, "recovered"), END], 460),
    "two short-lived clients": ([at(20, "killed"), *visit(1000), *visit(2000)], 80),
    "three short-lived clients": ([at(20, "killed"), *visit(1000), *visit(2000), *visit(3000)], 120),
    "work elsewhere": (
        [*(line | {"election": "f", "time_ns": line["time_ns"] + 80} for line in LEADS), at(150, "outage")],
        140,
    ),
}


@pytest.mark.parametrize("case", CASES)
def test_time_without_work_is_measured_against_the_bound(case):
    lines, longest = CASES[case]
    events = history.parse(map(json.dumps, LEADS + lines))
    judged = judge(events, progress_within_ns=100)
    assert judged.longest_stall_ns == longest
    assert [finding.fault for finding in judged.findings] == ["no_progress"] * (longest > 100)
    assert judged.verdict == ("violated" if longest > 100 else "ok")
    assert judge(events).verdict == "ok"


@pytest.mark.parametrize(
    ("lines", "bound", "code", "text"),
    [
        ([*LEADS, at(2 * 10**9, "unavailable")], "1s", 1, "no_progress"),
        ([*LEADS, at(2 * 10**9, "unavailable")], "3s", 0, "without work: 2.000 s"),
        (CLEAN, "1s", 2, "`available`"),
    ],
)
def test_the_command_applies_the_rule_only_on_request(lines, bound, code, text, tmp_path, capsys):
    path = tmp_path / "history.jsonl"
    path.write_text("\n".join(map(json.dumps, lines)))
    assert main(["check", str(path), "--progress-within", bound]) == code
    assert text in capsys.readouterr().out
    assert main(["check", str(path)]) == 0


def test_a_stall_begins_at_the_last_line_of_its_time_and_ends_with_the_history():
    elsewhere = [at(10, "unavailable") | {"election": "f"}, at(500, "unavailable") | {"election": "f"}]
    events = history.parse(map(json.dumps, LEADS + elsewhere))
    (finding,) = judge(events, progress_within_ns=100).findings
    assert finding.lines == (4, 5)


def test_a_process_that_was_stopped_before_its_first_event_is_no_candidate():
    lines = [at(0, "stopped"), at(10, "available"), at(400, "continued"), END]
    assert judge(history.parse(map(json.dumps, lines)), progress_within_ns=100).longest_stall_ns == 100
