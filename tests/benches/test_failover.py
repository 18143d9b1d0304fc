"""The failover benchmarks run, print one object of the agreed shape, and hit the nodes that they name."""

import os
from typing import Any

import pytest

from tests.benches.scripts import printed
from tests.releases.trees import PREVIOUS

pytestmark = [pytest.mark.slow, pytest.mark.timeout(180)]


def sampled(module: str) -> Any:
    report = printed(module, "--trials", "1")
    for case in report["cases"]:
        assert case["n"] == 1
        assert 0 < case["p50_ms"] <= case["p99_ms"] <= case["max_ms"]
    return report


def test_who_holds_an_election_is_replaced_in_every_case() -> None:
    report = sampled("bench.elections.failover_holder")
    assert report["bench"] == "failover_holder"
    assert [case["name"] for case in report["cases"]] == [
        "holder_killed", "raft_leader_killed", "holder_and_raft_leader_killed",
        "holder_stopped", "raft_leader_stopped", "holder_and_raft_leader_stopped", "resigned",
    ]  # fmt: skip


def test_a_process_killed_and_one_silent_stand_side_by_side() -> None:
    """Also with links that are cut, where there can be network namespaces."""
    report = sampled("bench.cluster.failover")
    assert report["bench"] == "failover"
    cut = ["incumbent cut"] if os.geteuid() == 0 else []
    assert [case["name"] for case in report["cases"]] == [
        "incumbent killed", "incumbent stopped", *cut, "incumbent transferred"
    ]  # fmt: skip
    assert report["cases"][-1]["failed"] == 0


@pytest.mark.long
@pytest.mark.timeout(480)
def test_a_write_is_acknowledged_during_every_lasting_fault() -> None:
    cases = printed("bench.cluster.failover", "--lasting", "--trials", "1")["cases"]
    assert len(cases) == (4 if os.geteuid() == 0 else 3)
    assert [case["name"] for case in cases if case["without_a_write"]] == []


@pytest.mark.long
def test_the_failover_is_compared_with_the_previous_release() -> None:
    ours, theirs, *_ = printed("bench.cluster.failover", "--against", PREVIOUS, "--trials", "1")["cases"]
    assert (ours["name"], theirs["name"]) == ("incumbent killed", f"{PREVIOUS} killed")
    assert ours["ratio"] == round(ours["p50_ms"] / theirs["p50_ms"], 2)
