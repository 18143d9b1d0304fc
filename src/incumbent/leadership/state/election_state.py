"""Reads an election's queue, control cell and history, and changes the history."""

from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random

from incumbent.engines.api import Cell, Engine, Member, Roster
from incumbent.leadership.state import control as controls
from incumbent.leadership.state import history as histories
from incumbent.leadership.state.cells import change_cell
from incumbent.leadership.state.control import CONTROL_CELL, Control
from incumbent.leadership.state.history import HISTORY_CELL, Record
from incumbent.leadership.state.queue import QueueEntry, queue_of
from incumbent.system.tasks import gather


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
        roster, control = await gather(engine.roster(election), engine.read_cell(election, CONTROL_CELL))
        return ElectionState(roster, controls.read(control))
    roster, control, records = await gather(
        engine.roster(election),
        engine.read_cell(election, CONTROL_CELL),
        engine.read_cell(election, HISTORY_CELL),
    )
    return ElectionState(roster, controls.read(control), histories.read(records))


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

    await change_cell(engine, election, HISTORY_CELL, rng, altered)
