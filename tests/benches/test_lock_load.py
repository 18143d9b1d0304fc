"""The benchmark of locks under load reads the server's storage, and its relay really delays."""

import pytest

from tests.benches.scripts import printed
from tests.releases.trees import PREVIOUS


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.parametrize("engine", ["redis", "cluster"])
def test_it_reports_storage_and_rates(engine):
    report = printed(
        "bench.locks.load",
        "--engine",
        engine,
        "--names",
        "50",
        "--burst",
        "20",
        "--paced",
        "10",
        "--delay-ms",
        "20",
        "--release",
        PREVIOUS,
    )
    few, many, paced, burst = report["cases"]
    assert [row["n"] for row in report["cases"]] == [5, 45, 10, 20]
    assert engine == "cluster" or few["records"] > 0
    assert many["groups"] == 0
    assert paced["p50_ms"] >= 20
    assert burst["burst_to_paced"] > 0
    assert burst["to_release"] == round(burst["per_s"] / burst["release_per_s"], 2)
