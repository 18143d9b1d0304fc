"""The engine on ZooKeeper: each method, and the module that does its work.

There are two ways to ZooKeeper. kazoo's client does all that belongs to no session of ours: reads, watches and cells (`members`,
`cell_steps`, `watches`). Connections of our own do what a session does: open, renew, join, claim and end (`sessions`, `session_members`).
kazoo cannot do that: it renews a session from its own thread whether or not the program asks for it, and opens another one in its place
when it has ended.
"""

import os
import secrets
from collections.abc import AsyncGenerator, AsyncIterator, Mapping, Sequence
from dataclasses import replace
from random import Random

from incumbent.engines.api import (
    Cell,
    CellWrite,
    Claimed,
    Guarantees,
    Member,
    Ref,
    Roster,
    Session,
    StoredGroup,
    Waiting,
)
from incumbent.engines.checked import checked
from incumbent.engines.idle import IdleTimer, timing_idleness
from incumbent.engines.trips import claim_joined
from incumbent.engines.zookeeper import cell_steps, layout, listing, members
from incumbent.engines.zookeeper.cell_steps import ZooKeeperCellStep
from incumbent.engines.zookeeper.cells import WRITER_BYTES
from incumbent.engines.zookeeper.guarantees import GUARANTEES
from incumbent.engines.zookeeper.history import remembered
from incumbent.engines.zookeeper.kazoo_connection import KazooConnection
from incumbent.engines.zookeeper.layout import NodePaths
from incumbent.engines.zookeeper.reference import ZooKeeperReference
from incumbent.engines.zookeeper.session_members import SessionMembers
from incumbent.engines.zookeeper.sessions import ZooKeeperSessions
from incumbent.engines.zookeeper.settings import ZooKeeperSettings
from incumbent.engines.zookeeper.store import ZooKeeperStore
from incumbent.engines.zookeeper.watches import GroupCursor, QueueCursor, watch_group, watch_turn
from incumbent.errors import EngineUnavailable, InvalidInput, NotFirst, OutcomeUnknown, Overloaded


