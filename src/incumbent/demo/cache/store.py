"""The database behind the cache: slow, and closed to nodes that have lost a key."""

import asyncio
import sqlite3
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

from incumbent.system.unmocked import sleep

DELAY_S: Final = 0.01

SCHEMA: Final = (
    "create table if not exists entries (key text primary key, value text, epoch integer) without rowid"
)
READ: Final = "select value from entries where key = ?"
WRITE: Final = """
insert into entries values (:key, :value, :epoch)
on conflict (key) do update
set value = coalesce(:value, entries.value), epoch = :epoch
where entries.epoch <= :epoch
"""


class LateWrite(Exception):
    """The value was not stored."""


class SlowStore:
    def __init__(self, path: Path) -> None:
        self._database = sqlite3.connect(path, isolation_level=None, check_same_thread=False)
        self._database.execute("pragma journal_mode = wal")
        self._database.execute("pragma synchronous = off")  # no example needs to survive a power cut
        self._database.execute(SCHEMA)
        # One thread, because on Python 3.13 concurrent queries on a connection can get each other's results.
        self._thread = ThreadPoolExecutor(1)

    async def read(self, key: str) -> str | None:
        await sleep(DELAY_S)
        row = await asyncio.wrap_future(
            self._thread.submit(lambda: self._database.execute(READ, (key,)).fetchone())
        )
        return None if row is None or row[0] is None else str(row[0])

    async def write(self, key: str, value: str | None, epoch: int) -> None:
        """Store the value and the epoch. With None, the row keeps its value.

        Raises LateWrite if a later owner has loaded or written the key: this node slept on the way here.
        """
        await sleep(DELAY_S)
        row = {"key": key, "value": value, "epoch": epoch}
        done = await asyncio.wrap_future(
            self._thread.submit(lambda: self._database.execute(WRITE, row).rowcount)
        )
        if not done:
            raise LateWrite(f"{key} has a later epoch than {epoch}")

    def close(self) -> None:
        self._thread.shutdown()
        self._database.close()
