"""Wakes the watches of a process when a group changes: by notifications from the server, or by looking at intervals.

Changes are announced on one common channel, which is all that earlier releases know. `quiet` has the exception. In addition, a
member that leaves rings the *bells* of those that it concerns, on their sessions' own channels. A waiter whose two predecessors
do that needs only its bell. The process leaves the common channel while no watch needs it.

Only the first member can lead, so a late or lost wake-up costs time but not safety. Watches of a whole queue need the common
channel, and so does a waiter behind a member of an earlier release. That one counts the notifications before it claims again.
"""

import asyncio
import math
from collections import Counter
from collections.abc import AsyncGenerator, Awaitable, Callable, Generator
from contextlib import asynccontextmanager, contextmanager, suppress
from contextvars import Context
from dataclasses import dataclass
from typing import Final, NamedTuple
from weakref import WeakValueDictionary

from incumbent.engines.quiet import may_be_quiet
from incumbent.errors import IncumbentError, WatchLost
from incumbent.system.recent import Recent
from incumbent.system.tasks import start_task
from incumbent.text import get_logger

logger = get_logger(__name__)

LOOK_EVERY_S: Final = 10.0
"""A watch looks at least this often, in case a proxy drops notifications."""
FRONT_MAX: Final = 8
DISTANT_POLL_S_MAX: Final = 2.0
"""A member with more than FRONT_MAX others in front polls less often, in proportion to their number, and up to this."""
COMMON: Final = ""
"""Names the channel for all groups."""
UNWANTED_MAX: Final = 16
"""Notifications on the common channel that no watch needed, after which the process leaves it."""
CHANNELS_MAX: Final = 8
"""With more channels than this, those without a watch are left."""
RINGS_MAX: Final = 4096
"""Rings that are remembered, because one can arrive before its watch begins."""
SECOND_S: Final = 0.1
"""A member that has become second is woken after this long, unless it is first by then. That saves a claim in a quick queue."""

type Ready = Callable[[], None]
type Wake = Callable[[str], None]
type Listen = Callable[[Ready, Wake], Awaitable[None]]
"""Listens for changes. Calls `Ready` once every later commit will be noticed, and `Wake` for each group that changed. Raises
IncumbentError when the connection is lost. Returns at once if the server cannot notify: then watches look every `poll_s` seconds.

A listener with bells follows `Wakeups.channels`, and calls `Wakeups.subscribed` instead of `Ready`."""


class PlaceCursor(NamedTuple):
    """The cursor of a distant member: the revisions of the member right in front, and of its own."""

    behind: int
    own: int


