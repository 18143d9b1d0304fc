"""The memory benchmark writes, restarts a node, and makes it copy everything."""

import pytest

from tests.benches.scripts import printed


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.timeout(180)
def test_each_step_reports_its_peak() -> None:
    steps = printed("bench.systems.partition_memory", "--records", "100000")["cases"]
    assert [10 < step["peak_mib"] <= 150 for step in steps] == [True] * 3
