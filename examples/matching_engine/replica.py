# replica.py
import asyncio
import signal
import sys
from contextlib import suppress
from pathlib import Path

import incumbent
from book import Book
from incumbent.recipes import ShardedStandby

client = incumbent.Client(Path.cwd() / "election", ttl=2)  # short, so that a paused node is replaced quickly
name, port = sys.argv[1:]


async def main():
    # Stop in order, so that the node can start again with updated dependencies.
    with suppress(NotImplementedError):  # Windows
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, asyncio.current_task().cancel)
    await ShardedStandby(
        client,
        "books",
        node=name,
        nodes=["a", "b", "c"],
        listen=f"127.0.0.1:{port}",
        directory=name,
        machine=Book,
    ).serve()


with suppress(asyncio.CancelledError):
    asyncio.run(main())
