"""Runs of the simulator are drawn as they happened."""

from pathlib import Path
from xml.etree import ElementTree as ET

import pytest

from incumbent.cli import main
from incumbent.consensus.protocols import PROTOCOLS
from incumbent.sim.run_config import RunConfig
from incumbent.sim.sequence import MarkKind, diagram_of_run, lesson

PICTURE = Path(__file__).parent.parent.parent / "docs/cluster/protocols.svg"


def test_the_picture_of_the_documentation_is_what_happens(tmp_path: Path) -> None:
    assert main(["simulate", "--compare", str(tmp_path / "new.svg")]) == 0
    new = (tmp_path / "new.svg").read_text()
    assert new == PICTURE.read_text(), (
        "if this is right: incumbent simulate --compare docs/cluster/protocols.svg"
    )
    assert [title for title in PROTOCOLS if f">{title}<" not in new] == []


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_a_lesson_has_two_leaders_one_after_the_other(protocol: str) -> None:
    elected, _, killed = lesson(protocol).phases
    (first,) = [mark.voter for mark in elected.marks if mark.kind is MarkKind.SERVING]
    (dead,) = [mark.voter for mark in killed.marks if mark.kind is MarkKind.DOWN]
    (second,) = [mark.voter for mark in killed.marks if mark.kind is MarkKind.SERVING]
    assert first == dead != second


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_a_leader_that_dies_right_after_its_election_is_replaced_at_once(protocol: str) -> None:
    """No two followers campaign at the same moments again and again."""
    for seed in range(10):
        killed = lesson(protocol, seed).phases[-1]
        at = {mark.kind: mark.at_ns for mark in killed.marks}
        assert at[MarkKind.SERVING] - at[MarkKind.DOWN] < 30_000_000, seed


def test_a_run_is_drawn_with_its_faults(tmp_path: Path) -> None:
    config = RunConfig(seed=7, nodes=3, events=200)
    (phase,) = diagram_of_run(config).phases
    faults = [mark.text for mark in phase.marks if mark.kind is MarkKind.FAULT]
    assert faults
    picture = tmp_path / "run.svg"
    assert main(["simulate", "--seed", "7", "--nodes", "3", "--events", "200", "--draw", str(picture)]) == 0
    words = "".join(ET.parse(picture).getroot().itertext())
    assert [fault for fault in faults if fault not in words] == []
    assert {arrow.text for arrow in phase.arrows if arrow.text.split()[0] not in words} == set()
