# order.py
import asyncio
import sys

from incumbent.recipes.standby import StandbyClient


async def main():
    async with StandbyClient("AAPL", ["127.0.0.1:7001", "127.0.0.1:7002", "127.0.0.1:7003"]) as book:
        for output in await book.send(" ".join(sys.argv[1:]).encode()):
            print(output.decode())


asyncio.run(main())