class BellCursor(NamedTuple):
    """The cursor of a member whose bell the two members in front will ring."""

    place: PlaceCursor
    is_distant: bool
    channel: str
    since: int  # `Wakeups.sequence` before the claim was sent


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
        self.channels = frozenset[str]()  # what the listener should subscribe to
        self.sequence = 0  # numbers subscriptions and rings
        self._subscribed: dict[str, int] = {}  # since when
        self._rings = Recent[str, tuple[int, bool]](
            RINGS_MAX
        )  # when, and whether the member in front has left
        self._watches = Counter[str]()  # by channel
        self._unwanted, self._changes_channels = 0, False
        self._hearing: asyncio.Timeout | None = None
        self._losses = 0  # lost connections: a watch that began before one is lost too
        self._closed = False

    @property
    def losses(self) -> int:
        return self._losses

    @property
    def polls(self) -> bool:
        """The server cannot notify."""
        return self._listen is None

    @contextmanager
    def watching(self, channel: str = COMMON) -> Generator[None]:
        """Keeps the subscription during a watch."""
        self._watches[channel] += 1
        try:
            yield
        finally:
            self._watches -= Counter([channel])

    async def prepare(self, channel: str = COMMON) -> None:
        """After this returns, every commit wakes its watches. Raises WatchLost."""
        if self._closed:
            raise WatchLost("this engine is closed")
        while self._listen is not None and channel not in self._subscribed:
            kept = self.channels if len(self.channels) < CHANNELS_MAX else frozenset(self._watches)
            self._want(kept | {channel})
            if self._ready is None or self._ready.done():
                self._ready = asyncio.get_running_loop().create_future()
            if self._listener is None or self._listener.done():
                self._listener = start_task(self._hear(self._listen), context=Context())
            await asyncio.shield(self._ready)

    def _want(self, channels: frozenset[str]) -> None:
        self.channels, self._unwanted = channels, 0
        self._subscribed = {each: since for each, since in self._subscribed.items() if each in channels}
        if self._hearing is not None and not self._hearing.expired():
            self._hearing.reschedule(0)

    # --- for the listener -----------------------------------------------------------------------------------------

    @asynccontextmanager
    async def until_channels_change(self) -> AsyncGenerator[None]:
        """Cancels the block when `channels` changes."""
        self._changes_channels = True
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(None) as self._hearing:
                    yield
        finally:
            self._hearing = None

    def subscribed(self, channels: frozenset[str]) -> None:
        """The server has confirmed these channels, and the listener is not leaving any of them."""
        self.sequence += 1
        self._subscribed = {
            each: self._subscribed.get(each, self.sequence) for each in channels & self.channels
        }
        if self._ready is not None and not self._ready.done():
            self._ready.set_result(None)

    def ring(self, message: str) -> None:
        """The message is "P REVISION GROUP". P is 2 if the member has become second, and 1 if it or the one in front is gone."""
        self.sequence += 1
        place, bell = message[:1], "\0" + message[2:]
        self._rings[bell] = self.sequence, place == "1"
        if (news := self._news.pop(bell, None)) is not None:
            news.set()

    def updated(self, group: str) -> None:
        """This process has changed a member's value. If that was quiet, its watches would later take it for another's change."""
        if may_be_quiet(group) and (news := self._news.pop(group, None)) is not None:
            news.set()

    # --- for watches ----------------------------------------------------------------------------------------------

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

    async def watch_place(self, group: str, count: Callable[[], Awaitable[int]]) -> AsyncGenerator[None]:
        """The watch of a `PlaceCursor`. `count` returns the members in front, or 0 if one of the cursor's is gone.

        Notifications don't say what has changed. But a member needs a change for each place that it advances, so it
        only looks again after that many. Sessions that end together may count once, and `retry_after` covers that.
        """
        losses, now_s = self._losses, asyncio.get_running_loop().time
        with self.watching():
            await self.prepare()
            tally = self._tallies.setdefault(group, _Tally())
            while True:
                before = tally.changes
                if (in_front := await _look(count)) <= 1:
                    yield
                self._check(losses)
                until_s = now_s() + (poll_interval_s(self._poll_s, in_front) if self.polls else LOOK_EVERY_S)
                while tally.changes - before < max(1, in_front - 1) and now_s() < until_s:
                    await self.wait(self.news(group), losses, until_s - now_s())

    async def watch_bell(
        self, group: str, cursor: BellCursor, count: Callable[[], Awaitable[int]]
    ) -> AsyncGenerator[None]:
        """The watch of a `BellCursor`. It only calls `count`, as in `watch_place`, if it may have missed a ring."""
        losses, bell, since = self._losses, f"\0{cursor.place.own} {group}", cursor.since
        with self.watching(cursor.channel):
            await self.prepare(cursor.channel)
            looks = self._subscribed.get(cursor.channel, math.inf) > since
            while True:
                self._check(losses)
                news, (rung, is_urgent) = self.news(bell), self._rings.get(bell, (0, False))
                if rung > since:
                    if not is_urgent:
                        await self.wait(news, losses, SECOND_S)
                    since, looks = self.sequence, False
                    yield
                    continue
                if looks and await _look(count) <= cursor.is_distant:
                    yield
                self._check(losses)
                await self.wait(news, losses)
                looks = not news.is_set()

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

    async def _hear(self, listen: Listen) -> None:
        why = "it was closed"
        try:
            await listen(lambda: self.subscribed(frozenset([COMMON])), self._wake)
            self._listen = None
            self.subscribed(frozenset())
        except IncumbentError as error:
            logger.info("the connection for notifications was lost: %s", error)
            why = str(error)
        finally:
            self.channels, self._subscribed = frozenset(), {}
            if self._ready is not None and not self._ready.done():
                self._ready.set_exception(WatchLost(f"no connection for notifications: {why}"))
                self._ready.exception()  # the caller may have stopped waiting
            if not self.polls:
                self._lose()

    def _wake(self, group: str) -> None:
        self._unwanted = 0 if COMMON in self._watches else self._unwanted + 1
        if self._unwanted > UNWANTED_MAX and self._changes_channels:
            self._want(self.channels - {COMMON})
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


async def _look(count: Callable[[], Awaitable[int]]) -> int:
    try:
        return await count()
    except IncumbentError as error:
        raise WatchLost(f"the watch cannot continue: {error}") from error
