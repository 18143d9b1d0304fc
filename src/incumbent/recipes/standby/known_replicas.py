"""Remembers the replicas of a standby, so that operators still see one that has left the in-sync set.

No decision depends on this cell. It is separate from the in-sync set because operators write it too.
"""

from collections.abc import Callable, Collection
from contextlib import suppress
from typing import Final

import msgspec

from incumbent.engines.api import Cell, CellWrite, Engine
from incumbent.errors import VersionConflict
from incumbent.recipes.log.insync import REPLICAS_MAX

REPLICAS_CELL: Final = "replicas"


async def read_replicas(engine: Engine, election: str) -> list[str]:
    return _names(await engine.read_cell(election, REPLICAS_CELL))


async def remember_replicas(engine: Engine, election: str, in_sync: Collection[str]) -> None:
    """Beyond `REPLICAS_MAX` names, those that have been missing longest are forgotten."""

    def added(names: list[str]) -> list[str]:
        return [*sorted(in_sync), *(name for name in names if name not in in_sync)][:REPLICAS_MAX]

    await _change(engine, election, added)


async def forget_replica(engine: Engine, election: str, node: str) -> bool:
    """False if there is no such replica."""
    return await _change(engine, election, lambda names: [name for name in names if name != node])


async def _change(engine: Engine, election: str, change: Callable[[list[str]], list[str]]) -> bool:
    while True:
        cell = await engine.read_cell(election, REPLICAS_CELL)
        before = _names(cell)
        if (after := change(before)) == before:
            return False
        with suppress(VersionConflict):
            write = CellWrite(REPLICAS_CELL, msgspec.json.encode(after), cell.version)
            await engine.write_cells(election, [write], None)
            return True


def _names(cell: Cell) -> list[str]:
    try:
        return msgspec.json.decode(cell.value or b"[]", type=list[str])
    except msgspec.DecodeError, UnicodeError:
        return []
