"""Tells operators how many committed records each replica outside the in-sync set lacks.

A replica in the set lacks none, so a healthy standby never writes this cell. No decision depends on it.
"""

from collections.abc import Callable
from contextlib import suppress
from typing import Final

import msgspec

from incumbent.engines.api import CellWrite, Claimed, Engine
from incumbent.errors import IncumbentError
from incumbent.system.unmocked import sleep

LAG_CELL: Final = "lag"
PUBLISH_S: Final = 2.0


class _LagCell(msgspec.Struct):
    token: int  # of the term that wrote it
    records: dict[str, int]


async def publish_lag(engine: Engine, claimed: Claimed, measure: Callable[[], dict[str, int]]) -> None:
    """Write the lag whenever it has changed, until cancelled."""
    published: dict[str, int] | None = {}
    while True:
        await sleep(PUBLISH_S)
        if (lag := measure()) != published:
            write = CellWrite(LAG_CELL, msgspec.json.encode(_LagCell(claimed.token, lag)), None)
            published = None
            # The term's own requests report an engine's faults, and end the term if necessary.
            with suppress(IncumbentError, TimeoutError):
                await engine.write_cells(claimed.member.group, [write], claimed)
                published = lag


async def read_lag(engine: Engine, election: str, token: int | None) -> dict[str, int]:
    """What the active replica with this token has published."""
    try:
        cell = msgspec.json.decode((await engine.read_cell(election, LAG_CELL)).value or b"", type=_LagCell)
    except msgspec.DecodeError, UnicodeError:
        return {}
    return cell.records if cell.token == token else {}
