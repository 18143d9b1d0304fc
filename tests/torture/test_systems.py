"""A slice of the examples' failure runs. `make torture ARGS="--system ring"` is the whole."""

from __future__ import annotations

import pytest

from tests.torture.partitions.servers import SERVERS
from tests.torture.run import can_run
from tests.torture.systems import torture_system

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
    summary = await torture_system(system, engine, SECONDS, seed)
    assert summary["clean"], summary
    assert summary["requests"] > 100
    assert summary["faults"]
