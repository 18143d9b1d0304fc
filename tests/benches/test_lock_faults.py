"""The benchmark of locks under faults really injects each fault."""

import pytest

from tests.benches.scripts import printed

pytestmark = [pytest.mark.slow, pytest.mark.timeout(240)]


def test_each_fault_separates_the_locks_that_survive_it_from_the_others():
    report = printed("bench.locks.faults", "--restart", "2", "--watch", "12")
    outcomes = {case["name"]: case["outcome"] for case in report["cases"]}
    replaced = {case["name"] for case in report["cases"] if case["waiter_entered_s"] is not None}
    assert len(outcomes) == 28
    assert outcomes["restart: advisory lock"] == outcomes["GIL held: Redis, ttl=5"] == "two holders"
    assert outcomes["restart: redis-py, timeout=30"] == outcomes["GIL held: advisory lock"] == "kept"
    assert (
        outcomes["killed: redis-py, timeout=30"] == outcomes["lost host: advisory lock"] == "more than 12 s"
    )
    for engine in ("Redis", "PostgreSQL"):
        assert outcomes[f"restart: {engine}, ttl=30"] == outcomes[f"GIL held: {engine}, ttl=30"] == "kept"
        assert {f"killed: {engine}, ttl=30", f"lost host: {engine}, ttl=5"} <= replaced
        assert f"lost host: {engine}, ttl=30" not in replaced
