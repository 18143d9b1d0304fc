"""The judge of mixed elections finds what it is for, and the run before it finds who never leads."""

import json
from pathlib import Path

import pytest

from incumbent.check.history import parse
from tests.check.test_leadership import Line, acting, elected, ended, killed
from tests.interop import election
from tests.interop.candidates import FOREVER_NS, Candidate
from tests.interop.election import Election
from tests.interop.judge import Trouble, Verdict, judge

OURS = ("a", "b")
THEIRS = FOREVER_NS  # they name no deadline


def judged(lines: list[Line], *troubles: Trouble) -> Verdict:
    return judge(parse(json.dumps(line) for line in lines), OURS, troubles)


def trouble(who: str, begin: int, end: int, *, awake: bool = False) -> Trouble:
    return Trouble(f"p-{who}", begin, end, awake)


TAKE_TURNS = [
    elected(10, "a", 5, 110),
    ended(50, "a", 5),
    elected(60, "x", 6, THEIRS),
    ended(90, "x", 6),
    elected(95, "b", 9, 195),
    killed(120, "b"),
    elected(130, "y", 11, THEIRS),
]


def test_turns_are_no_fault() -> None:
    verdict = judged(TAKE_TURNS)
    assert (verdict.faults, verdict.late) == ([], [])
    assert verdict.led == {"a": 1, "x": 1, "b": 1, "y": 1}


@pytest.mark.parametrize(
    ("said", "lines", "troubles"),
    [
        ("ours led late", [elected(10, "a", 5, 110), elected(100, "x", 6, THEIRS)], []),
        ("ours led late", [elected(10, "a", 5, 110), elected(100, "x", 6, THEIRS)], [trouble("a", 20, 130)]),
        ("ours led late", [elected(10, "a", 5, 110), elected(100, "b", 6, 200)], []),
        ("ours led late", [elected(10, "x", 6, THEIRS), ended(20, "x", 6), elected(30, "a", 5, 110)], []),
        ("ours passed somebody over", [elected(10, "x", 5, THEIRS), elected(20, "a", 6, 110)], []),
        ("ours passed somebody over", [elected(10, "x", 5, THEIRS), elected(20, "a", 6, 110)], [trouble("x", 30, 40)]),
        ("ours passed somebody over", [elected(10, "a", 6, 20), elected(30, "x", 5, THEIRS)], []),
        ("token_twice", [elected(10, "a", 5, 20), elected(30, "x", 5, THEIRS)], []),
        ("acted_outside_term", [elected(10, "a", 5, 20), acting(30, "a", 5)], []),
        ("token 7", [elected(10, "a", 5, 20), ended(30, "x", 7)], []),
        ("the history has no", [], []),
    ],
)  # fmt: skip
def test_what_ours_must_not_do_is_a_fault(said: str, lines: list[Line], troubles: list[Trouble]) -> None:
    (fault,) = judged(lines, *troubles).faults
    assert said in fault


def test_others_that_lead_on_are_measured_without_their_sleep() -> None:
    lines = [elected(10, "x", 5, THEIRS), elected(100, "a", 6, 400), ended(300, "x", 5)]
    stopped = judged(lines, trouble("x", 50, 290))
    cut = judged(lines, trouble("x", 50, 290, awake=True))
    assert (stopped.faults, cut.faults) == ([], [])
    assert stopped.together_s_max == pytest.approx(10e-9)
    assert cut.together_s_max == pytest.approx(200e-9)


def test_others_among_themselves_are_none_of_ours() -> None:
    verdict = judged([elected(10, "x", 5, THEIRS), elected(20, "y", 6, THEIRS)])
    assert verdict.faults == []
    assert [(late.candidate, late.successor) for late in verdict.late] == [("x", "y")]


class Queue:
    """An election without servers, in which those `left_out` are passed over."""

    def __init__(self, history: Path, *left_out: str) -> None:
        self.history = history
        self.left_out = left_out
        self.waiting = list[str]()
        self.token = 0

    def lead(self) -> None:
        leader = next(name for name in self.waiting if name not in self.left_out)
        self.waiting.remove(leader)
        self.token += 1
        self.write(elected(self.token * 10, leader, self.token, THEIRS))

    def write(self, line: Line) -> None:
        with self.history.open("a") as file:
            file.write(json.dumps(line) + "\n")


class Member(Candidate):
    can_be_killed = False

    def __init__(self, name: str, queue: Queue) -> None:
        self.name = name
        self.troubles = []
        self._queue = queue

    def start(self) -> None:
        self._queue.waiting.append(self.name)
        if self._queue.token == 0:
            self._queue.lead()

    def resign(self) -> None:
        self._queue.write(ended(self._queue.token * 10 + 5, self.name, self._queue.token))
        self._queue.waiting.append(self.name)
        self._queue.lead()

    def close(self) -> None:
        pass


@pytest.mark.parametrize("left_out", [[], ["c"]])
def test_who_never_leads_is_named(
    left_out: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(election, "HOLD_S", 0.0)
    monkeypatch.setattr(election, "PATIENCE_S", 1.0)
    queue = Queue(tmp_path / "history.jsonl", *left_out)
    verdict = Election([Member(name, queue) for name in "abc"], queue.history, ttl_s=1.0).run()
    assert verdict.faults == [f"{name} stands and never leads" for name in left_out]
