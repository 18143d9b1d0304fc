"""Wakes the watches of a process when a group changes: by notifications from the server, or by looking at intervals."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextvars import Context
from dataclasses import dataclass
from typing import Final, NamedTuple, TypeAlias
from weakref import WeakValueDictionary

from incumbent.errors import IncumbentError, WatchLost
from incumbent.system.tasks import start_task
from incumbent.text import get_logger

logger = get_logger(__name__)

LOOK_EVERY_S: Final = 10.0
"""A watch looks at least this often, in case a proxy drops notifications."""
FRONT_MAX: Final = 8
DISTANT_POLL_S_MAX: Final = 2.0
"""A member with more than FRONT_MAX others in front polls less often, in proportion to their number, and up to this."""

Ready: TypeAlias = Callable[[], None]
Wake: TypeAlias = Callable[[str], None]
Listen: TypeAlias = Callable[[Ready, Wake], Awaitable[None]]
"""Listens for changes. Calls `Ready` once every later commit will be noticed, and `Wake` for each group that changed. Raises
IncumbentError when the connection is lost. Returns at once if the server cannot notify: then watches look every `poll_s` seconds."""


class PlaceCursor(NamedTuple):
    """The cursor of a distant member: the revisions of the member right in front, and of its own."""

    behind: int
    own: int


@dataclass
class _Tally:
    changes: int = 0


def poll_interval_s(poll_s: float, in_front: int) -> float:
    return max(poll_s, min(poll_s * in_front / FRONT_MAX, DISTANT_POLL_S_MAX))


class Wakeups:
    """Listens from the first watch on. After a lost connection, the next watch listens again."""

    def __init__(self, listen: Listen | None, *, poll_s: float) -> None:
        self._listen = listen
        self._poll_s = poll_s
        self._news = WeakValueDictionary[str, asyncio.Event]()  # an entry goes with its last watch
        self._tallies = WeakValueDictionary[str, _Tally]()
        self._listener: asyncio.Task[None] | None = None
        self._ready: asyncio.Future[None] | None = None
        self._losses = 0  # lost connections: a watch that began before one is lost too
        self._closed = False

    @property
    def losses(self) -> int:
        return self._losses

    @property
    def polls(self) -> bool:
        """The server cannot notify."""
        return self._listen is None

    async def prepare(self) -> None:
        """After this returns, every commit wakes its watches. Raises WatchLost."""
        if self._closed:
            raise WatchLost("this engine is closed")
        if self._listen is None:
            return
        if self._listener is None or self._listener.done():
            self._ready = asyncio.get_running_loop().create_future()
            self._listener = start_task(self._hear(self._listen, self._ready), context=Context())
        assert self._ready is not None
        await asyncio.shield(self._ready)

    def news(self, group: str) -> asyncio.Event:
        """An event that the next change of that group sets. Get it before reading the group, so that no change is missed."""
        event = self._news.get(group)
        if event is None or event.is_set():
            event = self._news[group] = asyncio.Event()
        return event

    async def wait(self, news: asyncio.Event, losses: int, limit_s: float = LOOK_EVERY_S) -> None:
        """Wait until the watch has to look, at most `limit_s` seconds. Raises WatchLost."""
        try:
            async with asyncio.timeout(min(limit_s, self._poll_s if self.polls else LOOK_EVERY_S)):
                await news.wait()
        except TimeoutError:
            pass
        self._check(losses)

    async def watch_place(
        self, group: str, count: Callable[[], Awaitable[int]]
    ) -> AsyncGenerator[None, None]:
        """The watch of a `PlaceCursor`. `count` returns the members in front, or 0 if one of the cursor's is gone.

        Notifications don't say what has changed. But a member needs a change for each place that it advances, so it
        only looks again after that many. Sessions that end together may count once, and `retry_after` covers that.
        """
        losses, now_s = self._losses, asyncio.get_running_loop().time
        await self.prepare()
        tally = self._tallies.setdefault(group, _Tally())
        while True:
            before = tally.changes
            try:
                in_front = await count()
            except IncumbentError as error:
                raise WatchLost(f"the watch cannot continue: {error}") from error
            if in_front <= 1:
                yield
            self._check(losses)
            until_s = now_s() + (poll_interval_s(self._poll_s, in_front) if self.polls else LOOK_EVERY_S)
            while tally.changes - before < max(1, in_front - 1) and now_s() < until_s:
                await self.wait(self.news(group), losses, until_s - now_s())

    def _check(self, losses: int) -> None:
        if losses != self._losses:
            raise WatchLost("the connection for notifications was lost")

    def disconnect(self) -> None:
        if self._listener is not None:
            self._listener.cancel()

    async def close(self) -> None:
        self._closed = True
        self._lose()
        self.disconnect()
        if self._listener is not None:
            await asyncio.gather(self._listener, return_exceptions=True)

    async def _hear(self, listen: Listen, ready: asyncio.Future[None]) -> None:
        def on_ready() -> None:
            if not ready.done():
                ready.set_result(None)

        try:
            await listen(on_ready, self._wake)
            self._listen = None
            on_ready()
        except IncumbentError as error:
            logger.info("the connection for notifications was lost: %s", error)
            if not ready.done():
                ready.set_exception(WatchLost(f"no connection for notifications: {error}"))
                ready.exception()  # the caller may have stopped waiting
        finally:
            if not ready.done():
                ready.cancel()
            if not self.polls:
                self._lose()

    def _wake(self, group: str) -> None:
        if (tally := self._tallies.get(group)) is not None:
            tally.changes += 1
        news = self._news.pop(group, None)
        if news is not None:
            news.set()

    def _lose(self) -> None:
        self._losses += 1
        for news in self._news.values():
            news.set()
        self._news.clear()
