# feed.py
import asyncio
from contextlib import aclosing

from incumbent.recipes.standby import StandbyClient


async def main():
    book = StandbyClient("AAPL", ["127.0.0.1:7001", "127.0.0.1:7002", "127.0.0.1:7003"])
    async with aclosing(book.outputs()) as outputs:
        async for output in outputs:
            print(output.number, output.data.decode())
            if b"dan waits" in output.data:
                return


asyncio.run(main())
