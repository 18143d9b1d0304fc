"""Serves all watches of an engine with one read per interval.

A member near the front of a queue polls quickly after a change, because the next one often follows soon. One that is further
back sleeps until the queue's pace should have halved its distance, and receives the group's record only when it has.
"""

import asyncio
from collections.abc import Mapping, Sequence
from contextvars import Context
from typing import Final, NamedTuple

from incumbent.engines.records.groups import CACHED_MAX, GroupVersion, RecordGroups
from incumbent.engines.records.model import QueuePlace, group_key, session_key
from incumbent.engines.records.restores import VerifiedStore
from incumbent.engines.records.sessions import RecordSessions
from incumbent.engines.wakeups import poll_interval_s
from incumbent.errors import WatchLost
from incumbent.system.recent import Recent
from incumbent.system.tasks import start_task

PAUSE_S_MIN: Final = 0.001
PAUSE_PARTS: Final = 32
"""For each member in front, a waiting one pauses for this fraction of the time since the last change, but at least
PAUSE_S_MIN. The poll interval is the upper limit."""
PACE_S_MAX: Final = 0.05
"""The pace is the time in which a waiter advances by one place. A slower queue counts as this, because it may speed up."""
PACE_RISE_MAX: Final = 1.25
"""For each measurement. Otherwise one stall would make waiters oversleep, which would cause the next."""
SLEEP_SHARES: Final = (0.6, 0.2)
"""Of the expected wait: a distant member's first pause, and the later ones if it hasn't advanced by half."""
DISTANCE_MAX: Final = 64
"""A waiting member reads its place again when it has advanced by half, or when this many are left in front."""


class PollCursor(NamedTuple):
    group: str
    version: bytes | None
    place: object  # see `StoreView.place`
    members: tuple[tuple[int, bytes], ...]  # the revisions and sessions of those that are watched
    in_front: int  # how many members are in front of this client's own; 0 if it has none
    waiter: int | None  # the revision of a member that only watches those near it
    marks: frozenset[bytes]  # of the places whose end matters to that member

    def wakes_after(self, before: PollCursor) -> bool:
        """A waiter claims if it or the one in front is gone, or to remove a member whose session has ended."""
        if self.waiter is None or self.place != before.place or self.members[-2:] != before.members[-2:]:
            return True
        return self.version == before.version


