"""The workloads of standbys."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

from bench.growth.support.common import Tally, in_background
from bench.growth.support.replicas import NAME, replicas
from bench.growth.support.trial import Trial
from incumbent.recipes import StandbyClient

COMMANDS: Final = 40
"""In one sample."""
SUBSCRIBERS: Final = 40
BATCH_OUTPUTS_MAX: Final = 10_000


async def subscribers(trial: Trial) -> None:
    async with _standby(trial) as (client, _):
        await _send(trial, client, subscriber_count=trial.size, operations=trial.size)


async def outputs(trial: Trial) -> None:
    async with _standby(trial) as (client, _):
        for done in range(0, trial.size, BATCH_OUTPUTS_MAX):
            await client.send(b"%d" % min(BATCH_OUTPUTS_MAX, trial.size - done))
        await _send(trial, client, subscriber_count=SUBSCRIBERS)


async def past_clients(trial: Trial) -> None:
    async with _standby(trial) as (client, addresses):
        for _ in range(trial.size):
            async with StandbyClient(NAME, addresses) as past:
                await past.send(b"1")
        await _send(trial, client, subscriber_count=0)


@asynccontextmanager
async def _standby(trial: Trial) -> AsyncIterator[tuple[StandbyClient, list[str]]]:
    with replicas(trial) as addresses:
        async with StandbyClient(NAME, addresses) as client:
            yield client, addresses


async def _send(trial: Trial, client: StandbyClient, *, subscriber_count: int, operations: int = 1) -> None:
    """Each command has one output, which all subscribers receive. It counts as that many `operations`."""
    first = (await client.request(b"0")).next_output
    received = Tally()

    async def subscribe() -> None:
        async for _ in client.outputs(first):
            received.add()

    async with in_background(subscribe() for _ in range(subscriber_count)):
        for _ in trial.samples():
            for _ in range(COMMANDS):
                expected = received.total + subscriber_count
                await client.send(b"1")
                await received.reach(expected)
                trial.count(operations)