@checked
@timing_idleness
class ZooKeeperEngine:
    """Usable in the event loop and the process that created it. Has one connection, and one more for each session."""

    renews_independently = True

    def __init__(self, settings: ZooKeeperSettings) -> None:
        self.store = ZooKeeperStore(
            settings, NodePaths(settings.root), KazooConnection(settings), remembered(settings)
        )
        self._sessions = ZooKeeperSessions(self.store)
        self._members = SessionMembers(self.store, self._sessions)
        self.idle = IdleTimer(self.store.kazoo.disconnect, self.store.kazoo.connect)

    @classmethod
    async def open(cls, settings: ZooKeeperSettings, *, look: bool = False) -> ZooKeeperEngine:
        """Connect, and create the engine's own nodes if they are missing. `look`: create nothing.

        Raises EngineUnavailable, NotAllowed, and with `look` InvalidInput when there is nothing to read."""
        hosts = list(settings.hosts)
        Random(os.urandom(16)).shuffle(hosts)  # so that not all processes use the first server
        engine = cls(replace(settings, hosts=tuple(hosts)))
        engine.store.only_reads = look
        try:
            await engine.store.found()
        except BaseException:
            await engine.close()
            raise
        engine.idle.start()
        return engine

    @property
    def guarantees(self) -> Guarantees:
        return GUARANTEES

    # --- sessions -------------------------------------------------------------------------------------------------

    async def open_session(self, ttl: float, request_id: str, *, release_delay: float = 0.0) -> Session:
        return await self._sessions.open(ttl, request_id, release_delay)

    async def renew(self, session: Session) -> None:
        self.store.check_open()
        await self._sessions.renew(self._reference(session.ref))

    async def end_session(self, ref: Ref) -> bool:
        """Returns True also when an answer was lost and the next attempt found the session ended: most likely the first one
        ended it."""
        self.store.owner.check()
        return await self._sessions.end(self._reference(ref))

    # --- members --------------------------------------------------------------------------------------------------

    async def join(self, session: Session, group: str, request_id: str, value: bytes) -> Member:
        self.store.check_open()
        reference = self._reference(session.ref)
        async with self.store.turn():
            member, _ = await self._members.stand(reference, group, request_id, value, None, marks=False)
        return member

    async def claim(self, member: Member, cell: str | None = None) -> Claimed | Waiting:
        self._check_member(member)
        async with self.store.turn():
            return await self._members.claim(member, cell)

    async def succeed(self, member: Member, cell: str | None = None) -> Claimed | None:
        """One round trip to one server, where a claim needs a commit. Removing a waiter's mark still needs one."""
        return await self._members.succeed(member, cell)

    async def stand(
        self, session: Session, group: str, request_id: str, value: bytes, cell: str | None = None
    ) -> tuple[Member, Claimed | Waiting]:
        self.store.check_open()
        reference = self._reference(session.ref)
        async with self.store.turn():
            member, answer = await self._members.stand(reference, group, request_id, value, cell, marks=True)
        return (member, answer) if answer is not None else await claim_joined(self, member, cell)

    async def update(self, member: Member, value: bytes) -> None:
        self._check_member(member)
        async with self.store.turn():
            await members.update(self.store, member, value)

    async def leave(self, member: Member) -> bool | None:
        unknown: OutcomeUnknown | None = None
        async with self.store.turn():
            try:
                if (removed := await self._members.leave(member)) is not None:
                    return removed
            except OutcomeUnknown as error:
                unknown = error
        try:
            removed = await self.remove(member.group, member.id, member.revision)
        except (EngineUnavailable, Overloaded) as error:
            if unknown is None:
                raise
            raise unknown from error
        return removed or (None if unknown else False)

    async def remove(self, group: str, id: str, revision: int) -> bool:  # noqa: A002  - the member's id
        """Returns True also when an answer was lost and the next attempt found the member gone. Removes candidates of other libraries too."""
        if layout.read_member(self.store.settings.layout, id) is None or "/" in id or revision <= 0:
            return False
        member = Member(group, id, revision)
        async with self.store.turn():
            removed = await members.remove(self.store, member)
        self._members.forget(member)
        return removed

    async def skip(self, group: str, id: str, revision: int) -> bool:  # noqa: A002  - the member's id
        if layout.read_member(self.store.settings.layout, id) is None or "/" in id:
            return False
        async with self.store.turn():
            return await members.skip(self.store, Member(group, id, revision))

    async def roster(self, group: str) -> Roster:
        async with self.store.turn():
            return await members.roster(self.store, group)

    def watch(self, group: str, after: object) -> AsyncIterator[None]:
        self.store.owner.check()
        match after:
            case QueueCursor():
                return watch_turn(self.store, after)
            case GroupCursor():
                return watch_group(self.store, group, after)
            case _:
                raise InvalidInput(
                    "after", "is not a valid cursor", "pass the cursor of a Waiting or a Roster"
                )

    # --- cells ----------------------------------------------------------------------------------------------------

    async def read_cell(self, group: str, name: str) -> Cell:
        async with self.store.turn():
            return await cell_steps.read_cell(self.store, group, name)

    async def write_cells(
        self, group: str, writes: Sequence[CellWrite], claimed: Claimed | None
    ) -> tuple[Cell, ...]:
        """Raises OutcomeUnknown when the answer was lost and the cells were overwritten more than once since, or pruned."""
        if claimed is not None and layout.read_member(self.store.settings.layout, claimed.member.id) is None:
            raise NotFirst(f"{claimed.member.id[:40]!r} is not a member of this engine")
        if not writes:
            return ()
        step = ZooKeeperCellStep(self.store, group, writes, claimed, secrets.token_bytes(WRITER_BYTES))
        async with self.store.turn():
            return await step.do()

    def list_groups(self, prefix: str = "") -> AsyncGenerator[Sequence[StoredGroup]]:
        return listing.list_groups(self.store, prefix)

    async def prune_group(self, group: str, cells: Mapping[str, int]) -> bool:
        async with self.store.turn():
            return await listing.prune_group(self.store, group, cells)

    def count_lost_connections(self) -> int:
        return self.store.kazoo.losses

    async def close(self) -> None:
        if self.store.closed or not self.store.owner.is_current:
            return  # closed already, or in a forked child, where the connections belong to the parent
        self.store.closed = True
        self.idle.close()
        await self._members.close()
        await self._sessions.close()
        await self.store.kazoo.close()

    def _reference(self, ref: Ref) -> ZooKeeperReference:
        reference = ZooKeeperReference.from_bytes(ref)
        if reference.root != self.store.settings.root:
            raise InvalidInput(
                "ref",
                f"belongs to the path {reference.root!r}",
                f"use it with that path, not with {self.store.settings.root!r}",
            )
        return reference

    def _check_member(self, member: Member) -> None:
        queued = layout.read_member(self.store.settings.layout, member.id)
        if queued is None or queued.session is None or "/" in member.id:
            raise members.gone(member)
