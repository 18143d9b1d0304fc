"""Keeps the index up to date. This is the dashboard's only reader, however many viewers there are.

Three loops feed the index: one lists the groups, one reads those that the engine announces, and one sweeps
through all of them at a fixed rate. The sweep finds what is not announced, such as an expired session.
A fourth finds out whether the engine waits after a loss of data, when there may be no group to show that.
"""

import asyncio
from collections import Counter, OrderedDict
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass
from itertools import islice
from time import monotonic
from typing import Final, NamedTuple

from incumbent.dashboard.documents import Observations, read_page, unreadable_page
from incumbent.dashboard.index import ElectionIndex
from incumbent.engines.api import AnnouncingEngine, Engine, StoredGroup
from incumbent.engines.inputs import check_name
from incumbent.errors import (
    EngineError,
    IncarnationChanged,
    IncumbentError,
    NotAllowed,
    Unsupported,
    WatchLost,
)
from incumbent.leadership.connect import Cluster, connect, context_of
from incumbent.leadership.reports.explanation import StatementCode
from incumbent.leadership.reports.listing import as_listing, enclosing_share, for_each_group, shown_groups
from incumbent.leadership.reports.summary import KIND_BY_CELL, ElectionKind, kind_of
from incumbent.leadership.state.control import CONTROL_CELL
from incumbent.leadership.state.history import HISTORY_CELL
from incumbent.leadership.support.engine_status import in_words
from incumbent.leadership.support.environment import TRANSIENT
from incumbent.recipes.tasks import first_end
from incumbent.system.clock import wall_ms
from incumbent.system.unmocked import sleep
from incumbent.text import get_logger

logger = get_logger("incumbent.dashboard")

POLL_S: Final = 1.0
"""The sweep reads an election at most this often. It is also the pause before reconnecting."""
TICK_S: Final = 0.1
QUIET_S_MAX: Final = 4.0
"""Without a response for this long, the data is shown as old."""
REQUEST_S_MAX: Final = 15.0
LIST_PAUSE_FACTOR: Final = 20
"""Listing pauses this many times as long as it took, so a large engine is listed less often."""
ANNOUNCED_LIST_S: Final = 30.0
ANNOUNCED_BATCH_MAX: Final = 20
ANNOUNCED_RATE_MAX: Final = 200
"""Announcements cause at most this many elections to be read each second."""
ANNOUNCED_MAX: Final = 10_000
"""Announcements that wait to be read. Further ones are left to the sweep."""
ANY_GROUP: Final = "incumbent"


class EngineHealth(NamedTuple):
    state: str  # "loading", "live", "unreachable" or "refused"
    error: str = ""


@dataclass(slots=True)
class _Tracked:
    cells: tuple[str, ...]
    read_s: float = 0.0  # when the read that the index shows began
    observations: Observations | None = None


