"""Programs that were written against the API of commit d909ef1, one for each public area, run on this release."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from tests.net.ports import free_addresses

PROGRAMS = sorted((Path(__file__).parent / "programs").glob("*.py"))


@pytest.mark.slow
@pytest.mark.parametrize("program", PROGRAMS, ids=lambda path: path.stem)
def test_a_program_of_an_earlier_release_runs(program: Path, tmp_path: Path) -> None:
    _, port = free_addresses("x")["x"]
    done = subprocess.run(
        [sys.executable, program, tmp_path, str(port)],
        capture_output=True,
        text=True,
        timeout=50,
        check=False,
    )
    assert done.returncode == 0, done.stderr
