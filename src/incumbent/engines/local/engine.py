"""The local engine: runs SQLite on a thread of its own, so that the event loop never blocks."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final, TypeVar

from incumbent.engines.api import Cell, CellWrite, Claimed, Guarantees, Member, Ref, Roster, Session, Waiting
from incumbent.engines.checked import checked
from incumbent.engines.local.boot import Boot, this_boot
from incumbent.engines.local.directory import refuse_directory_of_others, remove_temporary
from incumbent.engines.local.guarantees import GUARANTEES
from incumbent.engines.local.holder import HolderProcess
from incumbent.engines.local.reference import LocalReference
from incumbent.engines.local.reopening_store import ReopeningStore
from incumbent.engines.local.store import GroupPeek, LocalStore
from incumbent.engines.local.wakeups import WakeupSocket, mark_of
from incumbent.errors import EngineUnavailable, InvalidInput, Overloaded, WatchLost
from incumbent.system.clock import BoottimeClock
from incumbent.system.fork import OwningProcess
from incumbent.system.threads import DaemonExecutor

T = TypeVar("T")
INBOX_MAX: Final = 1024
"""Calls that may wait for that thread."""
LOOK_EVERY_S: Final = 5.0
"""A watch looks at least this often: a deleted directory sends no wake-up."""


@dataclass(slots=True, eq=False)
class GroupsChanged:
    """One wake-up."""

    told: asyncio.Event = field(default_factory=asyncio.Event)
    changed: Mapping[int, int] = field(default_factory=dict)
    """The revision at which a group changed, by the group's mark, if the wake-up names it."""


