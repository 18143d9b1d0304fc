"""A slice of the failure run of the small Kafka, on each engine. `make torture ARGS="--engine partitions"` is the whole."""

from __future__ import annotations

import asyncio
import json

import pytest

from tests.torture.partitions.run import run
from tests.torture.partitions.servers import SERVERS
from tests.torture.run import can_run

SECONDS = 5.0


@pytest.mark.slow
@pytest.mark.timeout(240)
@pytest.mark.parametrize("engine", SERVERS)
@pytest.mark.long
def test_no_message_is_lost_or_doubled_in_a_slice_of_torture(engine, tmp_path, seed):
    """P60, P61, P62, P64."""
    if (why := can_run()) is not None:
        pytest.skip(why)
    summary = asyncio.run(run(engine, tmp_path, SECONDS, seed))
    assert summary["clean"], json.dumps(summary, indent=2)
    assert summary["faults"]
