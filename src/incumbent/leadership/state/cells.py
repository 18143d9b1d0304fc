"""Changes an election's cells, which other processes may be changing too."""

from collections.abc import Callable
from random import Random
from typing import Final

from incumbent.engines.api import Cell, CellWrite, Engine
from incumbent.errors import OutcomeUnknown, Overloaded, VersionConflict
from incumbent.leadership.state import control as controls
from incumbent.leadership.state.control import CONTROL_CELL, Control
from incumbent.system.backoff import Backoff

CHANGES_MAX: Final = 8
"""Attempts to write a cell that others change at the same time."""


async def change_control(
    engine: Engine, election: str, rng: Random, alter: Callable[[Control], Control]
) -> Control:
    """Change the operators' settings. `alter` may be called several times. Raises Overloaded if others keep changing them."""

    def altered(cell: Cell) -> bytes | None:
        before = controls.read(cell)
        after = alter(before)
        return None if after == before else controls.encode(after)

    return controls.read(await change_cell(engine, election, CONTROL_CELL, rng, altered))


async def change_cell(
    engine: Engine,
    election: str,
    name: str,
    rng: Random,
    altered: Callable[[Cell], bytes | None],
) -> Cell:
    """Return the cell after the change.

    If the outcome of a write is unknown, the cell is read again: if the change is there, `altered` finds nothing left to do.
    """
    backoff = Backoff(rng)
    for _ in range(CHANGES_MAX):
        cell = await engine.read_cell(election, name)
        value = altered(cell)
        if value is None:
            return cell
        try:
            (written,) = await engine.write_cells(election, [CellWrite(name, value, cell.version)], None)
        except VersionConflict, OutcomeUnknown:
            await backoff.pause()
        else:
            return written
    raise Overloaded(
        f"{name} of {election!r} was changed by other processes {CHANGES_MAX} times in a row; try again"
    )
