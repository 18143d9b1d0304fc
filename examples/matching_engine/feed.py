# feed.py
import asyncio
from contextlib import aclosing

from incumbent.recipes import ShardedClient


async def main():
    books = ShardedClient("books", ["127.0.0.1:7001", "127.0.0.1:7002", "127.0.0.1:7003"])
    async with aclosing(books.outputs(books.shard_of("AAPL"))) as outputs:
        async for symbol, output in outputs:
            print(output.number, symbol, output.data.decode())
            if b"dan waits" in output.data:
                return


asyncio.run(main())
