"""A broker for the partition benchmarks. It also runs on the previous release.

Arguments: URL, NODE, HOST:PORT, DIRECTORY, PARTITIONS, TTL.
"""

import asyncio
import sys

import incumbent
from incumbent.demo.message_log.broker import TopicPartition
from incumbent.recipes.partition_logs import PartitionLogs


async def main(url: str, node: str, listen: str, directory: str, partitions: str, ttl_s: str) -> None:
    async with incumbent.connect(url, ttl=float(ttl_s)) as cluster:
        await PartitionLogs(
            cluster, "busy", node=node, listen=listen, directory=directory, partitions=int(partitions)
        ).serve(TopicPartition)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
