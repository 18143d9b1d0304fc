"""Removes elections that nobody uses any more.

The engine removes a group only if it has no member and its cells are unchanged, so pruning cannot end a term.
A pruned cell starts again at version 0. That is harmless for the history and the operators' settings, which are
read again before each write. Recipes keep versions in memory or use them as epochs, so their cells are kept
unless the caller asks.
"""

from collections.abc import AsyncGenerator, Callable
from dataclasses import dataclass
from enum import StrEnum
from typing import Final

from incumbent.engines.api import Cell, Engine, StoredGroup
from incumbent.errors import EngineError, NotAllowed
from incumbent.leadership.reports.listing import answered, as_listing, for_each_group, stored_groups
from incumbent.leadership.reports.scheduled import read_jobs
from incumbent.leadership.reports.summary import ElectionKind, kind_of
from incumbent.leadership.state import control as controls
from incumbent.leadership.state import history as histories
from incumbent.leadership.state.control import CONTROL_CELL, Control
from incumbent.leadership.state.dead_members import all_expire_in, read_without_dead
from incumbent.leadership.state.history import HISTORY_CELL, Record
from incumbent.leadership.state.shares import share_of

SLOTS_CELL: Final = "slots"
"""In a semaphore's queue: its number of slots. See `recipes/semaphore.py`."""
SHARDS_CELL: Final = "shards"
"""The same for a sharded standby. See `recipes/standby/keys.py`."""
SLOTS_DIGITS_MAX: Final = 3
SEQUENCE_CELLS: Final = "incumbent-sequence/"
"""The prefix of cells that are never pruned, because a `Sequence` would then repeat its numbers."""
_ABSENT = Cell(None, 0)


class _RemovalDenied(NotAllowed):
    """Unlike an election that cannot be read, this one is reported."""


class KeptFor(StrEnum):
    """Why an election is not removed. The values are stable."""

    IN_USE = "in_use"  # it has a candidate, or changed while it was examined
    RECENT = "recent"  # it was used too recently, or it is unknown when it was last used
    SETTINGS = "settings"  # it is paused, or a candidate is drained
    DATA = "data"  # it has cells of a recipe or of the application


@dataclass(frozen=True, slots=True, kw_only=True)
class PruneOptions:
    older_than_s: float
    prefix: str = ""
    dry_run: bool = False
    include_settings: bool = False
    include_data: bool = False


def slot_count(value: bytes | None) -> int | None:
    """Return the number in a semaphore's SLOTS_CELL, or None if the cell has other data."""
    return int(value) if value and value.isdigit() and len(value) <= SLOTS_DIGITS_MAX else None


async def prune(
    engine: Engine, options: PruneOptions, wall_ms: Callable[[], int]
) -> AsyncGenerator[tuple[str, KeptFor | None]]:
    """Yield each election's name, and why it was kept or None if it was removed. Safe to repeat after an error.

    Raises NotAllowed at the end if the credentials may read an unused election but not remove it.
    """
    denied_count, denial = 0, ""

    async def examine(group: StoredGroup) -> tuple[str, KeptFor | None]:
        nonlocal denied_count, denial
        try:
            return group.name, await prune_one(engine, group, options, wall_ms())
        except _RemovalDenied as error:
            denied_count, denial = denied_count + 1, denial or f"{group.name}: {error}"
            raise

    async with stored_groups(engine, options.prefix) as pages:
        async for page in pages:
            for result in await for_each_group(page, examine):
                yield result
    if denied_count:
        raise NotAllowed(f"{denied_count} unused elections were not removed; {denial}")


async def prune_one(engine: Engine, group: StoredGroup, options: PruneOptions, now_ms: int) -> KeptFor | None:
    """Remove one election with the cells that `group` lists. Returns why it was kept, or None."""
    has_data = bool(set(group.cells) - {CONTROL_CELL, HISTORY_CELL})
    if await _has_members(engine, group.name, wait=not options.dry_run):
        return KeptFor.IN_USE
    has_sequence = any(name.startswith(SEQUENCE_CELLS) for name in group.cells)
    if has_sequence or (has_data and not options.include_data):
        return KeptFor.DATA
    cells = {name: await answered(engine.read_cell(group.name, name)) for name in group.cells}
    for other in _groups_using_data(group.name, cells) if has_data else ():
        if await _has_members(engine, other, wait=not options.dry_run):
            return KeptFor.IN_USE
    try:
        control = controls.read(cells.get(CONTROL_CELL, _ABSENT))
        records = histories.read(cells.get(HISTORY_CELL, _ABSENT))
    except EngineError:  # perhaps written by a later release, so it may hold anything
        return KeptFor.DATA
    if (control.paused or control.drained) and not options.include_settings:
        return KeptFor.SETTINGS
    if options.older_than_s > 0:
        used_ms = _last_used_ms(group, cells, control, records, has_data=has_data)
        if used_ms is None or used_ms > now_ms - options.older_than_s * 1000:
            return KeptFor.RECENT
    versions = {name: cell.version for name, cell in cells.items()}
    try:
        if options.dry_run or await answered(as_listing(engine).prune_group(group.name, versions)):
            return None
    except NotAllowed as error:
        raise _RemovalDenied(str(error)) from error
    return KeptFor.IN_USE


def _groups_using_data(group: str, cells: dict[str, Cell]) -> list[str]:
    """The other groups whose members rely on this group's cells, even while it has no candidate."""
    if (share := share_of(group)) is not None:
        return [share]
    slots = slot_count(cells.get(SLOTS_CELL, _ABSENT).value)
    if kind_of(group, ()) is ElectionKind.SEMAPHORE and slots is not None:
        return [f"{group.removesuffix('/queue')}/{number}" for number in range(slots)]
    shards = cells.get(SHARDS_CELL, _ABSENT).value or b""
    if group.startswith("standby/") and shards.isdigit() and len(shards) <= SLOTS_DIGITS_MAX:
        return [f"{group}/{number}-of-{int(shards)}" for number in range(int(shards))]
    return [f"membership/{group}"]  # the nodes of partitions and caches


async def _has_members(engine: Engine, group: str, *, wait: bool) -> bool:
    """On some engines a dead process's members stay until a client has watched them for a TTL."""
    roster = await answered(engine.roster(group))
    if all_expire_in(roster.members) is None:
        return bool(roster.members)
    if not wait:
        return False
    roster = await read_without_dead(group, lambda: answered(engine.roster(group)), lambda one: one.members)
    return bool(roster.members)


def _last_used_ms(
    group: StoredGroup,
    cells: dict[str, Cell],
    control: Control,
    records: tuple[Record, ...],
    *,
    has_data: bool,
) -> int | None:
    """None if it is unknown, and 0 if the group holds nothing that could be missed."""
    is_brief = kind_of(group.name, ()) in (ElectionKind.LOCK, ElectionKind.SEMAPHORE)
    if records and records[-1].ended_ms is None and not is_brief:
        return None  # a leader that was elected months ago may have died a minute ago
    values = {name: cell.value for name, cell in cells.items() if cell.value is not None}
    times = [record.ended_ms or record.began_ms for record in records]
    for job in read_jobs(values, records, 0):
        times += [at for at in (job.last_run_ms, job.next_run_ms) if at is not None]
    if control.paused is not None:
        times.append(control.paused.at_ms)
    return max(times, default=None if has_data or control.drained else 0)
