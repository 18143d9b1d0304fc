"""Follow all Leases of the namespace by one watch, which wakes the watches of this process and sees renewals as they happen.

An API server sends the events of a watch in the order of their revisions, without gaps. So once the event of a write has arrived,
the informer knows the namespace as it was at that write or later, without asking.
"""

import asyncio
import math
from collections.abc import AsyncGenerator, Iterable
from contextlib import suppress
from contextvars import Context
from dataclasses import dataclass, field
from typing import Any, Final

from incumbent.engines.kubernetes.client import ApiServer, Gone, Listed
from incumbent.engines.kubernetes.history import KubernetesHistory
from incumbent.engines.kubernetes.leases import (
    CELLS,
    EVERYTHING_BUT_BLOBS,
    IN,
    INCARNATION,
    JOINED,
    KIND,
    OF,
    SESSION,
    Lease,
    as_revision,
    hashed,
    holder_of,
    is_free_election,
    is_only_ours,
    labels,
    name_of,
    notes,
    spec,
    stored_group_of,
    uid_of,
    version_of,
)
from incumbent.engines.kubernetes.observed import Observed
from incumbent.engines.kubernetes.refusals import WatchRefused
from incumbent.engines.kubernetes.snapshot import incarnation_of
from incumbent.errors import EngineUnavailable, IncumbentError, WatchLost
from incumbent.system.backoff import Backoff
from incumbent.system.recent import Recent
from incumbent.system.tasks import start_task
from incumbent.system.unmocked import sleep
from incumbent.text import get_logger

WATCH_S: Final = 10
"""The server ends the stream after this time, and it is opened again, so that a dead connection is noticed."""
SLACK_S: Final = 5.0
LIST_TIMEOUT_S: Final = 5.0
EVENT_WITHIN_S: Final = 0.05
"""How long an event is waited for, before the group is read from the server."""
PAUSE_S_MIN: Final = 0.05
PAUSE_S_MAX: Final = 2.0
RETRY_AFTER_S_MAX: Final = 60.0
"""The longest pause that the server can request."""
STEADY_S: Final = 1.0
"""A stream that lasts this long has worked, so the pauses start again from the shortest."""
REMEMBERED_MAX: Final = 8192
"""Names whose last change is remembered. Beyond that all are forgotten, and a new watch with an older cursor wakes once."""
LISTS_MAX: Final = 3
FREE_KNOWN_MAX: Final = 256
"""Elections without a holder that stay in memory. The others are read from the server when they are claimed."""
UNUSED_KEPT: Final = 64
"""Free elections without cells that stay in the namespace, so that a name in regular use is not deleted each time."""
UNUSED_KNOWN_MAX: Final = 16_384
"""The names of such elections that wait for deletion."""

logger = get_logger(__name__)


@dataclass(frozen=True, slots=True)
class _Known:
    digest: object
    keys: tuple[str, ...]  # the keys of the watches that a change wakes
    session: str  # for a member: its session's name
    lease: Lease


@dataclass(frozen=True, slots=True)
class UnusedLease:
    name: str
    uid: str
    version: int
    group: str  # its hash


@dataclass(eq=False, slots=True)
class _KeyWatch:
    changed_at: int
    woken: asyncio.Event = field(default_factory=asyncio.Event)

    def wake(self, revision: int) -> None:
        self.changed_at = max(self.changed_at, revision)
        self.woken.set()


