"""The workloads that the throughput and idle benchmarks run on incumbent and on its baselines."""

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence
from typing import Final, NamedTuple, Protocol

IN_FLIGHT: Final = (1, 16, 64)
CANDIDATES: Final = 16
IDLE_TTL_S: Final = 10.0

Step = Callable[[], Awaitable[int]]
"""Does something and says how many that were."""


class Workload(NamedTuple):
    operation: str
    in_flight: int
    canned: bool = False  # sent as pre-encoded requests, without the client

    def __str__(self) -> str:
        return f"{self.operation} {self.in_flight}{' canned' if self.canned else ''}"


WORKLOADS: Final = (
    *(Workload(name, count) for count in IN_FLIGHT for name in ("write", "renew", "acquire_release")),
    Workload("contended", CANDIDATES),
    *(Workload(name, count, canned=True) for count in IN_FLIGHT for name in ("write", "renew")),
)


class Trial(NamedTuple):
    per_s: float
    samples_ms: list[float]
    servers_cpu: float  # in cores
    client_cpu: float


Measure = Callable[[Workload, float], Awaitable[Trial | None]]
"""Runs a workload for some seconds. Returns None if the system doesn't have that operation."""


class Subject(Protocol):
    """Who is measured: each makes the step of one worker. No `renewer`: there is nothing to renew."""

    @property
    def renewer(self) -> Callable[[int], Awaitable[Step]] | None: ...
    @property
    def cpu_s(self) -> Callable[[], float]: ...
    async def writer(self, worker: int) -> Step: ...
    async def acquirer(self, worker: int) -> Step: ...
    async def candidate(self, worker: int) -> Step: ...


async def run(steps: list[Step], seconds: float) -> tuple[float, list[float]]:
    """Everybody steps again and again. Gives a rate and every step's duration in ms."""
    samples: list[float] = []
    done = 0

    async def work(step: Step, until: float) -> None:
        nonlocal done
        while (began := time.perf_counter()) < until:
            did = await step()
            done += did  # not in one: `done` would be read before the step
            samples.append(1000 * (time.perf_counter() - began))

    began = time.perf_counter()
    await asyncio.gather(*(work(step, began + seconds) for step in steps))
    return done / (time.perf_counter() - began), samples


async def timed(load: Awaitable[tuple[float, list[float]]], cpu_s: Callable[[], float]) -> Trial:
    """Add the CPU use of the servers and of this process to the result of `load`."""
    servers, client, began = cpu_s(), time.process_time(), time.perf_counter()
    rate, samples = await load
    took = time.perf_counter() - began
    return Trial(rate, samples, (cpu_s() - servers) / took, (time.process_time() - client) / took)


async def measure(subject: Subject, workload: Workload, seconds: float) -> Trial | None:
    make = {
        "write": subject.writer,
        "renew": subject.renewer,
        "acquire_release": subject.acquirer,
        "contended": subject.candidate,
    }[workload.operation]
    if make is None:
        return None
    steps = [await make(worker) for worker in range(workload.in_flight)]
    return await timed(run(steps, seconds), subject.cpu_s)


async def keep(renewals: Sequence[Callable[[], Awaitable[object]]], ttl_s: float = IDLE_TTL_S) -> None:
    """Each of them once in a third of the ttl, evenly, and none waiting for another."""
    period_s = ttl_s / 3

    async def again(renew: Callable[[], Awaitable[object]], offset_s: float) -> None:
        await asyncio.sleep(offset_s)
        while True:
            began = time.monotonic()
            await renew()
            await asyncio.sleep(period_s - (time.monotonic() - began))

    async with asyncio.TaskGroup() as group:
        for number, renew in enumerate(renewals):
            group.create_task(again(renew, period_s * number / len(renewals)))


async def each(numbers: range, do: Callable[[int], Awaitable[object]]) -> None:
    at = iter(numbers)

    async def work() -> None:
        for number in at:
            await do(number)

    await asyncio.gather(*(work() for _ in range(max(IN_FLIGHT))))
