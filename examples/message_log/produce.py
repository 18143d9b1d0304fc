# produce.py
import asyncio
import json
import sys
import zlib

from incumbent.recipes.partition_logs import PartitionClient


async def main(messages):
    async with PartitionClient("orders", ["127.0.0.1:7001", "127.0.0.1:7002"]) as client:
        for message in messages:
            partition = zlib.crc32(message.encode()) % 3
            request = json.dumps({"append": message}).encode()
            offset = json.loads(await client.ask(partition, request, idempotent=True))
            print(f"{message}: partition {partition}, offset {offset}")


asyncio.run(main(sys.argv[1:]))
