"""Serves all watches of an engine with one read per interval.

The store can't notify clients, so one task polls for them. A member near the front of a queue polls quickly after a
change, because the next one often follows soon. One that is further back sleeps until it should have advanced by half,
which leaves the CPU to the holder and its successor. A late poll only delays a handover, because a member must still
claim before it leads.

Terms:

    group       One record with a queue of members, each of which belongs to a session. The first member leads.
    revision    Identifies a member in its group. Members are in the order of their revisions.
    cursor      What a caller last saw of a group.
    watch       One call of `changed`. It waits until a poll finds something that differs from its cursor.
    waiter      A member that only watches itself and the few in front of it. Other watches cover the whole group.
    mark        Bytes that a group's record contains for as long as it has a certain member. The server omits the
                record while it contains all of a waiter's marks, so most changes of a long queue don't reach that waiter.
    pace        The measured time in which a member advances by one position in its queue.
    full poll   Reads the groups and sessions of all watches. It is due after the poll interval, which is longer if all
                are far back, or when a watched session can expire.
    quick poll  Runs between full polls. It only reads the groups of quick watches, and the sessions in front of them.

A `QueuePlace` is a member's entry in the queue. A cursor's `place` is unrelated: it says which server and era responded.

The states of a watch:

    State  Polled by    Event                                            Next state
    -----  -----------  -----------------------------------------------  ---------------------------
    new                 A member of this client waits behind another     quick
                        Otherwise                                        slow
    quick  all polls    Its growing pause reaches the poll interval      slow
                        As for a slow watch                              done, or lost
    slow   full polls   A poll finds a different cursor                  done: `changed` returns it
                        A poll fails, or the poller is closed            lost: `changed` raises
"""

import asyncio
from collections.abc import Collection, Container, Iterable, Mapping, Sequence
from contextvars import Context
from typing import Final, NamedTuple

from incumbent.engines.records.groups import CACHED_MAX, GroupVersion, RecordGroups
from incumbent.engines.records.model import QueuePlace, group_key, session_key
from incumbent.engines.records.restores import StoreReading, VerifiedStore
from incumbent.engines.records.sessions import RecordSessions
from incumbent.engines.records.store import KnownRecords, VersionedRecord
from incumbent.engines.wakeups import poll_interval_s
from incumbent.errors import WatchLost
from incumbent.system.recent import Recent
from incumbent.system.tasks import start_task

PAUSE_S_MIN: Final = 0.001
PAUSE_PARTS: Final = 32
"""For each member in front, a waiting one pauses for this fraction of the time since the last change, but at least
PAUSE_S_MIN. The poll interval is the upper limit."""
PAUSE_SHARE_MAX: Final = 1 / 2
"""The limit of those fractions together."""
PACE_S_MAX: Final = 0.05
"""A queue with a slower pace counts as this, because it may speed up."""
PACE_S_UNMEASURED: Final = PACE_S_MAX / 3
PACE_RISE_MAX: Final = 1.25
"""For each measurement. Otherwise one stall would make waiters oversleep, which would cause the next."""
FIRST_SLEEP_SHARE: Final = 0.6
"""Of the expected wait: a distant member's first pause, after which it should have advanced by half."""
LATER_SLEEP_SHARE: Final = 0.2
"""Of the expected wait: its later pauses, if it hasn't."""
DISTANCE_MAX: Final = 64
"""A waiting member reads its place again when it has advanced by half, or when this many are left in front."""


class PollCursor(NamedTuple):
    """What a caller last saw of a group."""

    group: str
    version: bytes | None  # of the group's record; None if there is none
    place: object  # see `StoreView.place`
    members: tuple[tuple[int, bytes], ...]  # the revisions and sessions of those that are watched
    in_front: int  # how many members are in front of this client's own; 0 if none of its own is waiting
    waiter: int | None  # the revision of a member that only watches those near it; it is last in `members`
    marks: frozenset[bytes]  # of the places whose end matters to that member

    def wakes_after(self, before: PollCursor) -> bool:
        """Whether the change concerns the caller. A waiter claims when it wakes, which most changes don't justify."""
        if self.waiter is None:
            return True
        if self.place != before.place:  # its session may no longer be allowed to lead
            return True
        if self.members[-2:] != before.members[-2:]:  # it or the member in front is gone
            return True
        # If the record is the same, a session has ended. Only a claim removes its member.
        return self.version == before.version


