# replica.py
import asyncio
import sys
from pathlib import Path

import incumbent
from book import Book
from incumbent.recipes import ShardedStandby

name, port = sys.argv[1:]


async def main():
    async with incumbent.connect(f"local://{Path.cwd()}/election", ttl=2.0) as cluster:
        await ShardedStandby(
            cluster,
            "books",
            node=name,
            nodes=["a", "b", "c"],
            listen=f"127.0.0.1:{port}",
            directory=name,
            machine=Book,
            minimum=2,
        ).serve()


asyncio.run(main())
