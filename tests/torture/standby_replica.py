"""A replica of a fault-injection run: ``python -m tests.torture.standby_replica URL NODE HOST:PORT DIRECTORY``."""

import asyncio
import logging
import sys
import time
from pathlib import Path

import incumbent
from incumbent.demo.matching_engine.book import Book
from incumbent.recipes.standby import Standby, sequencer
from incumbent.storage.log import RaftLog

RAISES = b"raise"
SNAPSHOT_EVERY = 5_000  # so that faults also hit snapshots
REPLAY_WINDOW = 20_000  # so that it is full before memory is compared


class RaisingBook(Book):
    def apply(self, order, at_ms):
        if order == RAISES:
            super().apply(b"market half-applied buy 1000", at_ms)
            raise ValueError("after a partial change")
        return super().apply(order, at_ms)


def stall_file(directory):
    """Writes to the journal in `directory` block while this file exists."""
    return Path(f"{directory}.stalled")


async def main(url, node, listen, directory, symbol, *_):
    persist, stalled = RaftLog.persist, stall_file(directory)

    def persist_unless_stalled(log, records):
        while stalled.exists():
            time.sleep(0.05)
        return persist(log, records)

    RaftLog.persist = persist_unless_stalled
    sequencer.OUTPUTS_KEPT_MAX = REPLAY_WINDOW
    async with incumbent.connect(url, ttl=2) as cluster:
        await Standby(
            cluster, symbol, node=node, listen=listen, directory=directory, machine=RaisingBook(), minimum=2,
            snapshot_every=SNAPSHOT_EVERY, insecure=True,
        ).serve()  # fmt: skip


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO, format=f"%(asctime)s {sys.argv[2]}: %(message)s", force=True)
    asyncio.run(main(*sys.argv[1:]))