class GroupPoller:
    """Polls for all watches of one engine, on one task that starts with the first watch."""

    def __init__(
        self, store: VerifiedStore, sessions: RecordSessions, groups: RecordGroups, interval_s: float
    ) -> None:
        self._store = store
        self._sessions = sessions
        self._groups = groups
        self._interval_s = interval_s

        # Every quick watch is in `_watches` too. A finished one stays in both until its caller resumes.
        self._watches: dict[asyncio.Future[PollCursor], PollCursor] = {}
        self._quick: dict[asyncio.Future[PollCursor], float] = {}  # since when each has been waiting

        # The timing. All times are by the event loop's clock.
        self._due_s = 0.0  # of the next full poll
        self._paces = Recent[str, float](CACHED_MAX)  # by group
        self._added = asyncio.Event()  # makes the task calculate its pause again

        self._task: asyncio.Task[None] | None = None
        self._closed = False

    def cursor(
        self, stored: GroupVersion, places: Sequence[QueuePlace], waiter: int | None = None
    ) -> PollCursor:
        """Return a cursor that watches the group, and the sessions of `places`."""
        queue = stored.group.places
        in_front = _count_in_front(queue, self._sessions.own)
        marks = _marks(queue, waiter)
        members = tuple((place.revision, place.session) for place in places)
        return PollCursor(
            stored.group.name, stored.version, stored.view.place, members, in_front, waiter, marks
        )

    async def changed(self, cursor: PollCursor) -> PollCursor:
        """Wait until the group changes or a watched session ends, and return the new cursor. Raises WatchLost."""
        if self._closed:
            raise WatchLost("this engine is closed")
        loop = asyncio.get_running_loop()
        if self._task is None:
            # The task outlives this call, so it must not keep the caller's context variables alive.
            self._task = start_task(self._run(), name="incumbent-poll", context=Context())
        watch: asyncio.Future[PollCursor] = loop.create_future()
        if cursor.in_front:
            self._quick[watch] = loop.time()
        self._schedule(cursor, loop.time())
        self._watches[watch] = cursor
        try:
            after = await watch
            steps = cursor.in_front - after.in_front
            if watch in self._quick and steps > 0:  # a slow watch would measure the poll interval
                self._measure_pace(cursor.group, steps, loop.time() - self._quick[watch])
            return after
        finally:
            del self._watches[watch]
            self._quick.pop(watch, None)

    def _schedule(self, cursor: PollCursor, now_s: float) -> None:
        """Plan the next full poll for a watch that is about to be added, and wake the task if its pause may change."""
        due_s = now_s + poll_interval_s(self._interval_s, cursor.in_front)
        is_quick = bool(cursor.in_front)
        is_alone = not self._watches  # the task then pauses without a limit
        if is_quick and is_alone:
            # A time that is left from earlier watches would cut a distant member's sleep short.
            self._due_s = due_s
            self._added.set()
        elif is_quick or is_alone or due_s < self._due_s:
            # Never later, or a stream of new watches would keep the others from being polled.
            self._due_s = min(self._due_s, due_s)
            self._added.set()

    def _measure_pace(self, group: str, steps: int, passed_s: float) -> None:
        """Average the steps that a member has advanced, with the previous pace as one more step."""
        pace_s = self._pace_s(group)
        mean_s = (pace_s + passed_s) / (1 + steps)
        self._paces[group] = min(mean_s, pace_s * PACE_RISE_MAX)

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
            if not is_quick:  # the watch that is nearest to the front sets the interval
                in_front = min((cursor.in_front for cursor in watches.values()), default=0)
                self._due_s = now_s() + poll_interval_s(self._interval_s, in_front)
            try:
                await self._poll(watches, is_quick=is_quick)
            except Exception as error:  # the task must survive for later watches
                _lose(watches, f"the watch cannot continue: {error}")

    async def _pause(self) -> None:
        """A new watch can shorten the pause, but never prolongs it."""
        now_s = asyncio.get_running_loop().time
        until_s = float("inf")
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
        """Return the time until the next poll of either kind. Also makes watches slow that no longer need quick polls."""
        pause_s = max(PAUSE_S_MIN, self._due_s - now_s)
        for watch, since_s in tuple(self._quick.items()):
            cursor = self._watches[watch]
            wanted_s = self._quick_pause_s(cursor, since_s, now_s)
            if wanted_s >= poll_interval_s(self._interval_s, cursor.in_front):  # full polls come as often
                del self._quick[watch]
            pause_s = min(pause_s, wanted_s)
        return pause_s

    def _quick_pause_s(self, cursor: PollCursor, since_s: float, now_s: float) -> float:
        """Return a quick watch's pause. It grows with the distance from the front, and with the time without a change."""
        in_front = cursor.in_front
        share = min(in_front / PAUSE_PARTS, PAUSE_SHARE_MAX)
        pause_s = max(in_front * PAUSE_S_MIN, (now_s - since_s) * share)
        # The next in line may lead after any change, and a watch of the whole group reports each one.
        may_sleep = in_front > 1 and cursor.waiter is not None
        if not may_sleep:
            return pause_s
        expected_s = in_front * self._pace_s(cursor.group)
        first_sleep_left_s = since_s + expected_s * FIRST_SLEEP_SHARE - now_s
        return max(pause_s, first_sleep_left_s, expected_s * LATER_SLEEP_SHARE)

    def _pace_s(self, group: str) -> float:
        return min(self._paces.get(group, PACE_S_UNMEASURED), PACE_S_MAX)

    async def _poll(
        self, watches: Mapping[asyncio.Future[PollCursor], PollCursor], *, is_quick: bool
    ) -> None:
        """Read the groups and sessions of these watches in one request, and finish those whose cursors have changed."""
        if not watches:
            return
        cursors = watches.values()
        groups = dict.fromkeys(group_key(cursor.group) for cursor in cursors)
        sessions = _sessions_to_read(cursors, is_quick=is_quick)
        reading = await self._store.read([*groups, *map(session_key, sessions)], _known_records(cursors))
        live = await self._sessions.live(sessions, reading)
        # The server doesn't end sessions, so poll when the first one can expire.
        if left_s := min(map(self._sessions.left_s, live.values()), default=0):
            self._due_s = min(self._due_s, asyncio.get_running_loop().time() + left_s)
        ended = sessions.keys() - live.keys()  # a session that wasn't read may be alive
        for watch, cursor in watches.items():
            after = self._next_cursor(cursor, reading, ended)
            if after != cursor and not watch.done():  # it may have been cancelled during the read
                watch.set_result(after)

    def _next_cursor(self, cursor: PollCursor, reading: StoreReading, ended: Collection[bytes]) -> PollCursor:
        if _has_changed(reading.records.get(group_key(cursor.group)), cursor):
            stored = self._groups.found_in(reading, cursor.group)
            places = stored.group.places if cursor.waiter is None else stored.group.near(cursor.waiter)
            return self.cursor(stored, places, cursor.waiter)
        # Neither the end of a session nor a takeover changes the group's record.
        members = tuple((revision, session) for revision, session in cursor.members if session not in ended)
        return cursor._replace(members=members, place=reading.view.place)


