"""The workloads of locks and semaphores."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Any, Final

import incumbent
from bench.growth.support.common import Tally, connect_as_host, in_background
from bench.growth.support.trial import Trial
from bench.support.workloads import each
from incumbent.recipes import Lock, Semaphore

CYCLES: Final = 60
"""In one sample."""


async def held_locks(trial: Trial) -> None:
    async with incumbent.Client(trial.url) as client, AsyncExitStack() as stack:
        for number in range(trial.size):
            await stack.enter_async_context(client.lock(f"held-{number}"))
        await _cycle(trial, lambda: client.lock("busy"))


async def past_names(trial: Trial) -> None:
    async def use(number: int) -> None:
        async with client.lock(f"order-{number}"):
            pass

    async with incumbent.Client(trial.url) as client:
        await each(range(trial.size), use)
        await _cycle(trial, lambda: client.lock("busy"))


async def past_clients(trial: Trial) -> None:
    for _ in range(trial.size):
        async with connect_as_host(trial.url) as cluster, Lock(cluster, "busy"):
            pass
    async with incumbent.Client(trial.url) as client:
        await _cycle(trial, lambda: client.lock("busy"))


async def occupied_slots(trial: Trial) -> None:
    """Another host holds all slots but one."""
    async with _occupying(trial), incumbent.Client(trial.url) as client:
        await _cycle(trial, lambda: client.semaphore("busy", trial.size + 1))


async def full_semaphore(trial: Trial) -> None:
    """A few hosts compete for the last slot."""
    async with _occupying(trial):
        await _contend(trial, lambda cluster: Semaphore(cluster, "busy", trial.size + 1), hosts=3, cycles=10)


async def lock_waiters(trial: Trial) -> None:
    await _contend(trial, lambda cluster: Lock(cluster, "busy"), hosts=trial.size)


async def semaphore_waiters(trial: Trial) -> None:
    await _contend(trial, lambda cluster: Semaphore(cluster, "busy", 3), hosts=trial.size)


@asynccontextmanager
async def _occupying(trial: Trial) -> AsyncIterator[None]:
    async with connect_as_host(trial.url) as cluster, AsyncExitStack() as stack:
        for _ in range(trial.size):
            await stack.enter_async_context(Semaphore(cluster, "busy", trial.size + 1))
        yield


async def _cycle(trial: Trial, make: Callable[[], Any]) -> None:
    for _ in trial.samples():
        for _ in range(CYCLES):
            async with make():
                trial.count()


async def _contend(
    trial: Trial, make: Callable[[incumbent.Cluster], Any], *, hosts: int, cycles: int = CYCLES
) -> None:
    finished = Tally()
    served = Tally()

    async def work() -> None:
        async with connect_as_host(trial.url) as cluster:
            async with make(cluster):
                served.add()
            while True:
                async with make(cluster):
                    await asyncio.sleep(0)
                finished.add()

    async with in_background(work() for _ in range(hosts)):
        await served.reach(hosts)
        for _ in trial.samples():
            trial.count(await finished.more(cycles))
