"""A replica with a slow dump, for `bench.systems.standby --slow-dump`. It also runs on the previous release."""

import asyncio
import ctypes
import sys
import time
from typing import Final

import incumbent
from incumbent.recipes.standby import Standby

TTL_S: Final = 2.0
DUMP_S: Final = 3
SNAPSHOT_EVERY: Final = 300


class SlowCounter:
    def __init__(self, *, holds_gil: bool) -> None:
        self._count = 0
        self._sleep = ctypes.PyDLL(None).sleep if holds_gil else time.sleep

    def apply(self, order: bytes, at_ms: int) -> list[bytes]:  # noqa: ARG002
        self._count += 1
        return [b"%d" % self._count]

    def dump(self) -> bytes:
        if self._count:
            self._sleep(DUMP_S)
        return b"%d" % self._count

    def load(self, saved: bytes) -> None:
        self._count = int(saved)


async def main(url: str, node: str, listen: str, directory: str, name: str) -> None:
    """The dump holds the GIL if `name` ends with "gil"."""
    machine = SlowCounter(holds_gil=name.endswith("gil"))
    async with incumbent.connect(url, ttl=TTL_S) as cluster:
        await Standby(
            cluster, name, node=node, listen=listen, directory=directory, machine=machine, minimum=2,
            snapshot_every=SNAPSHOT_EVERY,
        ).serve()  # fmt: skip


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
