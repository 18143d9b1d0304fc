"""Reads an election's queue, control cell and history, and changes these cells."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random
from typing import Final

from incumbent.engines.api import Cell, CellWrite, Engine, Member, Roster
from incumbent.errors import OutcomeUnknown, Overloaded, VersionConflict
from incumbent.leadership.rules import control as controls
from incumbent.leadership.rules import history as histories
from incumbent.leadership.rules.control import CONTROL_CELL, Control
from incumbent.leadership.rules.history import HISTORY_CELL, Record
from incumbent.leadership.rules.preference import QueueEntry, queue_of
from incumbent.system.backoff import Backoff

CHANGES_MAX: Final = 8
"""Attempts to write a cell that others change at the same time."""


@dataclass(frozen=True, slots=True)
class ElectionState:
    """An election as it was read."""

    roster: Roster
    control: Control
    records: tuple[Record, ...] = ()
    queue: tuple[QueueEntry, ...] = field(init=False)

    def __post_init__(self) -> None:
        object.__setattr__(self, "queue", queue_of(self.roster))

    def find(self, member: Member) -> QueueEntry | None:
        """Return that very member's entry, or None if it has left."""
        return next((q for q in self.queue if (q.id, q.order) == (member.id, member.revision)), None)

    def is_near(self, id: str, within: int) -> bool:  # noqa: A002  - a member's id
        """Return whether that member is one of the first `within`."""
        return any(q.id == id for q in self.queue[:within])

    def has(self, one: QueueEntry) -> bool:
        """Return whether that very member is still in the queue, whatever it says of itself by now."""
        return any((q.id, q.order) == (one.id, one.order) for q in self.queue)


async def read_election(engine: Engine, election: str, *, history: bool = False) -> ElectionState:
    """Read the parts side by side. Each is at least as new as every change that was confirmed before this call; one may be newer
    than another."""
    if not history:
        roster, control = await asyncio.gather(
            engine.roster(election), engine.read_cell(election, CONTROL_CELL)
        )
        return ElectionState(roster, controls.read(control))
    roster, control, records = await asyncio.gather(
        engine.roster(election),
        engine.read_cell(election, CONTROL_CELL),
        engine.read_cell(election, HISTORY_CELL),
    )
    return ElectionState(roster, controls.read(control), histories.read(records))


async def change_control(
    engine: Engine, election: str, rng: Random, alter: Callable[[Control], Control]
) -> Control:
    """Change the operators' settings. `alter` may be called several times. Raises Overloaded if others keep changing them."""

    def altered(cell: Cell) -> bytes | None:
        before = controls.read(cell)
        after = alter(before)
        return None if after == before else controls.encode(after)

    return controls.read(await _change(engine, election, CONTROL_CELL, rng, altered))


async def change_history(
    engine: Engine,
    election: str,
    rng: Random,
    alter: Callable[[tuple[Record, ...]], tuple[Record, ...]],
) -> None:
    """Change the history. Raises as `change_control`."""

    def altered(cell: Cell) -> bytes | None:
        before = histories.read(cell)
        after = alter(before)
        return None if after == before else histories.encode(after)

    await _change(engine, election, HISTORY_CELL, rng, altered)


async def _change(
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
        except (VersionConflict, OutcomeUnknown):
            await backoff.pause()
        else:
            return written
    raise Overloaded(
        f"{name} of {election!r} was changed by other processes {CHANGES_MAX} times in a row; try again"
    )
