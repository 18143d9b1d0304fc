"""One node: ``python -m incumbent.demo.matching_engine.replica URL NODE HOST:PORT DIRECTORY``."""

import asyncio
import sys

import incumbent
from incumbent.demo.matching_engine.book import Book
from incumbent.recipes.standby import ShardedStandby


async def main(url: str, node: str, listen: str, directory: str) -> None:
    async with incumbent.connect(url, ttl=2) as cluster:
        await ShardedStandby(
            cluster, "books", node=node, nodes=["a", "b", "c"], listen=listen, directory=directory,
            machine=Book,
        ).serve()  # fmt: skip


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
