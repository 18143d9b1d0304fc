# broker.py
import asyncio
import sys
from pathlib import Path

import incumbent
from incumbent.recipes.partition_logs import PartitionLogs
from topic import Topic

HOME = Path.home() / "kafka"
client = incumbent.Client(HOME / "engine")


async def main(node, port):
    broker = PartitionLogs(
        client,
        "orders",
        node=node,
        listen=f"127.0.0.1:{port}",
        directory=HOME / node,
        partitions=3,
        replicas=3,
        minimum=2,
    )
    await broker.serve(Topic)


asyncio.run(main(*sys.argv[1:]))
