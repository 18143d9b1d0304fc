"""A slice of the torture run. `make torture` is the whole."""

import asyncio
import json
from pathlib import Path

import pytest

from tests.torture.run import torture

SECONDS = 60.0


@pytest.mark.slow
@pytest.mark.timeout(240)
@pytest.mark.long
def test_a_slice_of_torture_is_survived(tmp_path: Path, seed: int) -> None:
    """Kills, stops, partitions, full and broken disks, clock steps: histories are linearizable, nothing acknowledged is lost, no
    two lead. Real processes cannot be replayed; the seed says which faults there were."""
    summary = asyncio.run(torture(tmp_path, SECONDS, seed, faults_min=8))
    assert summary["clean"], json.dumps(summary, indent=2)
    assert summary["operations"] > 500
    assert summary["faults_total"] >= 8
    assert summary["terms"] > 0
