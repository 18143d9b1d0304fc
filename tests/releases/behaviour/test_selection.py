"""The rule that selects a release's tests keeps the public ones, and makes them independent of internal paths."""

import pytest

from tests.releases.behaviour.selection import Selection

MODULE = """
from incumbent.leadership import election
from incumbent.leadership.election import RELEASE_DELAY_S, Election, new_run

def inside(): return new_run
def through_another(): return inside()
def faster(monkeypatch): monkeypatch.setattr(election, "RELEASE_DELAY_S", 0)
def test_it({}): {}
"""


def reduced(directory, fixtures, body):
    (directory / "test_it.py").write_text(MODULE.format(fixtures, body))
    return Selection(directory, ["incumbent:Election"]).reduced(directory / "test_it.py")


@pytest.mark.parametrize(
    ("fixtures", "body", "is_kept"),
    [
        ("", "Election.run, election.Election, RELEASE_DELAY_S", True),
        ("faster", "Election", True),
        ("", "new_run()", False),
        ("", "election.new_run()", False),
        ("through_another", "Election", False),
        ("", "Election._new_run", False),
        ("monkeypatch", "monkeypatch.setattr(election, 'RELEASE_DELAY_S', 0)", False),
        ("monkeypatch", "monkeypatch.setattr('incumbent.cli.EXIT_ERROR', 0)", False),
        ("", "open('src/incumbent/errors.py')", False),
        ("", "open(ROOT / 'tests' / 'test_api.py')", False),
        ("", "{'tests': []}", True),
    ],
)
def test_a_test_is_kept_only_if_it_uses_nothing_internal(tmp_path, fixtures, body, is_kept):
    assert ("def test_it" in reduced(tmp_path, fixtures, body)) == is_kept


def test_selected_test_runs_after_its_internal_module_has_moved(tmp_path):
    text, names = reduced(tmp_path, "", "return Election.__name__, RELEASE_DELAY_S"), {}
    exec(text.replace("incumbent.leadership", "incumbent.gone"), names)
    assert names["test_it"]() == ("Election", 1.0)
