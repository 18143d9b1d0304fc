"""How long after a node was killed the last of the others knows what it leads now, however many partitions there are.

Three nodes of the project's own cluster elect the coordinator; three more processes have the partitions. All share this machine. A killed
node comes back, is reported in sync and leads its share again before the next one is killed.
"""

import asyncio
import subprocess
import sys
import tempfile
import time
from contextlib import aclosing
from pathlib import Path
from typing import Any, Final

import incumbent
from bench.support.nodes import running
from bench.support.report import case, parser, show
from incumbent.recipes.partitions import Partitions

NAMES: Final = "abc"
TTL_S: Final = 3.0
GUARDED_S: Final = 1.0
"""Time for a guardian to start."""
SETTLED_TIMEOUT_S: Final = 60.0


async def be(node: str, url: str, count: int) -> None:
    """A node without data: whoever joins has caught up at once. Says when, and how many partitions it leads from then on."""
    async with incumbent.connect(url, ttl=TTL_S) as cluster:
        partitions = Partitions(cluster, "bench", node=node, partitions=count)

        async def welcome() -> None:
            async with aclosing(partitions.tables()) as tables:
                async for table in tables:
                    led = [group.state for group in table.groups if group.state.leader == node]
                    for name, other in table.nodes.items():
                        if other.id and any(name not in state.in_sync for state in led):
                            await partitions.report(other.id, in_sync=True, epoch=table.version)

        async with partitions.join():
            welcoming = asyncio.create_task(welcome())
            led = dict[int, int]()
            async for change in partitions.changes():
                led[change.partitions[0]] = len(change.partitions) if change.leads else 0
                # One write, so that a kill cannot leave half a line when output is unbuffered.
                print(f"{time.monotonic()} {sum(led.values())}\n", end="", flush=True)
            await welcoming


class Brokers:
    """The processes by name, the coordinator first: candidates lead in the order in which they came."""

    def __init__(self, url: str, count: int) -> None:
        self._url = url
        self._count = count
        self._processes = dict[str, asyncio.subprocess.Process]()
        self._readers = dict[str, asyncio.Task[None]]()
        self._led = dict[str, tuple[float, int]]()

    async def start(self, name: str) -> None:
        self._processes[name] = process = await asyncio.create_subprocess_exec(
            sys.executable,
            "-m",
            "bench.systems.partitions",
            "--node",
            name,
            self._url,
            "--partitions",
            str(self._count),
            stdout=subprocess.PIPE,
        )
        self._readers[name] = asyncio.create_task(self._read(name, process))

    async def _read(self, name: str, process: asyncio.subprocess.Process) -> None:
        assert process.stdout is not None
        async for line in process.stdout:
            at, led = line.split()
            self._led[name] = float(at), int(led)

    async def all_led(self, *, by: int) -> float:
        """Wait until that many nodes lead all partitions, each about its share. Returns when the last of them knew."""
        async with asyncio.timeout(SETTLED_TIMEOUT_S):
            while True:
                led = [count for _, count in self._led.values()]
                if len(led) == by and sum(led) == self._count and min(led) > self._count // (by + 1):
                    return max(at for at, _ in self._led.values())
                await asyncio.sleep(0.001)

    async def kill(self, name: str) -> None:
        process = self._processes.pop(name)
        process.kill()
        await process.wait()
        await self._readers.pop(name)
        self._led.pop(name, None)

    async def end(self) -> None:
        for name in list(self._processes):
            await self.kill(name)


async def measure(count: int, trials: int) -> list[dict[str, Any]]:
    kinds = {"a node": 1, "the coordinator": 0}
    samples: dict[str, list[float]] = {kind: [] for kind in kinds}
    with tempfile.TemporaryDirectory() as directory:
        async with running(Path(directory)) as nodes:
            brokers, order = Brokers(nodes.url, count), list(NAMES)
            try:
                for name in order:
                    await brokers.start(name)
                    await asyncio.sleep(GUARDED_S)
                for _ in range(trials):
                    for kind, place in kinds.items():
                        await brokers.all_led(by=len(NAMES))
                        await asyncio.sleep(GUARDED_S)
                        name = order.pop(place)
                        began = time.monotonic()
                        await brokers.kill(name)
                        samples[kind].append(1000 * (await brokers.all_led(by=len(NAMES) - 1) - began))
                        await brokers.start(name)
                        order.append(name)
            finally:
                await brokers.end()
    return [case(f"{kind} of {count:,} partitions is killed", took) for kind, took in samples.items()]


def main() -> None:
    arguments = parser(__doc__)
    arguments.add_argument("--partitions", type=int, default=2_000_000)
    arguments.add_argument("--trials", type=int, default=10)
    arguments.add_argument("--node", nargs=2, metavar=("NAME", "URL"), help="be one of the nodes")
    options = arguments.parse_args()
    if options.node:
        asyncio.run(be(*options.node, options.partitions))
        return
    cases = asyncio.run(measure(options.partitions, options.trials))
    show("partitions", cases, as_json=options.json)


if __name__ == "__main__":
    main()
