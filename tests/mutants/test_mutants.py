"""The planted faults: each can still be planted, and the laboratory kills them. `make mutants` runs them all."""

import ast
import json
import re
import subprocess
import sys
from functools import cache
from pathlib import Path

import pytest

from tests.engines.topologies.topology import discover
from tests.mutants import __main__ as command
from tests.mutants.catalogue import MUTANTS
from tests.mutants.laboratory import (
    RED,
    ROOT,
    Fate,
    Verdict,
    copy_everything,
    false_alarm,
    mutated,
    run,
    try_to_kill,
)
from tests.mutants.mutant import SCENARIOS, Explorer, Finding, Mutant, Scenario, Seeds, Stories, suite
from tests.mutants.results import Results

SLICE = MUTANTS[::6]
"""So many are killed by a test here; the others by `make mutants`."""
IDS = suite("tests/test_ids.py")
HARMLESS = Mutant(
    "harmless", "ids.py", "TOKEN_NATIVE_BITS: Final = 56", "TOKEN_NATIVE_BITS: Final = 28 * 2", (IDS,)
)
HARMFUL = Mutant(
    "harmful", "ids.py", "TOKEN_NATIVE_BITS: Final = 56", "TOKEN_NATIVE_BITS: Final = 60", (IDS,)
)
GONE = Mutant("no such text", "ids.py", "no such text", "whatever")
FAILING_SCENARIO = """
import pytest

class ScenarioFailed(AssertionError): ...

@pytest.mark.parametrize("case", ["plain-restart"])
def test_the_declared_guarantees_hold(case):
    # pytest also prints this comment. ScenarioFailed: the waiter entered
    raise {error}({message!r})
"""


@cache
def original(file):
    return ast.dump(ast.parse((ROOT / "src" / "incumbent" / file).read_text()))


@pytest.mark.slow
@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda mutant: mutant.name)
def test_a_mutant_can_be_planted(mutant: Mutant) -> None:
    """The quoted text stands exactly once in the source, and the changed file is valid Python. So no fault is found only because
    of a syntax error."""
    assert ast.dump(ast.parse(mutated(mutant, ROOT))) != original(mutant.file)


@pytest.mark.slow
def test_no_mutant_uses_an_undefined_name(tmp_path: Path) -> None:
    """A NameError would kill the mutant whatever the tests check."""
    for number, mutant in enumerate(MUTANTS):
        (tmp_path / f"{number}.py").write_text(mutated(mutant, ROOT))
    ruff = [
        sys.executable,
        "-m",
        "ruff",
        "check",
        "--isolated",
        "--no-cache",
        "--select=F821",
        "--target-version=py315",
    ]
    found = subprocess.run([*ruff, "--output-format=json", tmp_path], capture_output=True, check=False)
    undefined = {
        MUTANTS[int(Path(at["filename"]).stem)].name: at["message"] for at in json.loads(found.stdout)
    }
    assert undefined == {}


def test_a_text_that_is_gone_is_noticed() -> None:
    with pytest.raises(ValueError, match="stands 0 times"):
        mutated(GONE, ROOT)


def test_each_mutant_has_a_name_of_its_own() -> None:
    assert len({mutant.name for mutant in MUTANTS}) == len(MUTANTS)
    assert len({(mutant.file, mutant.text, mutant.instead) for mutant in MUTANTS}) == len(MUTANTS)


def test_promises_are_named_by_their_numbers() -> None:
    named = {promise for mutant in MUTANTS for promise in mutant.promises}
    assert [promise for promise in named if not re.fullmatch(r"P\d{1,2}", promise)] == []


def test_every_mutant_has_a_killer() -> None:
    assert [mutant.name for mutant in MUTANTS if not mutant.killers] == []


@pytest.mark.slow
def test_every_scenario_that_kills_a_mutant_exists() -> None:
    cases = {f"{topology.name}-{name}" for topology in discover() for name in topology.scenarios}
    named = {killer.case for mutant in MUTANTS for killer in mutant.killers if isinstance(killer, Scenario)}
    assert named - cases == set()


@pytest.mark.slow
@pytest.mark.timeout(20 * len(SLICE))
@pytest.mark.long
@pytest.mark.timing
@pytest.mark.meta
def test_the_laboratory_kills_a_slice_of_the_mutants() -> None:
    verdicts = command.judge(SLICE, jobs=2, quiet=True)
    assert all(verdict.fate is Fate.KILLED for verdict in verdicts), "\n" + command.table(verdicts)


# --- the laboratory's own tests: it would notice a survivor, and who cannot run ----------------------------------------


