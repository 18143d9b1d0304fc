"""A broker of a failure run: ``python -m tests.torture.partitions.broker URL NODE HOST:PORT DIRECTORY TTL``."""

import asyncio
import logging
import os
import sys
import time
from contextlib import AsyncExitStack, suppress
from functools import partial
from pathlib import Path

import incumbent
from incumbent.demo.message_log.broker import TopicPartition
from incumbent.demo.message_log.requests import TOPICS
from incumbent.errors import EngineUnavailable
from incumbent.recipes.partition_logs import PartitionLogs


def sync_unless_stalled(marker, sync, fd):
    while marker.exists():
        time.sleep(0.02)
    sync(fd)


async def main(url, node, listen, directory, ttl_s):
    marker = Path(directory).with_suffix(".stalled")
    os.fsync, os.fdatasync = (partial(sync_unless_stalled, marker, one) for one in (os.fsync, os.fdatasync))
    async with AsyncExitStack() as stack:
        cluster = None
        while cluster is None:  # it may start during another fault
            with suppress(EngineUnavailable):
                cluster = await stack.enter_async_context(incumbent.connect(url, ttl=float(ttl_s)))
            await asyncio.sleep(0.1)
        await PartitionLogs(
            cluster, "message-log", node=node, listen=listen, directory=directory, partitions=sum(TOPICS.values()),
            insecure=True,
        ).serve(TopicPartition)  # fmt: skip


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(message)s", force=True)
    asyncio.run(main(*sys.argv[1:]))
