"""Builds the stream of server-sent events for each viewer. Viewers of the same view share its encoding."""

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from time import monotonic
from typing import Any, Final, Protocol

import msgspec

from incumbent.dashboard.lists import ViewQuery
from incumbent.dashboard.reader import SharedReader
from incumbent.recipes.tasks import first_end
from incumbent.system.clock import wall_ms
from incumbent.system.unmocked import sleep

HEARTBEAT_S: Final = 1.0
EVENT_PAUSE_S: Final = 0.05
"""Changes within this time after an event are sent together."""
VOTERS_S: Final = 1.0
EXAMINE_S: Final = 30.0
EXAMINE_FAULTY_S: Final = 5.0
OPERATIONS_KEPT: Final = 100
VIEWS_CACHED_MAX: Final = 256


class DemoControls(Protocol):
    def states(self) -> dict[str, str]: ...

    async def apply(self, node: str, fault: str) -> None: ...


@dataclass(frozen=True, slots=True, kw_only=True)
class FeedSources:
    engine: str  # the URL without its secrets
    examine: Callable[[], Awaitable[Sequence[str]]]  # the faults that the engine finds in itself
    voters: Callable[[], Awaitable[dict[str, Any]]] | None = None
    demo: DemoControls | None = None


class EventFeed:
    def __init__(self, reader: SharedReader, sources: FeedSources, *, operations: bool) -> None:
        self.reader, self.sources = reader, sources
        self.viewers = 0
        self._allows_operations = operations
        self._operations = deque[tuple[ViewQuery, dict[str, Any]]](maxlen=OPERATIONS_KEPT)
        self._voters: dict[str, Any] = {"nodes": [], "findings": []}
        self._faults: Sequence[str] = ()
        self._cache: dict[ViewQuery, bytes] = {}
        self._cached_for: asyncio.Event | None = None
        self._closed = False

    async def run(self) -> None:
        await first_end(self.reader.run(), self._follow_voters(), self._examine())

    def close(self) -> None:
        """End all streams."""
        self._closed = True
        self.reader.index.notify()

    def record(self, page: ViewQuery, operation: dict[str, Any]) -> None:
        self._operations.appendleft((page, operation))
        self.reader.index.notify()

    async def events(self, query: ViewQuery) -> AsyncGenerator[bytes]:
        """Each event has the status, and also the whole view if that has changed."""
        self.viewers += 1
        self.reader.viewed[query.name] += 1
        sent_view, sent_state, due_s = b"", None, 0.0
        try:
            while not self._closed:
                changed = self.reader.index.changed
                view, status = self._view(query), self._status()
                state = (status["state"], status["demo"])
                if view != sent_view or state != sent_state or monotonic() >= due_s:
                    message = {"status": status, "view": msgspec.Raw(view) if view != sent_view else None}
                    sent_view, sent_state, due_s = view, state, monotonic() + HEARTBEAT_S
                    yield b"data: " + msgspec.json.encode(message) + b"\n\n"
                await sleep(EVENT_PAUSE_S)
                with suppress(TimeoutError):
                    async with asyncio.timeout(due_s - monotonic()):
                        await changed.wait()
        finally:
            self.viewers -= 1
            self.reader.viewed[query.name] -= 1
            if not self.reader.viewed[query.name]:
                del self.reader.viewed[query.name]

    def _view(self, query: ViewQuery) -> bytes:
        index = self.reader.index
        if self._cached_for is not index.changed or len(self._cache) >= VIEWS_CACHED_MAX:
            self._cache, self._cached_for = {}, index.changed
        if query not in self._cache:
            if query.view == "voters":
                view = self._voters
            elif query.view == "election":
                view = index.election(query.name)
                pages = {ViewQuery("election", group) for group in index.groups_of(query.name)}
                view["operations"] = [one for page, one in self._operations if page in pages]
                if view["row"] is not None and view["row"].state == "problem":
                    view["why"] += self._faults
            elif query.view == "host":
                view = index.host(query.name)
                view["operations"] = [one for page, one in self._operations if page == query]
            else:
                view = index.list_view(query)
            self._cache[query] = msgspec.json.encode(view)
        return self._cache[query]

    def _status(self) -> dict[str, Any]:
        reader, demo = self.reader, self.sources.demo
        health = reader.health
        faults = [fault for fault in self._faults if health.error not in fault]  # they may only repeat it
        return {
            "state": health.state,
            "error": [health.error, *faults] if health.error else [],
            "now": wall_ms(),
            "as_of": reader.as_of_ms,
            "waits_until": reader.waits_until_ms,
            "engine": self.sources.engine,
            "prefix": reader.prefix,
            "announced": reader.announced,
            "sweep_ms": round(reader.sweep_s * 1000),
            "operations": self._allows_operations,
            "voters": self.sources.voters is not None,
            "demo": demo and [{"name": name, "state": state} for name, state in demo.states().items()],
        }

    async def _follow_voters(self) -> None:
        """Independent of the reader, because this view matters most when the cluster has no quorum."""
        while self.sources.voters is not None:
            self._voters = await self.sources.voters()
            self.reader.index.notify()
            await sleep(VOTERS_S)
        await asyncio.Future()

    async def _examine(self) -> None:
        """Add the engine's own findings while something is wrong, as `incumbent why` does."""
        examined_s = -EXAMINE_S
        while True:
            faults = self._faults
            if not self.reader.health.error and not self.reader.index.has_problems:
                faults = ()
            elif monotonic() - examined_s >= (EXAMINE_FAULTY_S if faults else EXAMINE_S):
                faults, examined_s = await self.sources.examine(), monotonic()
            if faults != self._faults:
                self._faults = faults
                self.reader.index.notify()
            await sleep(HEARTBEAT_S)
