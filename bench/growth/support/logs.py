"""The workloads of partition logs."""

from typing import Final

from bench.growth.support.replicas import NAME, replicas
from bench.growth.support.trial import Trial
from incumbent.recipes.partition_logs import PartitionClient

APPENDS: Final = 60
"""In one sample, which uses every partition."""
BATCH_RECORDS_MAX: Final = 5000


async def partitions(trial: Trial) -> None:
    with replicas(trial, partitions=trial.size) as addresses:
        await _append_and_read(trial, addresses, trial.size)


async def records(trial: Trial) -> None:
    with replicas(trial, partitions=1) as addresses:
        async with PartitionClient(NAME, addresses) as client:
            for done in range(0, trial.size, BATCH_RECORDS_MAX):
                await client.ask(0, b"append %d" % min(BATCH_RECORDS_MAX, trial.size - done))
        await _append_and_read(trial, addresses, 1)


async def past_clients(trial: Trial) -> None:
    with replicas(trial, partitions=1) as addresses:
        for _ in range(trial.size):
            async with PartitionClient(NAME, addresses) as client:
                await client.ask(0, b"append 1")
        await _append_and_read(trial, addresses, 1)


async def _append_and_read(trial: Trial, addresses: list[str], partition_count: int) -> None:
    async with PartitionClient(NAME, addresses) as client:
        for _ in trial.samples():
            for number in range(APPENDS):
                partition = number % partition_count
                offset = await client.ask(partition, b"append 1")
                assert await client.ask(partition, b"read " + offset) == b"1"
                trial.count()
