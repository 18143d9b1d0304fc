# consume.py
import asyncio
import json
import sys

from incumbent.recipes.partition_logs import PartitionClient


async def main(partition, offset):
    async with PartitionClient("orders", ["127.0.0.1:7001", "127.0.0.1:7002"]) as client:
        while True:  # each read waits up to 0.5 s
            request = json.dumps({"read": offset}).encode()
            messages, offset = json.loads(await client.ask(partition, request, idempotent=True))
            for at, message in messages:
                print(at, message, flush=True)


asyncio.run(main(*map(int, sys.argv[1:])))