@pytest.fixture(scope="module")
def tree(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return copy_everything(tmp_path_factory.mktemp("mutants") / "tree")


@pytest.mark.slow
def test_a_harmless_change_survives(tree: Path, tmp_path: Path) -> None:
    assert try_to_kill(HARMLESS, tree, tmp_path).fate is Fate.SURVIVED


@pytest.mark.slow
def test_a_harmful_one_is_killed_in_the_copy_and_not_in_the_original(tree: Path, tmp_path: Path) -> None:
    verdict = try_to_kill(HARMFUL, tree, tmp_path)
    assert verdict.fate is Fate.KILLED
    assert verdict.by.startswith("test_ids.py::")
    assert try_to_kill(HARMLESS, tree, tmp_path).fate is Fate.SURVIVED


@pytest.mark.slow
def test_a_killer_that_cannot_run_kills_nobody(tree: Path) -> None:
    fate, finding = run(suite("tests/no_such_file.py"), tree)
    assert fate is Fate.NOT_RUN
    assert "exit code" in finding.what


@pytest.mark.slow
def test_a_crash_of_pytest_after_passed_tests_kills_no_mutant_and_is_shown(tree, tmp_path):
    (tmp_path / "conftest.py").write_text("def pytest_unconfigure():\n    raise OSError('no cleanup')\n")
    (tmp_path / "test_green.py").write_text("def test_green():\n    pass\n")
    fate, finding = run(suite(str(tmp_path / "test_green.py")), tree)
    assert fate is Fate.NOT_RUN
    assert f"exit code {RED}" in finding.what
    assert "OSError: no cleanup" in finding.what


@pytest.mark.slow
def test_a_killer_that_is_red_without_a_mutant_kills_nobody(tree: Path, tmp_path: Path) -> None:
    (tmp_path / "tree").mkdir()
    always_red = tmp_path / "tree" / "test_always_red.py"
    always_red.write_text("def test_red() -> None:\n    assert False\n")
    why = false_alarm(suite(str(always_red)), tree)
    assert why is not None
    assert "red without any mutant" in why


@pytest.mark.slow
@pytest.mark.parametrize(
    ("error", "message", "fate"),
    [
        ("ScenarioFailed", "first problem\nthe waiter entered", Fate.KILLED),
        ("ScenarioFailed", "the application did not start", Fate.NOT_RUN),
        ("AssertionError", "the waiter entered", Fate.NOT_RUN),
    ],
)
def test_a_scenario_only_kills_with_the_expected_failure(tmp_path, error, message, fate):
    file = tmp_path / SCENARIOS
    file.parent.mkdir(parents=True)
    file.write_text(FAILING_SCENARIO.format(error=error, message=message))
    found, finding = run(Scenario("plain-restart", "the waiter entered"), tmp_path)
    assert found is fate
    assert message.splitlines()[-1] in finding.what


@pytest.mark.slow
def test_a_survivor_makes_the_command_fail(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:  # fmt: skip
    monkeypatch.setattr(command, "MUTANTS", (HARMLESS, HARMFUL))
    monkeypatch.setattr(command, "RESULTS", tmp_path / "mutants.json")
    assert command.main(["--only", "harm", "--jobs", "2"]) == RED
    printed = capsys.readouterr()
    assert "1 of 2 killed" in printed.out
    assert "SURVIVED: harmless" in printed.err
    assert command.main(["--only", "harmful", "--json"]) == 0  # known by now: nothing runs
    again = capsys.readouterr()
    assert json.loads(again.out)[0]["fate"] == "killed"
    assert again.err == ""


@pytest.mark.parametrize(
    ("killer", "changed"),
    [
        (Explorer(), "tests/sim/explore.py"),
        (Explorer(), "tests/sim/explorer/search.py"),
        (Stories(), "tests/sim/stories/runner.py"),
        (Stories(), "tests/stories/new.story"),
    ],
)
def test_a_result_is_discarded_when_its_tool_changes(tmp_path, killer, changed):
    stored = tmp_path / "mutants.json"
    file = tmp_path / changed
    file.parent.mkdir(parents=True)
    file.write_text("before")
    Results(stored, tmp_path).put(killer, {})
    assert Results(stored, tmp_path).get(killer) == {}
    file.write_text("after")
    assert Results(stored, tmp_path).get(killer) is None


def test_a_red_seed_is_told_with_what_it_says() -> None:
    red = {
        "replay": "incumbent simulate --seed 7 --nodes 3",
        "what": "InvariantViolated: durable_before_send [voter=1]\nand more",
    }
    finding = Seeds().finding(json.dumps({"violation_list": [red]}))
    assert finding == Finding("seed 7 of 3 nodes: InvariantViolated: durable_before_send", 8)


def test_what_the_explorer_found_is_told_with_the_length_of_its_way() -> None:
    printed = (
        "9 states, 3 transitions: broken\n  1 a campaigns\n  2 a crashes\nvote_once: two votes [voter='b']\n"
    )
    assert Explorer().finding(printed) == Finding("explorer, 2 steps: vote_once: two votes")


def test_a_story_that_is_told_otherwise_is_named() -> None:
    printed = "--- tests/stories/a-late-append.story (expected)\n+++ …\n45 stories, 1 not as expected\n"
    assert Stories().finding(printed) == Finding("story a-late-append")


def test_the_table_has_a_row_for_each() -> None:
    verdicts = [Verdict("one", "ids.py", Fate.KILLED, "seed 3 of 3 nodes", 4, 1.25)]
    assert command.table(verdicts).splitlines()[1].split() == [
        "one", "ids.py", "killed", "seed", "3", "of", "3", "nodes", "4", "1.2",
    ]  # fmt: skip