class Informer:
    """Runs from `start` to `close`."""

    def __init__(self, server: ApiServer, observed: Observed, history: KubernetesHistory) -> None:
        self._server = server
        self._observed = observed
        self._history = history
        self._known: dict[str, _Known] = {}
        self._groups: dict[
            str, set[str]
        ] = {}  # by the group's hash: the names of its members and its election
        self._changed: dict[str, int] = {}
        self._free: dict[str, None] = {}  # known elections without a holder, oldest first
        self._unused = Recent[str, UnusedLease](UNUSED_KNOWN_MAX)
        self._watches: dict[str, set[_KeyWatch]] = {}
        self._readers: dict[object, tuple[str, set[str | None]]] = {}  # of `watch_groups`: prefix and names
        self._floor = 0  # revision up to which any Lease may have changed unseen
        self.position = 0
        """The revision that the stream has reached."""
        self._lost = 0  # rises when the stream is lost: watches from before end
        self._connected = False
        self._is_refused = False  # a refusal was logged, and no stream has worked since
        self._breaks = 0  # `history.breaks` when all Leases were read last
        self._closed = False
        self._pulse = asyncio.Event()
        self._task: asyncio.Task[None] | None = None

    async def start(self) -> None:
        """Read all Leases once, then follow their changes. Raises the API server's refusals."""
        await self._relist()
        self._task = start_task(self._run(), name="incumbent-kubernetes-watch")

    def pause(self) -> None:
        self._connected = False
        if self._task is not None:
            self._task.cancel()

    def resume(self) -> None:
        self._observed.forget_all()  # a renewal since then may be old, and there may have been an outage
        self._task = start_task(
            self._run(must_read=True), name="incumbent-kubernetes-watch", context=Context()
        )

    async def close(self) -> None:
        self._closed = True
        task, self._task = self._task, None
        if task is not None:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)
        self._wake_all()

    async def watch(self, keys: Iterable[str], after: int) -> AsyncGenerator[None]:
        """Wakes for changes after that revision to Leases with one of these keys. Raises WatchLost."""
        wanted, seen, lost = set(keys), after, self._lost
        watch = _KeyWatch(max(self._floor, *(self._changed.get(key, 0) for key in wanted)))
        for key in wanted:
            self._watches.setdefault(key, set()).add(watch)
        try:
            while True:
                self._check_follows(lost)
                if watch.changed_at > seen:
                    seen = watch.changed_at
                    yield
                else:
                    watch.woken.clear()
                    await watch.woken.wait()
        finally:
            for key in wanted:
                self._watches[key].discard(watch)
                if not self._watches[key]:
                    del self._watches[key]

    async def watch_groups(self, prefix: str) -> AsyncGenerator[str | None]:
        """See `AnnouncingEngine`."""
        key, names, lost = object(), set[str | None]([None]), self._lost
        self._readers[key] = (prefix, names)
        try:
            while True:
                self._check_follows(lost)
                if None in names:
                    names.clear()
                    yield None
                elif names:
                    yield names.pop()
                else:
                    await self._pulse.wait()
        finally:
            del self._readers[key]

    def _check_follows(self, lost: int) -> None:
        if not self._follows or self._lost != lost:
            raise WatchLost("the watch on the API server was lost, or this client is closed")

    def take_unused(self, count: int) -> list[UnusedLease]:
        """Hand out the oldest elections without cells or members, for deletion. UNUSED_KEPT of them stay."""
        taken: list[UnusedLease] = []
        while len(taken) < count and len(self._unused) > UNUSED_KEPT:
            unused = self._unused.pop(next(iter(self._unused)))
            if self._groups.get(unused.group, set()) <= {unused.name}:
                taken.append(unused)
        return taken

    def give_back(self, unused: UnusedLease) -> None:
        """After a deletion that failed."""
        self._unused.setdefault(unused.name, unused)

    @property
    def has_unused(self) -> bool:
        return len(self._unused) > UNUSED_KEPT

    async def reaches(self, revision: int) -> bool:
        """Whether all changes up to that revision have arrived. Waits a little, since the event of a write arrives together with
        its answer."""
        try:
            async with asyncio.timeout(EVENT_WITHIN_S):
                while self._follows and self.position < revision:
                    await self._pulse.wait()
        except TimeoutError:
            return False
        return self._follows

    def shown(self, group: str) -> Listed:
        """A group at one revision, as the stream has shown it: members, sessions, the election and the incarnation."""
        own = [self._known[name] for name in self._groups.get(hashed(group), ())]
        names = {INCARNATION, *(known.session for known in own)}
        others = [self._known[name] for name in names if name in self._known]
        return Listed(self.position, tuple(known.lease for known in (*own, *others)))

    def has_seen_newer(self, listed: Listed, position: int) -> bool:
        """Whether a list, requested at that position, shows an older version of a Lease than the stream did before. Then etcd was
        restored, even if its revision is higher."""
        if self._breaks != self._history.breaks:
            return False  # what the stream has shown is older than a restore that is known
        if listed.revision < position:
            return True
        for lease in listed.leases:
            known = self._known.get(name_of(lease))
            if known is None or uid_of(known.lease) != uid_of(lease):
                continue
            if version_of(lease) < version_of(known.lease) <= position:
                return True
        return False

    def sessions(self) -> list[Lease]:
        return [known.lease for name, known in self._known.items() if name.startswith(SESSION)]

    def lease(self, name: str) -> Lease | None:
        known = self._known.get(name)
        return None if known is None else known.lease

    @property
    def _follows(self) -> bool:
        return self._connected and not self._closed

    # --- following ------------------------------------------------------------------------------------------------

    async def _run(self, *, must_read: bool = False) -> None:
        """Most attempts begin with a list of the namespace, so the pause between them grows until a stream works."""
        backoff = Backoff(min_s=PAUSE_S_MIN, max_s=PAUSE_S_MAX)
        while True:
            lost = False
            retry_after_s = 0.0
            try:
                if must_read or self._history.breaks != self._breaks:
                    await self._relist()
                    must_read = False
                await self._follow_and_reset(backoff)
            except Gone:
                must_read = True  # the changes since are not available: read all Leases, and wake all watches
            except WatchRefused as refused:
                self._warn_once(refused)
                retry_after_s = min(refused.retry_after_s, RETRY_AFTER_S_MAX)
                lost = True
            except IncumbentError as error:
                logger.info("the watch on the API server was lost: %s", error)
                lost = True
            except Exception:
                logger.exception("the watch on the API server failed unexpectedly")
                lost = True
            if lost:
                must_read = True
                self._connected = False
                self._lost += 1
                self._wake_all()
            await sleep(max(backoff.next_s(), retry_after_s))

    async def _follow_and_reset(self, backoff: Backoff) -> None:
        """Reset the pauses if the stream has worked, however it ends."""
        loop = asyncio.get_running_loop()
        steady_at_s = loop.time() + STEADY_S
        try:
            await self._follow()
        except WatchRefused:
            steady_at_s = math.inf  # an overloaded server queues a request before it rejects it
            raise
        finally:
            if loop.time() >= steady_at_s:
                backoff.reset()
                self._is_refused = False

    def _warn_once(self, refused: WatchRefused) -> None:
        if not self._is_refused:
            logger.warning("the API server rejects watches, so changes are noticed late: %s", refused)
        self._is_refused = True

    async def _list(self) -> tuple[Listed, Recent[str, UnusedLease]]:
        """All Leases, but only FREE_KNOWN_MAX of the free elections. Raises Gone."""
        leases: list[Lease] = []
        unused = Recent[str, UnusedLease](UNUSED_KNOWN_MAX)
        cursor, free = "", 0
        while True:
            api = self._server.until(asyncio.get_running_loop().time() + LIST_TIMEOUT_S)
            page, cursor = await api.page(EVERYTHING_BUT_BLOBS, cursor)
            for lease in page.leases:
                _note_unused(unused, lease)
                free += is_free_election(lease)
                if free <= FREE_KNOWN_MAX or not is_free_election(lease):
                    leases.append(lease)
            if not cursor:
                return Listed(page.revision, tuple(leases)), unused

    async def _relist(self) -> None:
        asked_at = self._history.newest
        for _ in range(LISTS_MAX):
            with suppress(Gone):
                listed, unused = await self._list()
                break
        else:
            raise EngineUnavailable("the revision was compacted before all pages were read")
        is_older = self.has_seen_newer(listed, self.position)
        self._history.saw((incarnation_of(listed), listed.revision), asked_at, is_older=is_older)
        self._breaks = self._history.breaks
        self._known.clear()
        self._groups.clear()
        self._changed.clear()
        self._free.clear()
        for lease in listed.leases:
            self._learn(lease)
        self._unused = unused
        for lease in listed.leases:
            if self._is_abandoned(lease):
                _note_unused(unused, lease, is_abandoned=True)
        self.position = listed.revision
        self._floor = listed.revision
        self._connected = True
        for _, names in self._readers.values():
            names.add(None)
        self._wake_all()

    async def _follow(self) -> None:
        events = self._server.watch(self.position, EVERYTHING_BUT_BLOBS, seconds=WATCH_S, slack_s=SLACK_S)
        async for event in events:
            lease: dict[str, Any] = event["object"]
            revision = as_revision(lease["metadata"]["resourceVersion"])
            self.position = max(self.position, revision)
            match event["type"]:
                case "BOOKMARK":
                    continue
                case "DELETED":
                    self._forget(lease, revision)
                case _:
                    before = self._known.get(name_of(lease))
                    known = self._learn(lease)
                    if before is None or before.digest != known.digest:
                        self._touch({*known.keys, *(() if before is None else before.keys)}, revision)
                        self._announce(lease)

    def _learn(self, lease: Lease) -> _Known:
        self._observed.saw(lease)
        mine = labels(lease)
        group = (mine[IN],) if mine.get(KIND) in ("member", "election") and IN in mine else ()
        session = mine.get(OF, "") if mine.get(KIND) == "member" else ""
        name = name_of(lease)
        known = _Known(_digest(lease), (name, *group), session, lease)
        self._drop(name)
        self._known[name] = known
        for key in group:
            self._groups.setdefault(key, set()).add(name)
        _note_unused(self._unused, lease, is_abandoned=self._is_abandoned(lease))
        if is_free_election(lease):
            self._free[name] = None
            if len(self._free) > FREE_KNOWN_MAX:
                self._drop(next(iter(self._free)))
        return known

    def _is_abandoned(self, lease: Lease) -> bool:
        """Whether this is an election whose holder no longer exists, as after a claim that arrived when its member had left."""
        member, _, _ = holder_of(lease).partition("/")
        return bool(member) and member not in self._known

    def _forget(self, lease: Lease, revision: int) -> None:
        name = name_of(lease)
        known = self._drop(name)
        self._observed.forget(name)
        keys = {name, *(() if known is None else known.keys)}
        if labels(lease).get(KIND) == "election" and IN in labels(lease):
            keys.add(labels(lease)[IN])  # it may have been forgotten
        self._unused.pop(name, None)
        if labels(lease).get(KIND) == "member":
            for other in self._groups.get(labels(lease).get(IN, ""), ()):
                found = self._known[other].lease  # `take_unused` skipped it if it had this member
                _note_unused(self._unused, found, is_abandoned=self._is_abandoned(found))
        for member in self._known.values() if name.startswith(SESSION) else ():
            if member.session == name:
                keys.update(member.keys)
                self._announce(member.lease)
        self._announce(lease)
        self._touch(keys, revision)

    def _announce(self, lease: Lease) -> None:
        for prefix, names in self._readers.values():
            group = stored_group_of(lease)
            if group is not None and group.startswith(prefix):
                names.add(group if len(names) < REMEMBERED_MAX else None)

    def _drop(self, name: str) -> _Known | None:
        known = self._known.pop(name, None)
        self._free.pop(name, None)
        for key in () if known is None else known.keys[1:]:
            names = self._groups.get(key, set())
            names.discard(name)
            if not names:
                self._groups.pop(key, None)
        return known

    def _touch(self, keys: Iterable[str], revision: int) -> None:
        for key in keys:
            self._changed[key] = revision
            for watch in self._watches.get(key, ()):
                watch.wake(revision)
        if len(self._changed) > REMEMBERED_MAX:
            self._changed.clear()
            self._floor = revision
        self._wake()

    def _wake_all(self) -> None:
        for watches in self._watches.values():
            for watch in watches:
                watch.wake(self._floor)
        self._wake()

    def _wake(self) -> None:
        self._pulse.set()
        self._pulse = asyncio.Event()


def _note_unused(unused: Recent[str, UnusedLease], lease: Lease, *, is_abandoned: bool = False) -> None:
    name = name_of(lease)
    unused.pop(name, None)
    if (is_abandoned or is_free_election(lease)) and CELLS not in notes(lease) and is_only_ours(lease):
        unused[name] = UnusedLease(name, uid_of(lease), version_of(lease), labels(lease).get(IN, ""))


def _digest(lease: Lease) -> object:
    """What watches wake for: all but renewals and the note of a member's revision."""
    told = notes(lease)
    others = tuple(sorted((key, value) for key, value in told.items() if key not in (CELLS, JOINED)))
    return (
        uid_of(lease),
        others,
        hash(told.get(CELLS)),
        spec(lease, "holderIdentity"),
        spec(lease, "leaseTransitions"),
        spec(lease, "acquireTime"),
    )
