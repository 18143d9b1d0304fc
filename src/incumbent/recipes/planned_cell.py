"""One cell that an elected coordinator keeps equal to the members of a group, for everybody to follow."""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing, suppress
from functools import partial
from typing import Final

from incumbent.engines.api import Cell, CellWrite, Roster
from incumbent.errors import MemberGone, NotFirst, VersionConflict
from incumbent.leadership.context import ClientContext
from incumbent.leadership.term import Term, raise_if_over
from incumbent.leadership.watch import GroupWatch, follow_group, read_or_give_up, renewed_watch
from incumbent.system.backoff import Backoff
from incumbent.text import get_logger

logger: Final = get_logger(__name__)


class PlannedCell[T]:
    """The cell `name` of `election`, whose leader is the coordinator. `group` has the members."""

    def __init__(
        self, context: ClientContext, election: str, group: str, name: str, decode: Callable[[bytes], T]
    ) -> None:
        self._context = context
        self._engine = context.engine
        self._election = election
        self._group = group
        self._name = name
        self._decode = decode

    async def begin(self, first: bytes) -> T:
        """The value as it is now. Writes `first` if there is none."""
        while (cell := await self._context.ask(self._read)).value is None:
            write = CellWrite(self._name, first, cell.version)
            with suppress(VersionConflict):  # another node was quicker
                await self._context.ask(partial(self._engine.write_cells, self._election, [write], None))
        return self._decode(cell.value)

    async def values(self) -> AsyncGenerator[T]:
        """Yields the value as it is now, if there is one, and then each newer one. If a reader is slow, the newest only."""
        async with aclosing(self.cells()) as cells:
            async for cell in cells:
                if cell.value is not None:
                    yield self._decode(cell.value)

    async def cells(self) -> AsyncGenerator[Cell]:
        """As `values`, with their versions."""
        seen = Cell(None, 0)
        async with aclosing(self._follow(self._read)) as cells:
            async for cell in cells:
                # Any difference counts, even a lower version: the engine was restored from a backup.
                if cell.value is not None and cell != seen:
                    seen = cell
                    yield cell

    def cells_and_candidates(self) -> AsyncGenerator[tuple[Cell, Roster]]:
        """Yield the cell and the election's candidates whenever either may have changed. The candidates are read last."""

        async def read() -> tuple[Cell, Roster]:
            cell = await self._read()
            return cell, await self._engine.roster(self._election)

        return self._follow(read)

    async def _follow[R](self, read: Callable[[], Awaitable[R]]) -> AsyncGenerator[R]:
        """Yield the result of `read` now, and whenever the election may have changed."""
        context = self._context
        election = self._election
        backoff = Backoff(context.environment.rng)
        watch: GroupWatch | None = None
        try:
            while True:
                if watch is None or watch.lost:
                    roster = await read_or_give_up(context, election, lambda: self._engine.roster(election))
                    if roster is None:
                        await backoff.pause()
                        continue
                    watch = await renewed_watch(watch, context, election, roster.cursor, backoff)
                # Read after the watch began, so no later write is missed.
                found = await read_or_give_up(context, election, read)
                if found is None:
                    await backoff.pause()
                    continue
                yield found
                await watch.wait(context.outage_s)
        finally:
            if watch is not None:
                watch.close()

    async def keep(
        self,
        term: Term,
        plan: Callable[[T | None, Roster], bytes | None],
        written: Callable[[T], None] = lambda _: None,
    ) -> None:
        """Write what `plan` makes of the value and the members, until it returns None, and again after each change; while the term holds.
        `written` is called with each value once the engine has it."""
        loop = asyncio.get_running_loop()
        cell: Cell | None = None  # as of the last write, or read
        value: T | None = None
        read_s = 0.0

        async def publish() -> Roster:
            nonlocal cell, value, read_s
            while True:
                roster = await self._engine.roster(self._group)
                # Nobody else writes it while the term holds. So it is read when nothing happens, to notice that it was deleted.
                if cell is None or loop.time() > read_s + self._context.outage_s:
                    cell, read_s = await self._read(), loop.time()
                    value = None if cell.value is None else self._decode(cell.value)
                wanted = plan(value, roster)
                if wanted is None:
                    return roster
                write = CellWrite(self._name, wanted, cell.version)
                cell = None
                try:
                    (cell,) = await self._engine.write_cells(self._election, [write], term.claimed)
                except VersionConflict:
                    continue  # an earlier write landed although its answer was lost
                except (NotFirst, MemberGone) as error:
                    raise_if_over(term)  # the engine may have noticed the end first
                    logger.info("%s: no longer the coordinator: %r", self._election, error)
                    return roster
                value = self._decode(wanted)
                written(value)

        published = follow_group(self._context, self._group, publish, lambda roster: roster.cursor)
        async with aclosing(published):
            async for _ in published:
                pass

    async def _read(self) -> Cell:
        return await self._engine.read_cell(self._election, self._name)
