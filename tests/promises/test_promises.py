"""Every promise has tests and mutants, and the command prints them."""

from collections import Counter
from collections.abc import Mapping

import pytest

from incumbent.engines.registry import BUILT_IN
from tests.promises import __main__ as command
from tests.promises.conformance import COVERED
from tests.promises.evidence import ENGINES, LED_ON, ROOT, Evidence, Proof, gather, named_in, numbers
from tests.promises.statements import AREAS, ELSEWHERE, ENGINE_BY_ENGINE, PROMISES

TEST = Proof("tests/test_ids.py", "test_something")


@pytest.fixture(scope="module")
def found() -> dict[int, Evidence]:
    return gather()


@pytest.mark.slow
def test_every_promise_has_tests_and_planted_faults(found: dict[int, Evidence]) -> None:
    assert command.complaints(found) == []


def empty_cells(found: Mapping[int, Evidence]) -> list[str]:
    """Promises of leadership that have neither a test on an engine nor a reason; and reasons that nobody needs."""
    empty = [
        f"P{number} on {engine}"
        for number in ENGINE_BY_ENGINE
        for engine in LED_ON
        if number not in ELSEWHERE and not found.get(number, Evidence()).on[engine]
    ]
    idle = [f"P{n} has tests on every engine" for n in ELSEWHERE if all(found[n].on[e] for e in LED_ON)]
    return empty + idle


@pytest.mark.slow
def test_leadership_has_a_test_or_a_reason_on_every_engine(found: dict[int, Evidence]) -> None:
    assert empty_cells(found) == []


@pytest.mark.slow
def test_a_missing_test_is_noticed(found: dict[int, Evidence]) -> None:
    assert "P24 on cluster" in empty_cells({**found, 24: Evidence(on=Counter(local=1))})
    assert "P23 has tests on every engine" in empty_cells(
        {**found, 23: Evidence(on=Counter(local=1, cluster=1))}
    )


@pytest.mark.slow
def test_a_conformance_check_that_does_not_exist_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(COVERED, "check_renamed", (1,))
    with pytest.raises(ValueError, match="check_renamed"):
        gather.__wrapped__()


def test_the_stories_of_leadership_are_run_on_every_engine() -> None:
    driver = (ROOT / "tests" / "engines" / "test_leadership.py").read_text()
    assert driver.count('@pytest.mark.parametrize("story", STORIES') == len(LED_ON)


def test_every_promise_is_stated_once() -> None:
    assert list(PROMISES) == sorted(PROMISES)
    assert len(PROMISES) == sum(len(promises) for promises in AREAS.values()) >= 64


def test_every_engine_runs_the_conformance_checks() -> None:
    assert ENGINES.keys() == BUILT_IN.keys()
    for files in ENGINES.values():
        assert any("CHECKS" in (ROOT / file).read_text() for file in files), files


@pytest.mark.parametrize(
    ("evidence", "says"),
    [
        ({1: Evidence(faults=["x"])}, ["no test names P1"]),
        ({1: Evidence(tests=[TEST])}, ["no fault names P1"]),
        ({}, ["no test names P1", "no fault names P1"]),
        ({1: Evidence(tests=[TEST], faults=["x"]), 2: Evidence(tests=[TEST])}, ["P2 is not a promise"]),
        ({1: Evidence(tests=[TEST], faults=["x"])}, []),
    ],
)
def test_what_is_missing_is_noticed(evidence: dict[int, Evidence], says: list[str]) -> None:
    assert command.complaints(evidence, [1]) == says


@pytest.mark.slow
def test_the_evidence_of_a_promise_is_printed(capsys: pytest.CaptureFixture[str]) -> None:
    assert command.main(["--evidence", "p30"]) == 0
    out = capsys.readouterr().out
    assert out.startswith(f"P30 {PROMISES[30]}\non: ")
    assert "\ntests/" in out
    assert "\nplanted: " in out
    with pytest.raises(SystemExit):
        command.main(["--evidence", "P999"])


@pytest.mark.slow
def test_the_command_prints_every_promise_and_fails_if_one_lacks_evidence(
    found: dict[int, Evidence], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(command, "gather", lambda: found)
    assert command.main([]) == 0
    lines = capsys.readouterr().out.splitlines()
    assert [number for number, words in PROMISES.items() if f"  P{number} {words}" not in lines] == []
    monkeypatch.setattr(command, "gather", lambda: {**found, 30: Evidence(faults=["x"])})
    assert command.main([]) == 1
    assert capsys.readouterr().out.endswith("\nno test names P30\n")


def test_docstrings_name_promises() -> None:
    assert numbers("P51, P7 and P7's rule; IP4, P512") == [7, 51]
    assert numbers("P3, and P51 to P53") == [3, 51, 52, 53]
    here = ROOT / "tests" / "fencing" / "suite.py"
    assert {number for number, _ in named_in(here, ("test_",))} >= {33, 34}
