"""Admits one member of a cluster object at a time to a group, and knows whether that member is in others' way."""

import asyncio
from collections.abc import Callable
from typing import Any


class QueueLock:
    """First come, first served. Its owner sets `blocks_others`, and calls `notify` when that may have become true."""

    def __init__(self) -> None:
        self.blocks_others: Callable[[], bool] = bool
        self._lock = asyncio.Lock()
        self._users = 0  # the owner and those that wait
        self.askers = 0  # the number of calls of `is_busy` so far
        self._turned_away = 0  # up to this number, they return True
        self._news: asyncio.Event | None = None
        self.was_asked_for = False  # by somebody else, since the owner acquired it or called `is_wanted`
        self.has_waiters = False  # in the engine's queue, behind the owner
        self.is_next = False  # the owner was second when it last read the queue
        self.place: tuple[Any, bytes] | None = None
        """The `OwnMember` of an owner that gave up, and its value. The next owner takes it over, or makes it leave."""

    @property
    def users(self) -> int:
        return self._users

    async def acquire(self) -> None:
        self._users += 1
        self.was_asked_for = True
        try:
            await self._lock.acquire()
        except asyncio.CancelledError:
            self._leave()
            raise
        self.was_asked_for = self.has_waiters = False

    async def is_wanted(self) -> bool:
        was_asked_for, self.was_asked_for = self.was_asked_for, False
        return was_asked_for or self.has_waiters or self._users > 1

    def release(self) -> None:
        self.blocks_others = bool
        self._lock.release()
        self._leave()

    async def is_busy(self) -> bool:
        """Return True if the owner leads or waits in the engine's queue, or after `turn_away`. Return False once
        nobody uses this lock.

        Waits while the owner is still joining or already leaving, because then only the engine can tell.
        """
        self.askers = number = self.askers + 1
        self.was_asked_for = True
        while number > self._turned_away and not self.blocks_others():
            if not self._users:
                return False
            self._news = self._news or asyncio.Event()
            await self._news.wait()
        return True

    def turn_away(self, askers: int) -> None:
        """The owner found the election taken. Pass the value of `askers` from before it sent that request."""
        self._turned_away = max(self._turned_away, askers)
        self.notify()

    def notify(self) -> None:
        if self._news is not None:
            if self.blocks_others():
                self._turned_away = self.askers  # a short term can be over before the waiters run
            self._news.set()
            self._news = None

    def _leave(self) -> None:
        self._users -= 1
        self.notify()
