"""The database behind the cache: slow, and closed to nodes that have lost a key."""

from __future__ import annotations

import asyncio
import sqlite3
from pathlib import Path
from typing import Final

DELAY_S: Final = 0.01

SCHEMA: Final = (
    "create table if not exists entries (key text primary key, value text, epoch integer) without rowid"
)
READ: Final = "select value from entries where key = ?"
WRITE: Final = """
insert into entries values (:key, :value, :epoch)
on conflict (key) do update set value = :value, epoch = :epoch where epoch <= :epoch
"""


class LateWrite(Exception):
    """The value was not stored."""


class SlowStore:
    def __init__(self, path: Path) -> None:
        self._database = sqlite3.connect(path, isolation_level=None, check_same_thread=False)
        self._database.execute("pragma journal_mode = wal")
        self._database.execute("pragma synchronous = off")  # no example needs to survive a power cut
        self._database.execute(SCHEMA)

    async def read(self, key: str) -> str | None:
        await asyncio.sleep(DELAY_S)
        row = await asyncio.to_thread(lambda: self._database.execute(READ, (key,)).fetchone())
        return row and str(row[0])

    async def write(self, key: str, value: str, epoch: int) -> None:
        """Raises LateWrite if a later owner of the key has written: this node slept on the way here."""
        await asyncio.sleep(DELAY_S)
        row = {"key": key, "value": value, "epoch": epoch}
        done = await asyncio.to_thread(lambda: self._database.execute(WRITE, row).rowcount)
        if not done:
            raise LateWrite(f"{key} has a value of a later epoch than {epoch}")