class GroupPoller:
    def __init__(
        self, store: VerifiedStore, sessions: RecordSessions, groups: RecordGroups, interval_s: float
    ) -> None:
        self._store, self._sessions, self._groups = store, sessions, groups
        self._interval_s = interval_s
        self._watches: dict[asyncio.Future[PollCursor], PollCursor] = {}
        self._quick: dict[asyncio.Future[PollCursor], float] = {}  # since when each has been waiting
        self._paces = Recent[str, float](CACHED_MAX)
        self._added = asyncio.Event()
        self._due_s = 0.0  # when all watches are polled next
        self._task: asyncio.Task[None] | None = None
        self._closed = False

    def cursor(
        self, stored: GroupVersion, places: Sequence[QueuePlace], waiter: int | None = None
    ) -> PollCursor:
        own, queue = self._sessions.own, stored.group.places
        in_front = next((at for at, place in enumerate(queue) if at and place.session in own), 0)
        ahead = [] if waiter is None else [place for place in queue if place.revision <= waiter]
        halfway = ahead[-1 - min(DISTANCE_MAX, len(ahead) // 2) :][:1]
        marks = frozenset(place.mark for place in (*halfway, *ahead[-3:]))
        members = tuple((place.revision, place.session) for place in places)
        return PollCursor(
            stored.group.name, stored.version, stored.view.place, members, in_front, waiter, marks
        )

    async def changed(self, cursor: PollCursor) -> PollCursor:
        """Wait until the group changes or a watched session ends, and return the new cursor. Raises WatchLost."""
        if self._closed:
            raise WatchLost("this engine is closed")
        loop = asyncio.get_running_loop()
        self._task = self._task or start_task(self._run(), name="incumbent-poll", context=Context())
        watch: asyncio.Future[PollCursor] = loop.create_future()
        if cursor.in_front:
            self._quick[watch] = loop.time()
        due_s = loop.time() + poll_interval_s(self._interval_s, cursor.in_front)
        if cursor.in_front or not self._watches or due_s < self._due_s:
            self._due_s = due_s if cursor.in_front and not self._watches else min(self._due_s, due_s)
            self._added.set()
        self._watches[watch] = cursor
        try:
            after = await watch
            if watch in self._quick and (steps := cursor.in_front - after.in_front) > 0:
                pace_s, passed_s = self._pace_s(cursor.group), loop.time() - self._quick[watch]
                self._paces[cursor.group] = min((pace_s + passed_s) / (1 + steps), pace_s * PACE_RISE_MAX)
            return after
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
            is_quick = now_s() < self._due_s
            chosen = self._quick if is_quick else self._watches
            watches = {watch: self._watches[watch] for watch in chosen if not watch.done()}
            if not is_quick:
                in_front = min((cursor.in_front for cursor in watches.values()), default=0)
                self._due_s = now_s() + poll_interval_s(self._interval_s, in_front)
            try:
                await self._poll(watches, is_quick=is_quick)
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
            in_front = (cursor := self._watches[watch]).in_front
            wanted_s = max(in_front * PAUSE_S_MIN, (now_s - since_s) * min(in_front / PAUSE_PARTS, 1 / 2))
            if in_front > 1 and cursor.waiter is not None:
                first_s, later_s = (in_front * self._pace_s(cursor.group) * share for share in SLEEP_SHARES)
                wanted_s = max(wanted_s, since_s + first_s - now_s, later_s)
            if wanted_s >= poll_interval_s(self._interval_s, in_front):
                del self._quick[watch]
            pause_s = min(pause_s, wanted_s)
        return pause_s

    def _pace_s(self, group: str) -> float:
        return min(self._paces.get(group, PACE_S_MAX / 3), PACE_S_MAX)

    async def _poll(
        self, watches: Mapping[asyncio.Future[PollCursor], PollCursor], *, is_quick: bool
    ) -> None:
        """A quick poll reads only the sessions in front."""
        if not watches:
            return
        versions: dict[bytes, set[bytes | frozenset[bytes] | None]] = {}
        sessions = dict[bytes, None]()
        for cursor in watches.values():
            sessions |= {
                session: None for _, session in cursor.members[: cursor.in_front if is_quick else None]
            }
            versions.setdefault(group_key(cursor.group), set()).add(cursor.marks or cursor.version)
        known = {key: one for key, (one, *others) in versions.items() if one and not others}
        reading = await self._store.read([*versions, *map(session_key, sessions)], known)
        live = await self._sessions.live(sessions, reading)
        if left_s := min(map(self._sessions.left_s, live.values()), default=0):
            self._due_s = min(self._due_s, asyncio.get_running_loop().time() + left_s)
        for watch, cursor in watches.items():
            found = reading.records.get(group_key(cursor.group))
            is_unchanged = found is not None and not found.content
            if not is_unchanged and (None if found is None else found.version) != cursor.version:
                stored = self._groups.found_in(reading, cursor.group)
                places = stored.group.places if cursor.waiter is None else stored.group.near(cursor.waiter)
                after = self.cursor(stored, places, cursor.waiter)
            else:
                members = tuple(each for each in cursor.members if each[1] in live or each[1] not in sessions)
                after = cursor._replace(members=members, place=reading.view.place)
            if after != cursor and not watch.done():
                watch.set_result(after)


def _lose(watches: Mapping[asyncio.Future[PollCursor], PollCursor], why: str) -> None:
    for watch in watches:
        if not watch.done():
            watch.set_exception(WatchLost(why))
