"""The nodes and clients of `bench.systems.releases`. Each runs in a worker process, on the API of 0.5.0."""

import asyncio
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable
from contextlib import closing, suppress
from functools import partial
from itertools import count
from pathlib import Path
from typing import Final

from tests.recipes.standby.replicas import Total
from tests.releases.processes import background, held

import incumbent
from incumbent.errors import NotOwner
from incumbent.recipes import CacheRing, KeyRouter, ShardedClient, ShardedStandby
from incumbent.recipes.partition_logs import LedPartition, PartitionClient, PartitionLogs

SYSTEMS: Final = ("log", "ring", "standby")
NODES: Final = "abc"
PARTITIONS: Final = 12
KEYS: Final = 1000
IN_FLIGHT: Final = {"log": 256, "ring": 32, "standby": 1024}
SAMPLED: Final = 100
"""The time of one request in this many is reported."""
Connection = tuple[asyncio.StreamReader, asyncio.StreamWriter]

_ready = list[Callable[[], bool]]()
_senders = list[Callable[[int], Awaitable[object]]]()


class Appender:
    def __init__(self, led: LedPartition) -> None:
        self._led = led

    async def answer(self, request: bytes) -> bytes:
        return b"%d" % await self._led.append([request])


async def start_node(system: str, directory: str, name: str, address: str) -> None:
    cluster = await held.enter_async_context(incumbent.connect(f"local://{directory}/engine", ttl=30))
    home = Path(directory, name)
    node: PartitionLogs | ShardedStandby
    if system == "ring":
        await _start_ring(CacheRing(cluster, "bench", node=name, address=address))
        return
    if system == "log":
        node = PartitionLogs(
            cluster, "bench", node=name, listen=address, directory=home, partitions=PARTITIONS, patience=30
        )
        await held.enter_async_context(background(node.serve(Appender)))
    else:
        node = ShardedStandby(
            cluster, "bench", node=name, nodes=NODES, listen=address, directory=home, machine=Total, minimum=2,
            patience=30,
        )  # fmt: skip
        await held.enter_async_context(background(node.serve()))
    _ready.append(partial(_leads, node))


def _leads(node: PartitionLogs | ShardedStandby) -> bool:
    led = node.status().led if isinstance(node, PartitionLogs) else node.status().active_shards
    return led > 0 and not node.status().problem


async def _start_ring(ring: CacheRing) -> None:
    def has_settled() -> bool:
        return len(ring.view.nodes) == len(NODES) and not any(one.next for one in ring.view.owners)

    await held.enter_async_context(ring.join())
    host, port = ring.address.split(":")
    held.callback((await asyncio.start_server(partial(_serve_keys, ring), host, int(port))).close)
    _ready.append(has_settled)


async def _serve_keys(ring: CacheRing, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Responds with an empty line, or with the view."""
    with closing(writer), suppress(OSError):
        while line := await reader.readline():
            key, epoch = line.split()
            try:
                (await ring.admit(key, int(epoch))).check()
            except NotOwner as rejection:
                writer.write(rejection.view.hex().encode())
            writer.write(b"\n")


async def _get(router: KeyRouter, idle: dict[str, list[Connection]], number: int) -> None:
    key = b"%d" % (number % KEYS)

    async def request(address: str, epoch: int) -> None:
        if idle[address]:
            reader, writer = idle[address].pop()
        else:
            host, port = address.split(":")
            reader, writer = await asyncio.open_connection(host, int(port))
            held.callback(writer.close)
        writer.write(b"%b %d\n" % (key, epoch))
        view = (await reader.readline()).strip()
        idle[address].append((reader, writer))
        if view:
            raise NotOwner(key, address, epoch, view=bytes.fromhex(view.decode()))

    await router.ask(key, request)


def _append(client: PartitionClient, number: int) -> Awaitable[object]:
    return client.ask(number % PARTITIONS, b"%100d" % number)


def _add(client: ShardedClient, number: int) -> Awaitable[object]:
    return client.send(str(number % KEYS), b"1")


async def start_client(system: str, addresses: list[str]) -> None:
    send: Callable[[int], Awaitable[object]]
    if system == "ring":
        send = partial(_get, KeyRouter(addresses), defaultdict(list))
    elif system == "log":
        send = partial(_append, await held.enter_async_context(PartitionClient("bench", addresses)))
    else:
        send = partial(_add, await held.enter_async_context(ShardedClient("bench", addresses)))
    _senders.extend([send] * IN_FLIGHT[system])


async def load(seconds: float) -> tuple[int, float, list[float]]:
    """Return the number of requests, the seconds that they took, and a sample of their times in ms."""
    began = time.monotonic()
    numbers = count()
    times_ms = []

    async def one_after_another(send: Callable[[int], Awaitable[object]]) -> None:
        while (sent := time.monotonic()) < began + seconds:
            number = next(numbers)
            await send(number)
            if not number % SAMPLED:
                times_ms.append((time.monotonic() - sent) * 1000)

    await asyncio.gather(*map(one_after_another, _senders))
    return next(numbers), time.monotonic() - began, times_ms


def is_ready() -> bool:
    return all(check() for check in _ready)


def cpu_s() -> float:
    return time.process_time()