@checked
class LocalEngine:
    """Bound to the event loop and the process that opened it."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._thread = DaemonExecutor(1, "incumbent-local")
        self._owner = OwningProcess()
        self._store: ReopeningStore | None = None
        self._removed_at_end: Path | None = None
        self._holder = HolderProcess.this_process()
        self._clock = BoottimeClock()
        self._wakeup_socket: WakeupSocket | None = None
        self._openings = 0  # rises when the directory was deleted and opened again: older watches are lost
        self._news = GroupsChanged()  # set and replaced at every wake-up
        self._pending = 0

    @classmethod
    async def open(
        cls,
        directory: Path,
        *,
        busy_timeout_s: float = 5.0,
        boot: Boot | None = None,
        look: bool = False,
        remove: bool = False,
        detect_death: bool = True,
    ) -> LocalEngine:
        """Open the directory, or create it. `look`: raise NeverUsed instead of creating it. `remove`: delete it on close.
        `boot` is for tests."""
        engine = cls(asyncio.get_running_loop())
        engine._holder = replace(engine._holder, detectable=detect_death)
        engine._removed_at_end = directory if remove else None
        engine._store = ReopeningStore(
            directory,
            now_ns=engine._clock.now_ns,
            boot=this_boot() if boot is None else boot,
            holder=engine._holder,
            busy_timeout_s=busy_timeout_s,
            on_open=engine._on_open,
            look=look,
        )
        try:
            await engine._call(lambda _: None)
        except BaseException:
            await engine.close()
            raise
        return engine

    @property
    def guarantees(self) -> Guarantees:
        return replace(GUARANTEES, detects_process_death=self._holder.detectable)

    async def open_session(self, ttl: float, request_id: str, *, release_delay: float = 0.0) -> Session:
        def act(store: LocalStore) -> Session:
            refuse_directory_of_others(store.directory)
            return store.open_session(ttl, request_id, release_delay)

        return await self._call(act)

    async def renew(self, session: Session) -> None:
        secret = LocalReference.from_bytes(session.ref).secret
        await self._call(lambda store: store.renew(secret))

    async def end_session(self, ref: Ref) -> bool:
        reference = LocalReference.from_bytes(ref)
        return await self._call(lambda store: store.end_session(reference))

    async def join(self, session: Session, group: str, request_id: str, value: bytes) -> Member:
        secret = LocalReference.from_bytes(session.ref).secret
        return await self._call(lambda store: store.join(secret, group, value))

    async def claim(self, member: Member, cell: str | None = None) -> Claimed | Waiting:
        return await self._call(lambda store: store.claim(member, cell))

    async def stand(
        self, session: Session, group: str, request_id: str, value: bytes, cell: str | None = None
    ) -> tuple[Member, Claimed | Waiting]:
        secret = LocalReference.from_bytes(session.ref).secret
        return await self._call(lambda store: store.stand(secret, group, value, cell))

    async def update(self, member: Member, value: bytes) -> None:
        await self._call(lambda store: store.update(member, value))

    async def leave(self, member: Member) -> None:
        await self._call(lambda store: store.remove(member))

    async def remove(self, group: str, id: str, revision: int) -> bool:  # noqa: A002  - the member's id
        member = Member(group, id, revision)
        return await self._call(lambda store: store.remove(member))

    async def roster(self, group: str) -> Roster:
        return await self._call(lambda store: store.roster(group))

    async def read_cell(self, group: str, name: str) -> Cell:
        return await self._call(lambda store: store.read_cell(group, name))

    async def write_cells(
        self, group: str, writes: Sequence[CellWrite], claimed: Claimed | None
    ) -> tuple[Cell, ...]:
        return await self._call(lambda store: store.write_cells(group, writes, claimed))

    async def close(self) -> None:
        desk, self._store = self._store, None
        if desk is None or not self._owner.is_current:
            return  # closed already, or in a forked child, where everything belongs to the parent
        self._take_wakeup_socket(None)
        self._wake()
        await asyncio.shield(self._loop.run_in_executor(self._thread, desk.close))
        if self._removed_at_end is not None:
            remove_temporary(self._removed_at_end)
        self._thread.shutdown(wait=False)

    # --- watching -------------------------------------------------------------------------------------------------

    async def watch(self, group: str, after: object) -> AsyncGenerator[None, None]:
        """Woken by datagrams from other processes, by the death of a member's process in front, and by the end of a session's time."""
        if not isinstance(after, int):
            raise InvalidInput("after", "is not a cursor", "pass the one of a Waiting or a Roster")
        seen, openings, mark = after, self._openings, mark_of(group)
        while True:
            news = self._news  # before looking, so that no change is missed
            try:
                peek = await self._call(lambda store: store.peek(group))
            except EngineUnavailable as error:
                raise WatchLost(f"the watch cannot go on: {error}") from error
            if self._openings != openings:
                raise WatchLost("the directory was deleted and created again")
            if peek.changed_at > seen:
                seen = peek.changed_at
                yield
                continue
            await self._wait(news, peek)
            told = news.changed.get(mark, 0)
            if told > seen and self._openings == openings:
                seen = told
                yield  # without a look here: the caller reads the group

    async def _wait(self, news: GroupsChanged, peek: GroupPeek) -> None:
        """Wait for a wake-up, the death of a member's process in front, the next end of a session, or `LOOK_EVERY_S`."""
        limit_s = LOOK_EVERY_S
        if peek.next_end_ns is not None:
            limit_s = min(limit_s, max(0.0, (peek.next_end_ns - self._clock.now_ns()) / 1e9))
        pidfds = list[int]()
        try:
            for holder in peek.holders:
                if (pidfd := holder.open_pidfd(self._holder.namespace)) is not None:
                    pidfds.append(pidfd)
                    self._loop.add_reader(pidfd, self._on_death, pidfd)
            async with asyncio.timeout(limit_s):
                await news.told.wait()
        except (TimeoutError, ProcessLookupError):
            return
        finally:
            for pidfd in pidfds:
                self._loop.remove_reader(pidfd)
                os.close(pidfd)

    def _on_death(self, pidfd: int) -> None:
        self._loop.remove_reader(pidfd)  # it stays readable for ever
        self._wake()

    def _on_mail(self) -> None:
        self._wake(None if self._wakeup_socket is None else self._wakeup_socket.drain())

    def _wake(self, changed: Mapping[int, int] | None = None) -> None:
        news, self._news = self._news, GroupsChanged()
        news.changed = changed or {}
        news.told.set()

    # --- the thread -----------------------------------------------------------------------------------------------

    async def _call(self, act: Callable[[LocalStore], T]) -> T:
        """Run `act` on the thread. If the caller is cancelled, `act` still runs completely or not at all."""
        self._owner.check()
        desk = self._store
        if desk is None:
            raise EngineUnavailable("this engine is closed")
        if self._pending >= INBOX_MAX:
            raise Overloaded(f"{INBOX_MAX} calls are waiting for the disk")
        self._pending += 1
        future = self._loop.run_in_executor(self._thread, desk.run, act)
        future.add_done_callback(self._done)
        return await future

    def _done(self, _: asyncio.Future[T]) -> None:
        self._pending -= 1

    def _on_open(self, wakeup_socket: WakeupSocket) -> None:
        """Called on the thread, each time the directory was opened."""
        self._loop.call_soon_threadsafe(self._take_wakeup_socket, wakeup_socket)

    def _take_wakeup_socket(self, wakeup_socket: WakeupSocket | None) -> None:
        if self._wakeup_socket is not None:
            self._loop.remove_reader(self._wakeup_socket)
            self._wakeup_socket.close()
        if wakeup_socket is not None and self._store is None:
            wakeup_socket.close()  # the engine was closed in the meantime
            wakeup_socket = None
        self._wakeup_socket = wakeup_socket
        if wakeup_socket is not None:
            self._openings += 1
            self._loop.add_reader(wakeup_socket, self._on_mail)
            self._wake()
