"""The throughput of a log, a cache ring and a sharded standby, against that of an earlier commit.

Each commit runs its own nodes and its own client, and they take turns. `cpu_us` is the CPU time of all four processes
for one request. Needs the git history.
"""

import asyncio
import tempfile
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from pathlib import Path
from statistics import median
from typing import Any, Final

from tests.releases.processes import free_address, until, worker
from tests.releases.trees import ROOT, env_of, extract

from bench.support.report import case, parser, show
from bench.systems.support import workers

WARM_UP_S: Final = 1.0
Worker = Callable[..., Awaitable[Any]]


@dataclass
class Deployment:
    """Three nodes and a client of one commit, and what was measured there."""

    client: Worker
    nodes: list[Worker]
    rates: list[float] = field(default_factory=list)
    times_ms: list[float] = field(default_factory=list)
    cpu_us: list[float] = field(default_factory=list)

    async def cpu_s(self) -> float:
        return sum([float(await call(workers.cpu_s)) for call in (self.client, *self.nodes)])

    async def is_ready(self) -> bool:
        return all([await call(workers.is_ready) for call in self.nodes])

    async def measure(self, seconds: float) -> None:
        before_s = await self.cpu_s()
        count, elapsed_s, times_ms = await self.client(workers.load, seconds)
        self.cpu_us.append((await self.cpu_s() - before_s) * 1e6 / count)
        self.rates.append(count / elapsed_s)
        self.times_ms += times_ms


async def deploy(stack: AsyncExitStack, system: str, tree: Path) -> Deployment:
    directory = stack.enter_context(tempfile.TemporaryDirectory())
    addresses = [free_address() for _ in workers.NODES]
    nodes = [await stack.enter_async_context(worker(env_of(tree))) for _ in workers.NODES]
    deployment = Deployment(await stack.enter_async_context(worker(env_of(tree))), nodes)
    async with asyncio.TaskGroup() as starting:
        for call, name, address in zip(nodes, workers.NODES, addresses, strict=True):
            starting.create_task(call(workers.start_node, system, directory, name, address))
    await until(deployment.is_ready)
    await deployment.client(workers.start_client, system, addresses)
    await deployment.client(workers.load, WARM_UP_S)
    return deployment


def median_ratio(ours: list[float], theirs: list[float]) -> float:
    return round(median(one / other for one, other in zip(ours, theirs, strict=True)), 3)


async def compare(system: str, commit: str, rounds: int, seconds: float) -> list[dict[str, Any]]:
    async with AsyncExitStack() as stack:
        old = await deploy(stack, system, extract(commit))
        new = await deploy(stack, system, ROOT)
        for turn in range(rounds):
            for deployment in (new, old) if turn % 2 else (old, new):
                await deployment.measure(seconds)
    return [
        case(
            f"{system}: {label}",
            deployment.times_ms,
            per_second=round(median(deployment.rates)),
            ratio=median_ratio(deployment.rates, old.rates),
            cpu_us=round(median(deployment.cpu_us), 1),
            cpu_ratio=median_ratio(deployment.cpu_us, old.cpu_us),
        )
        for label, deployment in ((commit, old), ("this tree", new))
    ]


def main() -> None:
    arguments = parser(__doc__)
    arguments.add_argument("commit", help="such as that of the last release")
    arguments.add_argument("--systems", nargs="+", choices=workers.SYSTEMS, default=workers.SYSTEMS)
    arguments.add_argument("--rounds", type=int, default=16, help="of load on each")
    arguments.add_argument("--seconds", type=float, default=1.0, help="of one round")
    options = arguments.parse_args()
    cases = []
    for system in options.systems:
        cases += asyncio.run(compare(system, options.commit, options.rounds, options.seconds))
    show("systems_releases", cases, as_json=options.json)


if __name__ == "__main__":
    main()