class SharedReader:
    def __init__(
        self,
        open_engine: Callable[[], Awaitable[Engine]],
        prefix: str,
        poll_rate: int,
        expected: Collection[StatementCode] = (),
    ) -> None:
        """An `expected` problem is not shown."""
        if prefix:
            check_name("--prefix", prefix)  # or the page would report it as the engine's error, forever
        self.index = ElectionIndex()
        self.cluster: Cluster | None = None  # while connected
        self.viewed = Counter[str]()
        self.announced = False
        self.as_of_ms: int | None = None  # when the whole index was last current
        self.waits_until_ms: int | None = None  # while the engine starts no term
        self._expected = expected
        self._connected_ms = 0
        self._open_engine, self.prefix, self._poll_rate = open_engine, prefix, poll_rate
        self._health = EngineHealth("loading")
        self._answered_s = monotonic()
        self._tracked = OrderedDict[str, _Tracked]()  # the least recently read first
        self._pending: dict[str, None] = {}
        self._has_pending, self._list_now = asyncio.Event(), asyncio.Event()

    @property
    def health(self) -> EngineHealth:
        if self._health.state == "live" and monotonic() - self._answered_s > QUIET_S_MAX:
            return EngineHealth(
                "unreachable", f"There has been no response for over {QUIET_S_MAX:g} seconds."
            )
        return self._health

    @property
    def sweep_s(self) -> float:
        """How long one pass through all elections takes."""
        oldest = next(iter(self._tracked.values()), None)
        measured = monotonic() - oldest.read_s if oldest and oldest.read_s else 0.0
        return max(POLL_S, len(self._tracked) / self._poll_rate, measured)

    def refresh(self, name: str) -> None:
        """Read this election soon."""
        if len(self._pending) < ANNOUNCED_MAX:
            self._pending[name] = None
            self._has_pending.set()

    async def run(self) -> None:
        """Follow the engine until cancelled. Raises Unsupported if it cannot list its groups."""
        while True:
            try:
                await self._follow()
            except Unsupported:
                raise
            except (IncumbentError, TimeoutError) as error:
                state = "unreachable" if isinstance(error, TRANSIENT) else "refused"
                if state != self._health.state:
                    logger.warning("cannot read the engine: %s", in_words(error))
                self._set_health(EngineHealth(state, in_words(error)))
            await sleep(POLL_S)

    async def _follow(self) -> None:
        async with asyncio.timeout(REQUEST_S_MAX):
            engine = await self._open_engine()
        try:
            as_listing(engine)
            async with connect(engine=engine) as self.cluster:
                self._tracked.clear()
                self._list_now.clear()
                self._connected_ms = wall_ms()
                await first_end(
                    self._list(engine),
                    self._listen(engine),
                    self._read_pending(),
                    self._sweep(),
                    self._follow_wait(engine),
                )
        finally:
            self.cluster = None
            await engine.close()

    async def _list(self, engine: Engine) -> None:
        async with asyncio.timeout(REQUEST_S_MAX):
            await self._list_now.wait()  # the watch must exist first, or a change could be missed
        while True:
            self._list_now.clear()
            listing_s = await self._list_once(engine)
            self._set_health(EngineHealth("live"))
            self._answered()
            await sleep(max(POLL_S, LIST_PAUSE_FACTOR * listing_s if self._tracked else 0))
            # With nothing to sweep, only listing shows that the engine still responds.
            until_s = monotonic() + ANNOUNCED_LIST_S
            while self.announced and self._tracked and not self._list_now.is_set() and monotonic() < until_s:
                with suppress(TimeoutError):
                    async with asyncio.timeout(POLL_S):
                        await self._list_now.wait()

    async def _list_once(self, engine: Engine) -> float:
        """Read new groups and drop vanished ones. Returns the time spent waiting for the listing itself."""
        began_s, listing_s, unseen = monotonic(), 0.0, {*self._tracked, *self.index.names}
        async with shown_groups(engine, self.prefix) as pages:
            while True:
                asked_s = monotonic()
                async with asyncio.timeout(REQUEST_S_MAX):
                    page = await anext(pages, None)
                listing_s += monotonic() - asked_s
                if self._health.state != "live":
                    self._set_health(EngineHealth("loading"))
                if page is None:
                    break
                unseen.difference_update(group.name for group in page)
                await self._read_all([group for group in page if self._is_news(group)])
        for name in unseen:
            if name not in self._tracked or self._tracked[name].read_s < began_s:
                self._tracked.pop(name, None)
                self.index.discard(name)
        return listing_s

    def _is_news(self, group: StoredGroup) -> bool:
        known = self._tracked.get(group.name)
        return known is None or set(known.cells) != set(group.cells)

    async def _listen(self, engine: Engine) -> None:
        self.announced = isinstance(engine, AnnouncingEngine)
        while self.announced and isinstance(engine, AnnouncingEngine):
            try:
                async with aclosing(engine.watch_groups(self.prefix)) as names:
                    async for name in names:
                        if name is not None:
                            self._announce(name)
                        else:
                            self._list_now.set()
                            for known in islice(self._tracked, ANNOUNCED_BATCH_MAX):
                                self.refresh(known)
            except WatchLost:
                pass
            except (NotAllowed, Unsupported) as error:
                logger.warning(
                    "falling back to polling, because the engine does not report changes: %s", error
                )
                self.announced = False
            await sleep(TICK_S)
        self._list_now.set()
        await asyncio.Future()

    def _announce(self, name: str) -> None:
        """A share's workers report the changes of its keys."""
        if name in self._tracked or enclosing_share(name, self.prefix) in (None, name):
            self.refresh(name)

    async def _read_pending(self) -> None:
        async def read(group: StoredGroup) -> None:
            # The change may have created a cell, such as one that shows what the election is used for.
            may_become = kind_of(group.name, group.cells) in (ElectionKind.ELECTION, ElectionKind.SCHEDULE)
            new = KIND_BY_CELL if may_become and KIND_BY_CELL.keys().isdisjoint(group.cells) else ()
            await self._read(group, (CONTROL_CELL, HISTORY_CELL, *new))

        while await self._has_pending.wait():
            names = list(islice(self._pending, ANNOUNCED_BATCH_MAX))
            for name in names:
                del self._pending[name]
            if not self._pending:
                self._has_pending.clear()
            await for_each_group(self._groups(names), read)
            await sleep(len(names) / ANNOUNCED_RATE_MAX)

    async def _sweep(self) -> None:
        count = max(2, round(self._poll_rate * TICK_S))
        while True:
            next_s, due_s = monotonic() + count / self._poll_rate, monotonic() - POLL_S
            # Open pages go first, in place of other elections, so the rate does not depend on viewers.
            groups = {group for name in self.viewed for group in self.index.groups_of(name)}
            viewed = sorted((self._tracked[name].read_s, name) for name in groups if name in self._tracked)
            names = dict.fromkeys(
                [*(name for _, name in viewed[: count // 2]), *islice(self._tracked, count)]
            )
            due = [name for name in names if self._tracked[name].read_s <= due_s]
            await self._read_all(self._groups(due[:count]))
            await sleep(next_s - monotonic())

    async def _follow_wait(self, engine: Engine) -> None:
        """The roster of any group has the wait. The other loops report errors."""
        while True:
            name = next(iter(self.index.names), self.prefix or ANY_GROUP)
            with suppress(IncumbentError, TimeoutError):
                async with asyncio.timeout(REQUEST_S_MAX):
                    wait_s = (await engine.roster(name)).wait_s
                self.waits_until_ms = wall_ms() + round(wait_s * 1000) if wait_s else None
            await sleep(POLL_S)

    def _groups(self, names: Sequence[str]) -> list[StoredGroup]:
        return [
            StoredGroup(name, self._tracked[name].cells if name in self._tracked else ()) for name in names
        ]

    async def _read_all(self, groups: Sequence[StoredGroup]) -> None:
        await for_each_group(groups, self._read)

    async def _read(self, group: StoredGroup, look_for: Collection[str] = ()) -> None:
        assert self.cluster is not None
        context = context_of(self.cluster)
        name, began_s = group.name, monotonic()
        known = self._tracked.get(name)
        before = None if known is None else known.observations
        if before is None and self._health.state != "live":
            before = Observations(arrival_ms=self._connected_ms)
        try:
            async with asyncio.timeout(REQUEST_S_MAX):
                page = await read_page(context, name, group.cells, look_for, before, self._expected)
        except NotAllowed as error:
            if name in self._tracked and name in self.index.names:
                # Start again. If the login was revoked, the page must not just become empty.
                raise EngineError(in_words(error)) from error
            page = None
        except (IncarnationChanged, *TRANSIENT):
            raise
        except IncumbentError as error:
            page = unreadable_page(name, group.cells, in_words(error))
        self._answered()
        other = self._tracked.get(name)
        if other is not None and other is not known and page is not None and other.cells != page.cells:
            self.refresh(name)  # of two reads that overlap, only one may have looked for a new cell
        if other is not None and other.read_s > began_s:
            return  # a later read has overtaken this one
        if page is None:
            self._tracked[name] = _Tracked(group.cells, began_s)
            self.index.discard(name)
        else:
            self._tracked[name] = _Tracked(page.cells, began_s, page.observations)
            self.index.put(page)
        self._tracked.move_to_end(name)

    def _answered(self) -> None:
        self._answered_s = monotonic()
        if self._health.state == "live":
            self.as_of_ms = wall_ms()

    def _set_health(self, health: EngineHealth) -> None:
        if health != self._health:
            self._health = health
            self.index.notify()
