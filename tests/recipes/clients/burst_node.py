"""A node for `test_bursts`. Arguments: SYSTEM, DIRECTORY, NODE, HOST:PORT, and the divisor of the limits."""

import asyncio
import sys
from pathlib import Path

import incumbent
from incumbent.net import streams
from incumbent.recipes.log import messages
from incumbent.recipes.partition_logs import PartitionLogs
from incumbent.recipes.standby import Standby, answers

ID_BYTES = 8
LIST = b"list"


def scale_limits(assign, scale):
    for name in ("BUFFER_BYTES_HIGH", "BUFFER_BYTES_FULL", "BUFFER_BYTES_MAX", "REQUEST_BYTES_MAX"):
        assign(streams, name, getattr(streams, name) // scale)
    assign(streams, "CLIENT_BYTES_MAX", streams.CLIENT_BYTES_MAX // scale)
    for module in (messages, answers):
        assign(module, "MESSAGE_BYTES_MAX", module.MESSAGE_BYTES_MAX // scale)


class Appender:
    """Detects no duplicates. Like `Recorder`, it responds to LIST with the ID of every stored write."""

    def __init__(self, led):
        self.led = led

    async def answer(self, request):
        if request != LIST:
            return b"%d" % await self.led.append([request])
        await self.led.until_committed(self.led.end)
        return b"".join(record[:ID_BYTES] for _, record in self.led.appended_since(0))


class Recorder:
    ids = b""

    def apply(self, order, at_ms):
        if order == LIST:
            return [self.ids]
        self.ids += order[:ID_BYTES]
        return []

    def dump(self):
        return self.ids

    def load(self, saved):
        self.ids = saved


async def main(system, directory, name, address, scale):
    scale_limits(setattr, int(scale))
    options = {
        "node": name,
        "listen": address,
        "directory": Path(directory, name),
        "minimum": 2,
        "patience": 60,
    }
    async with incumbent.connect(f"local://{directory}/engine", ttl=60) as cluster:
        if system == "log":
            node = PartitionLogs(cluster, "burst", partitions=1, **options)
            serving = asyncio.create_task(node.serve(Appender))
        else:
            node = Standby(cluster, "burst", machine=Recorder(), **options)
            serving = asyncio.create_task(node.serve())
        while node.status().problem and not serving.done():
            await asyncio.sleep(0.02)
        print("ready", flush=True)
        await serving


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
