"""Serve any number of watches from one stream of all changes below the root.

The gateway needs a connection for each stream. Thousands of them would use up the process's file descriptors.
"""

import asyncio
from collections import OrderedDict
from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing
from contextvars import Context
from dataclasses import dataclass, field
from typing import Final

from incumbent.engines.etcd.wire import ANY_KEY, KeyEvent
from incumbent.errors import WatchLost
from incumbent.system.tasks import start_task

RECENT_MAX: Final = 4096
"""Keys whose last change is remembered, for watches that start from an earlier revision."""


@dataclass(slots=True, eq=False)
class _Subscriber:
    after: int
    news: asyncio.Event = field(default_factory=asyncio.Event)


class SharedWatch:
    """Reads `events`, which start after the revision `after`, until they end or the last watch is closed."""

    def __init__(self, events: AsyncGenerator[list[KeyEvent]], after: int) -> None:
        self.lost: str | None = None
        self._complete_after = after
        self._recent = OrderedDict[bytes, int]()
        self._subscribers: dict[bytes, set[_Subscriber]] = {}
        self.task = start_task(self._read(events), name="incumbent-etcd-shared-watch", context=Context())

    async def watch(self, topics: Sequence[bytes], after: int) -> AsyncGenerator[None]:
        """A topic is a key, to wake for its deletion, or a prefix with a final slash, to wake for changes one level below."""
        subscriber = _Subscriber(after)
        if after < self._complete_after or any(self._recent.get(topic, 0) > after for topic in topics):
            subscriber.news.set()
        for topic in topics:
            self._subscribers.setdefault(topic, set()).add(subscriber)
        try:
            while self.lost is None:
                await subscriber.news.wait()
                subscriber.news.clear()
                if self.lost is None:
                    yield
            raise WatchLost(self.lost)
        finally:
            for topic in set(topics):
                self._subscribers[topic].discard(subscriber)
                if not self._subscribers[topic]:
                    del self._subscribers[topic]
            if not self._subscribers:
                self.close("no watch needs it")

    def close(self, why: str) -> None:
        self._lose(why)
        self.task.cancel()

    async def _read(self, events: AsyncGenerator[list[KeyEvent]]) -> None:
        try:
            async with aclosing(events):
                async for batch in events:
                    for key, revision, deleted in batch:
                        if key == ANY_KEY:
                            self._complete_after = revision
                            self._wake_all()
                            continue
                        self._announce(key[: key.rfind(b"/") + 1], revision)
                        if deleted:
                            self._announce(key, revision)
        except WatchLost as error:
            self._lose(str(error))
        finally:
            self._lose("the stream of changes has ended")

    def _announce(self, topic: bytes, revision: int) -> None:
        self._recent[topic] = revision
        self._recent.move_to_end(topic)
        if len(self._recent) > RECENT_MAX:
            _, forgotten = self._recent.popitem(last=False)
            self._complete_after = max(self._complete_after, forgotten)
        for subscriber in self._subscribers.get(topic, ()):
            if revision > subscriber.after:
                subscriber.news.set()

    def _lose(self, why: str) -> None:
        if self.lost is None:
            self.lost = why
            self._wake_all()

    def _wake_all(self) -> None:
        for subscribers in self._subscribers.values():
            for subscriber in subscribers:
                subscriber.news.set()
