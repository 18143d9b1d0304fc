"""A broker of a failure run: ``python -m tests.torture.partitions.broker URL NODE HOST:PORT DIRECTORY``."""

from __future__ import annotations

import asyncio
import logging
import sys

import incumbent
from incumbent.demo.message_log.broker import TTL_S, TopicPartition
from incumbent.demo.message_log.requests import TOPICS
from incumbent.recipes.partition_logs import PartitionLogs


async def main(url, node, listen, directory):
    async with incumbent.connect(url, ttl=TTL_S) as cluster:
        await PartitionLogs(
            cluster, "message-log", node=node, listen=listen, directory=directory, partitions=sum(TOPICS.values()),
            insecure=True,
        ).serve(TopicPartition)  # fmt: skip


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(message)s", force=True)
    asyncio.run(main(*sys.argv[1:]))
