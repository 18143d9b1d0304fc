"""The benchmark of `incumbent run` measures what it says."""

import subprocess
import sys

import pytest

from tests.benches.scripts import ROOT, printed


@pytest.mark.slow
def test_a_standby_takes_over_from_a_killed_leader() -> None:
    report = printed("bench.elections.run", "--rounds", "1", "--settle", "1", "--only", "flock")
    assert [found["name"] for found in report["cases"]] == ["all: flock", "command: flock"]
    assert all(0 < found["p50_ms"] < 30_000 for found in report["cases"])


@pytest.mark.slow
def test_a_text_that_selects_no_rival_is_rejected_with_their_names():
    command = [sys.executable, "-m", "bench.elections.run", "--only", "flok"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 2
    assert "--only: 'flok' is in none of these names: flock;" in done.stderr
