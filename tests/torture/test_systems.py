"""A slice of the examples' failure runs. `make torture ARGS="--system ring"` is the whole."""

import pytest

from tests.torture.partitions.servers import SERVERS
from tests.torture.run import can_run
from tests.torture.systems import STUCK_S, Surroundings, memory_growth, torture_system

SECONDS = 5.0


@pytest.mark.slow
@pytest.mark.timeout(240)
@pytest.mark.parametrize("engine", SERVERS)
@pytest.mark.parametrize("system", ["ring", "standby"])
@pytest.mark.long
async def test_a_system_survives_a_slice_of_torture(system, engine, seed):
    """P67 P70 P71."""
    if (why := can_run()) is not None:
        pytest.skip(why)
    summary = await torture_system(system, engine, SECONDS, seed, progress_s=STUCK_S)
    assert summary["clean"], summary
    assert summary["requests"] > 100
    assert summary["faults"]


def test_growing_memory_is_reported():
    assert memory_growth([30] * 25 + [60] * 75) == []
    assert memory_growth([50] * 50 + [60] * 50) == ["memory grew from 50 to 60 MiB"]


def test_long_wait_for_service_is_reported():
    around = Surroundings(None, None, None, progress_s=20, waits_s={"kill": 3.0, "disk stalled": 21.0})
    assert around.too_slow() == ["no service for 21.0 s: disk stalled"]
