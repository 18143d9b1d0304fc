"""Serves all watches of an engine with one read per interval.

A member near the front of a queue polls quickly after a change, because the next one often follows soon.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from contextvars import Context
from typing import Final, NamedTuple

from incumbent.engines.records.groups import GroupVersion, RecordGroups
from incumbent.engines.records.model import QueuePlace, group_key, session_key
from incumbent.engines.records.restores import VerifiedStore
from incumbent.engines.records.sessions import RecordSessions
from incumbent.errors import WatchLost
from incumbent.system.tasks import start_task

PAUSE_S_MIN: Final = 0.001
"""The shortest pause between polls, for each member in front."""
PAUSE_PARTS: Final = 32
"""A waiting member pauses for this fraction of the time since the last change, up to the poll interval."""


class PollCursor(NamedTuple):
    group: str
    version: bytes | None
    place: object  # see `StoreView.place`
    members: tuple[tuple[int, bytes], ...]  # the revisions and sessions of those that are watched
    in_front: int  # how many members are in front of this client's own; 0 if it has none
    waiter: int | None  # the revision of a member that only watches those near it


class GroupPoller:
    def __init__(
        self, store: VerifiedStore, sessions: RecordSessions, groups: RecordGroups, interval_s: float
    ) -> None:
        self._store, self._sessions, self._groups = store, sessions, groups
        self._interval_s = interval_s
        self._watches: dict[asyncio.Future[PollCursor], PollCursor] = {}
        self._quick: dict[asyncio.Future[PollCursor], float] = {}  # since when each has been waiting
        self._added = asyncio.Event()
        self._due_s = 0.0  # when all watches are polled next
        self._task: asyncio.Task[None] | None = None
        self._closed = False

    def cursor(
        self, stored: GroupVersion, places: Sequence[QueuePlace], waiter: int | None = None
    ) -> PollCursor:
        own = self._sessions.own
        in_front = next(
            (at for at, place in enumerate(stored.group.places) if at and place.session in own), 0
        )
        members = tuple((place.revision, place.session) for place in places)
        return PollCursor(stored.group.name, stored.version, stored.view.place, members, in_front, waiter)

    async def changed(self, cursor: PollCursor) -> PollCursor:
        """Wait until the group changes or a watched session ends, and return the new cursor. Raises WatchLost."""
        if self._closed:
            raise WatchLost("this engine is closed")
        loop = asyncio.get_running_loop()
        self._task = self._task or start_task(self._run(), name="incumbent-poll", context=Context())
        watch: asyncio.Future[PollCursor] = loop.create_future()
        if cursor.in_front:
            self._quick[watch] = loop.time()
        if cursor.in_front or not self._watches:
            self._added.set()
        self._watches[watch] = cursor
        try:
            return await watch
        finally:
            del self._watches[watch]
            self._quick.pop(watch, None)

    async def close(self) -> None:
        self._closed = True
        _lose(self._watches, "this engine is closed")
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait([self._task])

    async def _run(self) -> None:
        now_s = asyncio.get_running_loop().time
        while True:
            await self._pause()
            if now_s() >= self._due_s:
                self._due_s, watches = now_s() + self._interval_s, dict(self._watches)
            else:
                watches = {watch: self._watches[watch] for watch in self._quick}
            try:
                await self._poll({watch: cursor for watch, cursor in watches.items() if not watch.done()})
            except Exception as error:
                _lose(watches, f"the watch cannot continue: {error}")

    async def _pause(self) -> None:
        """A new watch can shorten the pause, but never prolongs it."""
        now_s, until_s = asyncio.get_running_loop().time, float("inf")
        while True:
            self._added.clear()
            if self._watches:
                until_s = min(until_s, now_s() + self._pause_s(now_s()))
            try:
                async with asyncio.timeout_at(until_s if self._watches else None):
                    await self._added.wait()
            except TimeoutError:
                return

    def _pause_s(self, now_s: float) -> float:
        pause_s = max(PAUSE_S_MIN, self._due_s - now_s)
        for watch, since_s in tuple(self._quick.items()):
            wanted_s = max(PAUSE_S_MIN * self._watches[watch].in_front, (now_s - since_s) / PAUSE_PARTS)
            if wanted_s >= self._interval_s:
                del self._quick[watch]
            pause_s = min(pause_s, wanted_s)
        return pause_s

    async def _poll(self, watches: Mapping[asyncio.Future[PollCursor], PollCursor]) -> None:
        if not watches:
            return
        versions: dict[bytes, set[bytes | None]] = {}
        for cursor in watches.values():
            versions.setdefault(group_key(cursor.group), set()).add(cursor.version)
        known = {key: one for key, (one, *others) in versions.items() if one and not others}
        sessions = dict.fromkeys(session for cursor in watches.values() for _, session in cursor.members)
        reading = await self._store.read([*versions, *map(session_key, sessions)], known)
        live = await self._sessions.live(sessions, reading)
        if left_s := min(map(self._sessions.left_s, live.values()), default=0):
            self._due_s = min(self._due_s, asyncio.get_running_loop().time() + left_s)
        for watch, cursor in watches.items():
            found = reading.records.get(group_key(cursor.group))
            if (None if found is None else found.version) != cursor.version:
                stored = self._groups.found_in(reading, cursor.group)
                places = stored.group.places if cursor.waiter is None else stored.group.near(cursor.waiter)
                after = self.cursor(stored, places, cursor.waiter)
            else:
                members = tuple(member for member in cursor.members if member[1] in live)
                after = cursor._replace(members=members, place=reading.view.place)
            if after != cursor and not watch.done():
                watch.set_result(after)


def _lose(watches: Mapping[asyncio.Future[PollCursor], PollCursor], why: str) -> None:
    for watch in watches:
        if not watch.done():
            watch.set_exception(WatchLost(why))
