"""The benchmarks of partitions kill a node and the coordinator, and wait until the others lead everything."""

import pytest

from tests.benches.scripts import printed


@pytest.mark.slow
@pytest.mark.timeout(120)
def test_both_are_killed() -> None:
    kills = printed("bench.systems.partitions", "--partitions", "300", "--trials", "1")["cases"]
    assert [case["n"] for case in kills] == [1, 1]
    assert all(case["p50_ms"] > 0 for case in kills)


@pytest.mark.slow
@pytest.mark.timeout(120)
def test_both_are_killed_while_clients_write() -> None:
    *kills, batches = printed("bench.systems.busy_partitions", "--partitions", "30", "--trials", "1")["cases"]
    assert [case["n"] for case in kills] == [1, 1]
    assert all(case["p50_ms"] > 0 for case in kills)
    assert batches["records_per_s"] > 0