def _count_in_front(queue: Sequence[QueuePlace], own: Container[bytes]) -> int:
    """Return how many members are in front of this client's first one that waits, or 0 if none does."""
    for in_front, place in enumerate(queue):
        if in_front > 0 and place.session in own:
            return in_front
    return 0


def _marks(queue: Sequence[QueuePlace], waiter: int | None) -> frozenset[bytes]:
    """Return the marks of the members after whose departure a waiter needs the group's record again."""
    ahead = [] if waiter is None else [place for place in queue if place.revision <= waiter]
    if not ahead:
        return frozenset()
    halfway = ahead[-1 - min(DISTANCE_MAX, len(ahead) // 2)]  # then its pause needs to be shorter
    nearest = ahead[-3:]  # then it may be second, first, or removed itself
    return frozenset(place.mark for place in (halfway, *nearest))


def _sessions_to_read(cursors: Iterable[PollCursor], *, is_quick: bool) -> dict[bytes, None]:
    """Return an ordered set. A quick poll leaves out the sessions behind, whose end can't let this client advance."""
    sessions = dict[bytes, None]()
    for cursor in cursors:
        members = cursor.members[: cursor.in_front] if is_quick else cursor.members
        for _, session in members:
            sessions[session] = None
    return sessions


def _known_records(cursors: Iterable[PollCursor]) -> KnownRecords:
    """Return for each group when the server may omit its record: if it has a waiter's marks, or the known version."""
    conditions = dict[bytes, set[bytes | frozenset[bytes] | None]]()
    for cursor in cursors:
        conditions.setdefault(group_key(cursor.group), set()).add(cursor.marks or cursor.version)
    known = dict[bytes, bytes | frozenset[bytes]]()
    for key, (condition, *others) in conditions.items():
        if condition and not others:  # a request has one condition per key, so all watches must agree on it
            known[key] = condition
    return known


def _has_changed(found: VersionedRecord | None, cursor: PollCursor) -> bool:
    """Whether the group's record has changed in a way that may matter to the cursor."""
    if found is None:
        return cursor.version is not None
    # An omitted record still has the waiter's marks, even if its version is new.
    return bool(found.content) and found.version != cursor.version


def _lose(watches: Mapping[asyncio.Future[PollCursor], PollCursor], why: str) -> None:
    for watch in watches:
        if not watch.done():
            watch.set_exception(WatchLost(why))
