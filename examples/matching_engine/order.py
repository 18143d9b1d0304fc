# order.py
import asyncio
import sys

from incumbent.recipes import ShardedClient

symbol, *words = sys.argv[1:]


async def main():
    async with ShardedClient("books", ["127.0.0.1:7001", "127.0.0.1:7002", "127.0.0.1:7003"]) as books:
        for output in await books.send(symbol, " ".join(words).encode()):
            print(output.decode())


asyncio.run(main())
