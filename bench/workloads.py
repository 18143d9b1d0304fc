"""The workloads that the throughput and idle benchmarks run on incumbent and on its baselines."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Final, Protocol

from bench.report import case

IN_FLIGHT: Final = (1, 16, 64)
CANDIDATES: Final = 16
IDLE_TTL_S: Final = 10.0

Step = Callable[[], Awaitable[int]]
"""Does something and says how many that were."""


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


async def cases(who: str, subject: Subject, seconds: float) -> list[dict[str, Any]]:
    rows: list[dict[str, Any]] = []

    async def one(name: str, make: Callable[[int], Awaitable[Step]], workers: int) -> None:
        steps = [await make(worker) for worker in range(workers)]
        servers, client = subject.cpu_s(), time.process_time()
        began = time.perf_counter()
        rate, samples = await run(steps, seconds)
        took = time.perf_counter() - began
        shares = {
            "per_s": round(rate, 1),
            "servers_cpu": round((subject.cpu_s() - servers) / took, 2),
            "client_cpu": round((time.process_time() - client) / took, 2),
        }
        rows.append(case(f"{who} {name} {workers}", samples, **shares))

    for workers in IN_FLIGHT:
        await one("write", subject.writer, workers)
        if subject.renewer is not None:
            await one("renew", subject.renewer, workers)
        await one("acquire_release", subject.acquirer, workers)
    await one("contended", subject.candidate, CANDIDATES)
    return rows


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
