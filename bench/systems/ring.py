"""How long a slot of the cache ring takes no writes: when it moves between living nodes, and when its owner was killed; and how much is read meanwhile.

The nodes are those of the example, with a store that answers at once; the engine is the project's own cluster of three nodes. Redis with Sentinel
fails over in the same run. All share this machine.
"""

import asyncio
import os
import tempfile
import time
from collections import defaultdict
from pathlib import Path
from typing import Any, Final

import msgspec

from bench.support.nodes import running
from bench.support.report import case, parser, show
from bench.support.rivals.sentinel import sentinels
from incumbent.demo.cache import node as example
from incumbent.demo.cache.client import CacheClient
from incumbent.demo.cache.messages import CacheAnswer, CacheRequest
from incumbent.demo.processes import ExampleProcesses
from incumbent.errors import OutcomeUnknown

NODES: Final = "abc"
KEYS: Final = [f"key-{number}" for number in range(64)]
WRITE_EVERY_S: Final = 0.01
BATCH: Final = 200  # reads that are under way on each connection
SETTLED_S: Final = 3.0


class NoStore:
    """In the place of the slow one."""

    def __init__(self, path: Path) -> None: ...

    async def read(self, key: str) -> str | None: ...

    async def write(self, key: str, value: str, epoch: int) -> None: ...


def owner_of(client: CacheClient, key: str) -> str:
    """The address of the node that has it, as the client knows."""
    node = client.router.view.owner(key.encode())
    return "" if node is None else node.address


class Writers:
    """One for each key. Notes when the key changed its owner, and how long before that its last write had been confirmed."""

    def __init__(self, addresses: list[str]) -> None:
        self.moves = list[
            tuple[float, float, str]
        ]()  # when the first write came through, seconds without one, by which node before
        self._addresses = addresses

    async def quiet(self) -> None:
        """Until no key moves any more."""
        seen = -1
        while seen != len(self.moves):
            seen = len(self.moves)
            await asyncio.sleep(SETTLED_S)

    async def write(self, key: str) -> None:
        client, owner, confirmed = CacheClient(self._addresses), "", 0.0
        try:
            while True:
                try:
                    await client.put(key, "value")
                except OutcomeUnknown:
                    continue
                now, node = time.monotonic(), owner_of(client, key)
                if owner not in ("", node):
                    self.moves.append((now, now - confirmed, owner))
                owner, confirmed = node, now
                await asyncio.sleep(WRITE_EVERY_S)
        finally:
            client.close()


class Reader:
    """Reads all keys again and again, those of one node in one batch."""

    def __init__(self, addresses: list[str]) -> None:
        self.answered = 0
        self._learns = CacheClient(addresses)  # asks for one key at a time, and so hears of new views
        self._reads = CacheClient(addresses)

    async def read(self) -> None:
        try:
            while True:
                shares = defaultdict[str, list[str]](list)
                for key in KEYS:
                    shares[owner_of(self._learns, key)].append(key)
                unowned = shares.pop("", [])
                refused = await asyncio.gather(
                    *(self._batch(address, keys) for address, keys in shares.items())
                )
                for key in (*unowned, *filter(None, refused)):
                    await self._learns.get(key)
        finally:
            self._learns.close()
            self._reads.close()

    async def _batch(self, address: str, keys: list[str]) -> str | None:
        """A key that this node did not serve, if there is one."""
        view, refused = self._learns.router.view, None
        asked = [CacheRequest(key, view.at(key.encode()).epoch) for key in (keys * BATCH)[:BATCH]]
        try:
            reader, writer = await self._reads.connection(address)
            writer.write(b"".join(msgspec.json.encode(request) + b"\n" for request in asked))
            for request in asked:
                if msgspec.json.decode(await reader.readline(), type=CacheAnswer).view:
                    refused = request.key
                else:
                    self.answered += 1
        except OSError, msgspec.DecodeError:  # it was killed
            self._reads.forget(address)
            return keys[0]
        return refused


async def measure(trials: int) -> list[dict[str, Any]]:
    moved_ms, killed_ms, rates = list[float](), list[float](), list[float]()
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as name:
        directory = Path(name)
        (directory / "redis").mkdir()
        async with running(directory) as cluster:
            os.environ["PYTHONPATH"] = str(Path(__file__).parents[2])
            nodes = ExampleProcesses("bench.systems.ring", NODES)
            addresses = list(nodes.addresses.values())

            async def start(name: str) -> None:
                await nodes.start(name, "--node", cluster.url, name, nodes.addresses[name])
                await nodes.until_up(name)
                await asyncio.sleep(SETTLED_S)

            writers, reader = Writers(addresses), Reader(addresses)
            tasks = []
            try:
                for node in NODES:
                    await start(node)
                tasks = [asyncio.create_task(writers.write(key)) for key in KEYS]
                tasks.append(asyncio.create_task(reader.read()))
                await asyncio.sleep(SETTLED_S)
                for trial in range(trials):
                    victim = NODES[trial % len(NODES)]
                    writers.moves.clear()
                    killed = time.monotonic()
                    await nodes.kill(victim)
                    await asyncio.sleep(SETTLED_S)
                    killed_ms += [
                        1000 * (at - killed)
                        for at, _, owner in writers.moves
                        if owner == nodes.addresses[victim]
                    ]
                    writers.moves.clear()
                    before, began = reader.answered, time.monotonic()
                    await start(victim)
                    await writers.quiet()
                    rates.append((reader.answered - before) / (time.monotonic() - began))
                    moved_ms += [1000 * gap for _, gap, _ in writers.moves]
            finally:
                ended = [task for task in tasks if task.done()]
                for task in tasks:
                    task.cancel()
                await asyncio.gather(*tasks, return_exceptions=True)
                await nodes.end()
            for task in ended:
                task.result()  # why it ended before its time
        with sentinels(directory / "redis") as rival:
            compared = await rival.measure(trials)
    rate = round(sum(rates) / len(rates))
    return [
        case(
            f"a key moves between living nodes: no write for ({rate:,} reads/s meanwhile)",
            moved_ms,
            per_second=rate,
        ),
        case("a node is killed -> its keys take writes", killed_ms),
        compared,
    ]


def main() -> None:
    arguments = parser(__doc__)
    arguments.add_argument("--trials", type=int, default=6)
    arguments.add_argument("--node", nargs=3, metavar=("URL", "NAME", "ADDRESS"), help="be one of the nodes")
    options = arguments.parse_args()
    if options.node:
        example.SlowStore = NoStore  # type: ignore[assignment,misc]
        asyncio.run(example.main(*options.node, "", os.devnull))
        return
    show("ring", asyncio.run(measure(options.trials)), as_json=options.json)


if __name__ == "__main__":
    main()
