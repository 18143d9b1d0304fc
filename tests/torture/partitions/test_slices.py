"""A slice of the failure run of the small Kafka, on each engine. `make torture ARGS="--engine partitions"` is the whole."""

import asyncio
import json

import pytest

from incumbent.demo.message_log.__main__ import RECOVERY_S_MAX
from tests.torture.partitions.data_faults import OF_THE_TABLE
from tests.torture.partitions.run import run
from tests.torture.partitions.servers import SERVERS
from tests.torture.run import can_run

SECONDS = 5.0
KINDS = ("disk replaced", "journal damaged", *OF_THE_TABLE)
"""The data faults that need no copy of a directory."""


@pytest.mark.slow
@pytest.mark.timeout(240)
@pytest.mark.parametrize("engine", SERVERS)
@pytest.mark.long
def test_no_message_is_lost_or_doubled_in_a_slice_of_torture(engine, tmp_path, seed):
    """P60, P61, P62, P64."""
    if (why := can_run()) is not None:
        pytest.skip(why)
    summary = asyncio.run(run(engine, tmp_path, SECONDS, seed, kinds=KINDS, progress_s=RECOVERY_S_MAX))
    assert summary["clean"], json.dumps(summary, indent=2)
    assert summary["faults"]
