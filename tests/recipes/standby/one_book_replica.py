"""A replica of one order book. Arguments: ``URL NODE HOST:PORT DIRECTORY [SYMBOL [insecure]]``."""

import asyncio
import sys

import incumbent
from incumbent.demo.matching_engine.book import Book
from incumbent.recipes.standby import Standby


async def main(
    url: str, node: str, listen: str, directory: str, symbol: str = "AAPL", insecure: str = ""
) -> None:
    async with incumbent.connect(url, ttl=2) as cluster:
        await Standby(
            cluster,
            symbol,
            node=node,
            listen=listen,
            directory=directory,
            machine=Book(),
            minimum=2,
            insecure=bool(insecure),
        ).serve()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
