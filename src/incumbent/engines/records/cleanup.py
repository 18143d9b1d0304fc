"""Deletes empty groups, and the groups and sessions that crashed processes have left.

Deletions are batched. The floor is raised first, so that tokens still rise when a name is used again.
"""

import asyncio
import logging
from collections.abc import Mapping
from contextlib import suppress
from contextvars import Context
from functools import partial
from typing import Final

from incumbent.engines.records.groups import GroupVersion
from incumbent.engines.records.model import (
    GROUPS,
    SESSIONS,
    GroupRecord,
    SessionRecord,
    decoded,
    group_key,
)
from incumbent.engines.records.restores import VerifiedStore
from incumbent.engines.records.sessions import RecordSessions
from incumbent.engines.records.store import VersionedRecord
from incumbent.errors import EngineUnavailable, IncumbentError, OutcomeUnknown
from incumbent.system.tasks import start_task
from incumbent.system.unmocked import sleep
from incumbent.text import get_logger

logger = get_logger(__name__)

BATCH: Final = 256
"""Groups that are deleted together, and records in one page of a patrol."""
PATROL_EVERY_S: Final = 60.0
PATROLLERS_MAX: Final = 8
"""With more live sessions than this, their clients patrol less often, so that together they read no more."""
PAGES_PER_PATROL_MAX: Final = 64
SCANNED_BYTES_MAX: Final = 32 * 1024
"""A patrol skips larger groups. They almost always have cells, and stay anyway."""
RETRY_S: Final = 0.5
CLOSE_TIMEOUT_S: Final = 1.0


class RecordCleanup:
    def __init__(self, store: VerifiedStore, sessions: RecordSessions) -> None:
        self._store, self._sessions = store, sessions
        self._empty: dict[bytes, tuple[bytes, int]] = {}  # the version and revision of each group
        self._after = {SESSIONS: b"", GROUPS: b""}  # where the next patrol continues
        self._tasks: list[asyncio.Task[None]] = []
        self._opened = asyncio.Event()
        self._patrol_s: float | None = None  # when the next one is due
        self._live = 0  # sessions that the last one found

    def session_opened(self) -> None:
        """Only clients with a session clean up in the background."""
        self._opened.set()
        look = partial(
            self._sessions.marks.look_forever, self._sessions.look_for_overdue, self._store.host.rng
        )
        self._tasks = self._tasks or [
            start_task(self._patrol_forever(), name="incumbent-patrol", context=Context()),
            start_task(self._expire_forever(), name="incumbent-expiry", context=Context()),
            start_task(look(), name="incumbent-overdue", context=Context()),
        ]

    def stop(self) -> None:
        """Do nothing in the background until the next session is opened."""
        while self._tasks:
            self._tasks.pop().cancel()

    async def note(self, stored: GroupVersion) -> None:
        """Call after a change that may have emptied the group. The caller that fills a batch waits for its deletion."""
        if stored.group.is_empty and stored.version is not None:
            self._empty[group_key(stored.group.name)] = (stored.version, stored.group.revision)
            if len(self._empty) >= BATCH:
                await self.sweep()

    async def sweep(self, level: int = logging.WARNING) -> None:
        """Delete the groups that this client has emptied. After an error they are left to a patrol."""
        empty, self._empty = self._empty, {}
        try:
            await self._delete(empty)
        except IncumbentError as error:
            logger.log(level, "could not delete the records of unused names: %s", error)

    async def patrol(self) -> None:
        """Examine one page of each kind, and further ones for as long as there is something to delete."""
        await self.sweep(logging.INFO)
        for prefix, clean in ((SESSIONS, self._clean_sessions), (GROUPS, self._clean_groups)):
            for _ in range(PAGES_PER_PATROL_MAX):
                page = (
                    await self._store.raw.scan(prefix, self._after[prefix], BATCH, SCANNED_BYTES_MAX)
                ).records
                self._after[prefix] = max(page) if len(page) == BATCH else b""
                if not page or not await clean(page) or not self._after[prefix]:
                    break

    async def close(self) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        with suppress(TimeoutError):
            async with asyncio.timeout(CLOSE_TIMEOUT_S):
                await self.sweep(logging.INFO)

    async def _expire_forever(self) -> None:
        """A client ends its own expired sessions, so that a newcomer need not watch them for another TTL."""
        while True:
            self._opened.clear()
            try:
                left_s = await self._sessions.expire_own()
            except IncumbentError as error:
                logger.info("could not end an expired session: %s", error)
                left_s = 0
            with suppress(TimeoutError):
                async with asyncio.timeout(RETRY_S if left_s == 0 else left_s):
                    await self._opened.wait()

    async def _patrol_forever(self) -> None:
        now_s = asyncio.get_running_loop().time
        while True:
            if self._patrol_s is None:
                pause_s = self._store.host.rng.uniform(PATROL_EVERY_S / 2, PATROL_EVERY_S)
                self._patrol_s = now_s() + pause_s * max(1, self._live / PATROLLERS_MAX)
            await sleep(self._patrol_s - now_s())
            self._patrol_s = None
            try:
                await self.patrol()
            except IncumbentError as error:
                level = (
                    logging.INFO
                    if isinstance(error, (EngineUnavailable, OutcomeUnknown))
                    else logging.WARNING
                )
                logger.log(level, "could not clean up after crashed processes: %s", error)

    async def _clean_sessions(self, page: Mapping[bytes, VersionedRecord]) -> bool:
        """One patrol observes a session, and a later one ends it if it is unchanged."""
        sessions = {key: decoded(found.content, SessionRecord).id for key, found in page.items()}
        if unopened := {key: page[key].version for key, session in sessions.items() if not session}:
            view = (await self._store.read(to_write=True)).view
            await self._store.raw.delete(view.server, unopened)  # a client that is opening one starts again
        live = await self._sessions.live([*filter(None, sessions.values())], to_write=True)
        self._live = sum(self._sessions.expires_in(seen) is None for seen in live.values())
        return len(live) < len(page)

    async def _clean_groups(self, page: Mapping[bytes, VersionedRecord]) -> bool:
        groups = {key: decoded(found.content, GroupRecord) for key, found in page.items() if found.content}
        groups = {key: group for key, group in groups.items() if not group.cells}
        sessions = dict.fromkeys(place.session for group in groups.values() for place in group.places)
        live = await self._sessions.live(sessions, to_write=True)
        unused = {
            key: (page[key].version, group.revision)
            for key, group in groups.items()
            if not any(place.session in live for place in group.places)
        }
        await self._delete(unused)
        return bool(unused)

    async def _delete(self, groups: Mapping[bytes, tuple[bytes, int]]) -> None:
        if groups:
            view = await self._store.raise_floor(max(revision for _, revision in groups.values()))
            await self._store.raw.delete(view.server, {key: version for key, (version, _) in groups.items()})
