"""Random kills and stops of leaders: never two at once. `python -m tests.run.kills` does more of them."""

import random
from pathlib import Path

import pytest

from tests.run.hosts import Hosts
from tests.run.kills import Relay, run, verdict


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_no_two_programs_ever_run_at_once(tmp_path: Path) -> None:
    """P72: each program also has a daemon that ignores SIGTERM."""
    terms, found, _ = run(tmp_path, faults=6, seed=1)
    assert found == []
    assert terms > 6


def test_the_judge_finds_two_at_once(tmp_path: Path) -> None:
    beats = tmp_path / "beats"
    beats.write_text("1 0 7 10\n1 0 7 20\n2 1 8 19\n2 1 8 30\n")
    assert verdict(beats) == (2, ["1 and 2 led at once for 0.0 ms"])
    beats.write_text("2 0 7 10\n1 0 7 20\n")
    assert verdict(beats) == (2, ["token 1 came after 2"])
    beats.write_text("1 0 7 10\n2 0 7 20\n")
    assert verdict(beats) == (2, [])


def test_a_line_that_is_still_written_is_not_read(tmp_path: Path) -> None:
    relay = Relay(Hosts(tmp_path), random.Random(1))
    assert relay.last() == (0, 0)
    relay.beats.write_text("1 0 7 10\n2 1 7 20\n3")
    assert relay.last() == (2, 1)
