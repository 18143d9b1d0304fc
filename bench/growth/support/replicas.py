"""Runs three replicas of a partition log or a standby, each in its own process.

As a program, this is one replica: ``python -m … URL DIRECTORY NODE ADDRESS [PARTITIONS]``. It prints a line when it is
healthy, and stops at the end of its input.
"""

import asyncio
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, Final

from tests.net.ports import free_port

from bench.growth.support.common import connect_as_host, in_background
from bench.growth.support.trial import WAIT_S_MAX, Trial
from incumbent.recipes import Standby
from incumbent.recipes.partition_logs import PartitionLogs

NAME: Final = "orders"
ITEM: Final = b"x" * 100
"""A record or an output."""
PATIENCE_S: Final = 10
"""So that a busy machine drops no replica from the in-sync set."""
POLL_S: Final = 0.05


class Topic:
    """``append COUNT`` responds with the first offset, and ``read OFFSET`` with the number of records from there."""

    def __init__(self, led: Any) -> None:
        self._led = led

    async def answer(self, request: bytes) -> bytes:
        verb, number = request.split()
        if verb == b"append":
            return b"%d" % await self._led.append([ITEM] * int(number))
        return b"%d" % len((await self._led.read(int(number))).records)


class Emitter:
    """A state machine whose command is the number of outputs."""

    def apply(self, order: bytes, _: int) -> list[bytes]:
        return [ITEM] * int(order)

    def dump(self) -> bytes:
        return b""

    def load(self, _: bytes) -> None:
        """There is no state."""


@contextmanager
def replicas(trial: Trial, *, partitions: int | None = None) -> Iterator[list[str]]:
    """Yield the addresses of a healthy log with that many partitions, or else of a standby."""
    addresses = {node: f"127.0.0.1:{free_port()}" for node in ("one", "two", "three")}
    with ExitStack() as stack:
        started = []
        for node, address in addresses.items():
            command = [sys.executable, "-m", __name__, trial.url, str(trial.directory / node), node, address]
            if partitions is not None:
                command.append(str(partitions))
            process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
            stack.callback(process.wait)
            stack.callback(process.kill)
            started.append(process)
        for process in started:
            assert process.stdout.readline(), "a replica did not start"
        yield list(addresses.values())


async def serve(url: str, directory: str, node: str, address: str, partitions: str = "") -> None:
    options = {
        "node": node,
        "listen": address,
        "directory": Path(directory),
        "minimum": 2,
        "patience": PATIENCE_S,
    }
    async with connect_as_host(url) as cluster:
        if partitions:
            system = PartitionLogs(cluster, NAME, partitions=int(partitions), **options)
            serving = system.serve(Topic)
        else:
            system = Standby(cluster, NAME, machine=Emitter(), **options)
            serving = system.serve()
        async with in_background([serving]):
            async with asyncio.timeout(WAIT_S_MAX):
                await asyncio.sleep(POLL_S)
                while system.status().problem:  # noqa: ASYNC110  - there is no event for it
                    await asyncio.sleep(POLL_S)
            print("healthy", flush=True)
            await asyncio.to_thread(sys.stdin.read)


if __name__ == "__main__":
    asyncio.run(serve(*sys.argv[1:]))
