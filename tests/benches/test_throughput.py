"""The throughput benchmark compares trials that ran next to each other."""

import pytest
from bench.cluster.throughput import ratios
from bench.support.workloads import Trial

from tests.benches.scripts import printed
from tests.releases.trees import PREVIOUS


def test_a_ratio_is_the_median_of_the_rounds() -> None:
    ours = [Trial(rate, [], 0, 0) for rate in (100, 200, 900)]
    theirs = [Trial(rate, [], 0, 0) for rate in (50, 400, 300)]
    assert ratios(ours, {"etcd": theirs}) == {"by_etcd": 2.0, "range_etcd": [0.5, 3.0]}


@pytest.mark.slow
def test_a_release_is_a_baseline_only_for_writes_from_the_client() -> None:
    workloads = ("write 1", "acquire_release 1", "renew 1 canned")
    only = [f"--only={workload}" for workload in workloads]
    report = printed("bench.cluster.throughput", "--against", PREVIOUS, "--trials", "1", *only)
    cases = {case["name"]: case for case in report["cases"]}
    assert set(cases) == {f"{PREVIOUS} write 1", *(f"incumbent {workload}" for workload in workloads)}
    assert all(case["per_s"] > 0 for case in cases.values())
    assert [name for name, case in cases.items() if f"by_{PREVIOUS}" in case] == ["incumbent write 1"]
