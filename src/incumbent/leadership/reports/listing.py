"""Lists the elections on an engine and reads their summaries. Writes nothing and opens no session."""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable, Collection, Sequence
from contextlib import aclosing
from typing import Final

from incumbent.engines.api import Engine, ListingEngine, StoredGroup
from incumbent.engines.inputs import check_name
from incumbent.errors import NotAllowed, OutcomeUnknown, Unsupported
from incumbent.leadership.reports.summary import KIND_BY_CELL, SUMMARY_CELLS, ElectionSummary, summary_of
from incumbent.leadership.state.control import CONTROL_CELL
from incumbent.leadership.state.history import HISTORY_CELL
from incumbent.leadership.state.shares import share_of
from incumbent.system.tasks import gather, start_task

READERS_MAX: Final = 16
"""How many elections are read at the same time."""
REQUEST_S_MAX: Final = 30.0


def as_listing(engine: Engine) -> ListingEngine:
    """Raises Unsupported if the engine cannot list its groups."""
    if not isinstance(engine, ListingEngine):
        raise Unsupported(
            f"the engine {type(engine).__name__} cannot list elections, because it has no `list_groups` and "
            "`prune_group` methods; commands that take an election's name still work"
        )
    return engine


async def answered[T](request: Awaitable[T]) -> T:
    """Await a request to the engine. Raises OutcomeUnknown if it takes longer than REQUEST_S_MAX."""
    try:
        async with asyncio.timeout(REQUEST_S_MAX):
            return await request
    except TimeoutError as error:
        raise OutcomeUnknown(f"the engine did not respond within {REQUEST_S_MAX:g} s") from error


def stored_groups(engine: Engine, prefix: str) -> aclosing[AsyncGenerator[Sequence[StoredGroup]]]:
    """The engine's pages of groups, for ``async with``. Raises Unsupported and InvalidInput."""

    async def in_time() -> AsyncGenerator[Sequence[StoredGroup]]:
        async with aclosing(as_listing(engine).list_groups(prefix and check_name("prefix", prefix))) as pages:
            while (page := await answered(anext(pages, None))) is not None:
                yield page

    return aclosing(in_time())


def shown_groups(engine: Engine, prefix: str) -> aclosing[AsyncGenerator[Sequence[StoredGroup]]]:
    """Like `stored_groups`, but each share stands for its keys, and comes last."""

    async def folded() -> AsyncGenerator[Sequence[StoredGroup]]:
        shares = dict[str, bool]()  # whether each has settings or checkpoints
        elections = set[str]()  # whose names only look like those of shares
        async with stored_groups(engine, prefix) as pages:
            async for page in pages:
                others = list[StoredGroup]()
                for group in page:
                    share = enclosing_share(group.name, prefix)
                    if share is not None and HISTORY_CELL not in group.cells:
                        shares[share] = shares.get(share, False) or bool(group.cells)
                        continue
                    others.append(group)
                    if share == group.name:
                        elections.add(share)
                yield others
        yield [
            StoredGroup(name, (CONTROL_CELL,) if has_cells else ())
            for name, has_cells in shares.items()
            if name not in elections
        ]

    return aclosing(folded())


def enclosing_share(group: str, prefix: str) -> str | None:
    """Return the share under which a listing shows this group. With the prefix ``share/NAME/``, it shows the keys."""
    share = share_of(group)
    return share if share is not None and share.startswith(prefix) else None


async def read_summary(
    engine: Engine, name: str, now_ms: int, cells: Collection[str] | None = None
) -> ElectionSummary:
    """Read one election. Pass `StoredGroup.cells` as `cells` to skip the requests for cells that don't exist."""
    if cells is None:
        wanted = list(dict.fromkeys((*SUMMARY_CELLS, *KIND_BY_CELL)))
    else:
        wanted = [cell for cell in SUMMARY_CELLS if cell in cells]
    roster = await engine.roster(name)
    values = {
        cell: value for cell in wanted if (value := (await engine.read_cell(name, cell)).value) is not None
    }
    return summary_of(name, roster, values if cells is None else cells, values, now_ms)


async def summary_pages(
    engine: Engine, prefix: str, wall_ms: Callable[[], int]
) -> AsyncGenerator[list[ElectionSummary]]:
    """Yield the summaries of all elections whose names start with `prefix`, in pages and in no order."""
    async with shown_groups(engine, prefix) as pages:
        async for page in pages:
            summaries = await for_each_group(
                page, lambda one: answered(read_summary(engine, one.name, wall_ms(), one.cells))
            )
            # Some engines keep the group of a released lock for a while.
            with_cells = {one.name for one in page if one.cells}
            yield [one for one in summaries if one.candidates or one.name in with_cells]


async def list_elections(
    engine: Engine, prefix: str, wall_ms: Callable[[], int]
) -> tuple[ElectionSummary, ...]:
    """Return all of `summary_pages`, sorted by name."""
    async with aclosing(summary_pages(engine, prefix, wall_ms)) as pages:
        found = [summary async for page in pages for summary in page]
    return tuple(sorted(found, key=lambda summary: summary.name))


async def for_each_group[T](
    groups: Sequence[StoredGroup], act: Callable[[StoredGroup], Awaitable[T]]
) -> list[T]:
    """Call `act` for READERS_MAX groups at a time, and leave out those that the credentials may not read."""
    results, remaining = list[T](), iter(groups)

    async def work() -> None:
        for group in remaining:
            try:
                results.append(await act(group))
            except NotAllowed:
                continue

    workers = [start_task(work()) for _ in range(min(READERS_MAX, len(groups)))]
    try:
        await gather(*workers)
    finally:
        for worker in workers:
            worker.cancel()
        await asyncio.gather(*workers, return_exceptions=True)
    return results
