"""A slice of the failure run of each engine. `make torture` is the whole."""

import asyncio
import json
from pathlib import Path

import pytest

from tests.servers import kubernetes
from tests.servers.spaces import can_make
from tests.torture.chunks import replay
from tests.torture.engines.run import run
from tests.torture.engines.worlds import SETTINGS

SECONDS = 9.0
# Each plan pauses the leader for more than a TTL, then kills a process, and then (as root) cuts a link.
if can_make() is None:
    SEEDS = {
        "etcd": 1407,
        "zookeeper": 592,
        "postgresql": 2403,
        "mysql": 1237,
        "redis": 1237,
        "kubernetes": 1935,
    }
else:
    SEEDS = {"etcd": 54, "zookeeper": 1, "postgresql": 166, "mysql": 118, "redis": 118, "kubernetes": 991}


@pytest.mark.slow
@pytest.mark.timeout(180)
@pytest.mark.parametrize(
    ("engine", "seed"), [(name, SEEDS[name]) for name in SETTINGS], indirect=["seed"], ids=list(SETTINGS)
)
def test_a_slice_of_torture_is_survived(engine: str, tmp_path: Path, seed: int) -> None:
    """P10, P11, P30: leaderships do not overlap, tokens rise, the sink takes no lower one, and in the end each candidate leads. The
    seed says which faults there were."""
    summary = asyncio.run(run(engine, tmp_path, SECONDS, seed, faults_min=3))
    assert summary["clean"], f"{replay(engine, seed, SECONDS)}\n{json.dumps(summary, indent=2)}"
    assert summary["faults_total"] > 0
    assert summary["accepted"] > 0
    assert summary["compared"]["starts"] > 0
    # A real API server has other kinds of faults, so the same seed gives another plan.
    if seed == SEEDS[engine] and kubernetes.VERSION == kubernetes.FAKE:
        assert {"kill", "stop"} <= {fault.split()[0] for fault in summary["faults"]}
