"""The engine protocol on a `RecordStore`."""

import asyncio
import math
from collections.abc import AsyncGenerator, Callable, Collection, Mapping, Sequence
from contextlib import suppress
from functools import partial
from operator import attrgetter
from typing import Final

from incumbent.engines.api import (
    Cell,
    CellWrite,
    Claimed,
    Entry,
    Guarantees,
    Member,
    Ref,
    Roster,
    Session,
    StoredGroup,
    Waiting,
    count_lost_connections,
)
from incumbent.engines.checked import checked
from incumbent.engines.idle import IdleTimer, timing_idleness
from incumbent.engines.records.cleanup import RecordCleanup
from incumbent.engines.records.groups import GroupVersion, RecordGroups
from incumbent.engines.records.model import (
    CELLS_SHARE,
    GROUPS,
    GroupRecord,
    QueuePlace,
    decoded,
    epoch_of,
    group_prefix,
    member_gone,
)
from incumbent.engines.records.polling import GroupPoller, PollCursor
from incumbent.engines.records.restores import ATTEMPTS_MAX, RecordHost, VerifiedStore, contended
from incumbent.engines.records.sessions import RecordSessions, SessionSighting
from incumbent.engines.records.store import RecordStore
from incumbent.engines.reference import Reference, session_id
from incumbent.engines.renewal_lanes import RenewalLanes
from incumbent.engines.required import HasOverdueMarks
from incumbent.engines.trips import claim_joined
from incumbent.engines.url import scheme_of
from incumbent.engines.wakeups import FRONT_MAX, SECOND_S
from incumbent.errors import (
    IncarnationChanged,
    IncumbentError,
    InvalidInput,
    MemberGone,
    NotFirst,
    SessionGone,
    VersionConflict,
)
from incumbent.ids import make_token
from incumbent.system.fork import OwningProcess

GROUPS_PER_PAGE: Final = 100
type PlaceChoice = Callable[[GroupRecord], Sequence[QueuePlace]]
EVERY_PLACE: Final[PlaceChoice] = attrgetter("places")


@checked
@timing_idleness
class RecordEngine(HasOverdueMarks[bytes]):
    """Bound to the event loop and the process that opened it. `url` goes into the references of sessions."""

    renews_independently = True

    def __init__(self, store: RecordStore, url: str, poll_s: float, host: RecordHost | None = None) -> None:
        self.store = VerifiedStore(store, host)
        self._url, self._scheme = url, scheme_of(url)
        self._sessions, self._groups = RecordSessions(self.store), RecordGroups(self.store)
        self._poller = GroupPoller(self.store, self._sessions, self._groups, poll_s)
        self._cleanup = RecordCleanup(self.store, self._sessions)
        self.overdue_marks = self._sessions.marks
        self._lanes = RenewalLanes()
        self._owner = OwningProcess()
        self.idle = IdleTimer(self._disconnect)

    @property
    def guarantees(self) -> Guarantees:
        return self.store.raw.guarantees

    def count_lost_connections(self) -> int:
        return count_lost_connections(self.store.raw)

    def _disconnect(self) -> None:
        self._cleanup.stop()
        # An outage of writes would go unnoticed now. Unlike `failed`, this doesn't delay a client that may only read.
        self.store.sightings.write_failed(self.store.host.clock.now_ns())
        self.store.raw.disconnect()

    async def close(self) -> None:
        self.idle.close()
        if not self._owner.is_current:
            return  # in a forked child, everything belongs to the parent
        self._lanes.close()
        try:
            await self._poller.close()
            await self._cleanup.close()
        finally:
            await self.store.raw.close()

    # --- sessions -------------------------------------------------------------------------------------------------

    async def open_session(self, ttl: float, request_id: str, *, release_delay: float = 0.0) -> Session:
        session = await self._sessions.open(session_id(request_id), math.ceil((ttl + release_delay) * 1e9))
        self._cleanup.session_opened()
        self._lanes.saw(ttl)
        return Session(Reference(self._scheme, session, self._url).to_bytes(), ttl)

    async def renew(self, session: Session) -> None:
        await self._lanes.run(session.ttl, partial(self._sessions.renew, self._id(session.ref)))

    async def retain(self, session: Session) -> None:
        await self._lanes.run(session.ttl, partial(self._sessions.retain, self._id(session.ref)))

    async def leave_others(self, session: Session, groups: Collection[str]) -> None:
        own, after = self._id(session.ref), b""
        step = partial(GroupRecord.without, ended={own})
        while page := (await self.store.raw.scan(GROUPS, after, GROUPS_PER_PAGE, containing=own)).records:
            after = max(page)
            for name in (decoded(found.content, GroupRecord).name for found in page.values()):
                if name not in groups:
                    await self._cleanup.note(await self._groups.change(name, step, is_idempotent=True))

    async def end_session(self, ref: Ref) -> bool:
        return await self._sessions.end(self._id(ref))

    def _id(self, ref: Ref) -> bytes:
        return Reference.from_bytes(ref, self._scheme).session

    # --- members --------------------------------------------------------------------------------------------------

    async def join(self, session: Session, group: str, request_id: str, value: bytes) -> Member:
        return (await self._stand(session, group, value, None, None))[0]

    async def stand(
        self, session: Session, group: str, request_id: str, value: bytes, cell: str | None = None
    ) -> tuple[Member, Claimed | Waiting]:
        return await self._stand(session, group, value, cell, self.store.run)

    async def _stand(
        self, session: Session, group: str, value: bytes, cell: str | None, run: bytes | None
    ) -> tuple[Member, Claimed | Waiting]:
        own = self._id(session.ref)
        stored = await self._groups.change(
            group, lambda before: before.joined(own, value, run), is_idempotent=True
        )
        mine = next(place for place in stored.group.places if place.session == own)
        member = Member(group, mine.id, mine.revision)
        try:
            return await claim_joined(self, member, cell)
        except MemberGone:
            if await self._sessions.live([own]):
                raise
            raise SessionGone("the session has ended") from None
        except IncarnationChanged:
            with suppress(IncumbentError):  # or the member would block the queue until its session expires
                await self.leave(member)
            raise

    async def claim(self, member: Member, cell: str | None = None) -> Claimed | Waiting:
        """A first member stays first. Its session is read after the group, so it was alive when the member was first."""
        stored, live = await self._without_ended(member.group, lambda it: it.near(member.revision), member)
        await self.store.share_loss(stored.view)
        self.store.check(stored.view)
        group = stored.group
        if (mine := group.find(member)) is None:
            raise member_gone(member)
        seen = live[mine.session]
        self._sessions.check(seen)
        if epoch_of(mine.revision) < seen.view.meta.epoch:
            raise IncarnationChanged("another server has taken over since this member joined")
        self._sessions.claimed(member, seen, is_far_back=mine not in group.places[: FRONT_MAX + 1])
        if mine is group.places[0]:
            if mine.skippable_in is not None:  # this swap or that of a skip fails
                step = partial(GroupRecord.claimed, member=member)
                after = await self._groups.change(member.group, step, is_idempotent=True)
                if after.group.find(member) is None or after.view.place != stored.view.place:
                    return await self.claim(member, cell)  # which raises the error that applies
                group = after.group
            token = make_token(seen.view.meta.incarnation, mine.revision)
            return Claimed(member, token, None if cell is None else group.cell(cell))
        near = group.near(member.revision)
        cursor = self._poller.cursor(stored, near, member.revision)
        return Waiting(near[-2].id, cursor, None, is_polled=True, is_distant=len(near) > 2)

    async def update(self, member: Member, value: bytes) -> None:
        await self.claim(member)
        await self._groups.change(member.group, lambda before: before.updated(member, value))

    async def leave(self, member: Member) -> bool | None:
        self._sessions.near.pop(member, None)
        stored = await self._groups.change(
            member.group, lambda before: before.left(member), is_idempotent=True
        )
        await self._cleanup.note(stored)
        return stored.changed

    async def remove(self, group: str, id: str, revision: int) -> bool:  # noqa: A002  - the member's id
        member = Member(group, id, revision)
        stored, _ = await self._without_ended(group, lambda found: found.near(revision))
        if stored.group.find(member) is None:
            return False
        await self.leave(member)
        return True

    async def skip(self, group: str, id: str, revision: int) -> bool:  # noqa: A002  - the member's id
        member, store = Member(group, id, revision), self.store
        store.check((await self._groups.read(group, to_write=True))[0].view)
        stored = await self._groups.change(
            group, lambda found: found.skipped(member, store.run), run=store.run
        )
        await self._cleanup.note(stored)
        return bool(stored.changed)

    async def roster(self, group: str) -> Roster:
        stored, live = await self._read(group, EVERY_PLACE)
        places = [place for place in stored.group.places if place.session in live]
        skippable = partial(stored.group.above(stored.view.meta.floor).is_skippable, run=self.store.run)
        left_s = {session: self._sessions.expires_in(seen) for session, seen in live.items()}
        entries = tuple(
            Entry(
                p.id, p.revision, p.value, ours=True, expires_in=left_s[p.session], is_skippable=skippable(p)
            )
            for p in places
        )
        token = make_token(live[places[0].session].record.era[0], places[0].revision) if places else None
        return Roster(
            self._poller.cursor(stored, places), entries, token, self.store.wait_left_s(stored.view)
        )

    async def watch(self, group: str, after: object) -> AsyncGenerator[None]:
        if not isinstance(after, PollCursor) or after.group != group:
            raise InvalidInput("after", "is not a valid cursor", "pass the cursor of a Waiting or a Roster")
        cursor, due_s = after, None
        while True:
            before = cursor
            with suppress(TimeoutError):
                async with asyncio.timeout_at(due_s):
                    cursor = await self._poller.changed(cursor)
            if cursor is before or cursor.wakes_after(before):
                due_s = None
                yield
            elif len(cursor.members) == 2 < len(before.members):  # it has become second
                due_s = asyncio.get_running_loop().time() + SECOND_S

    async def _read(
        self, name: str, choose: PlaceChoice, *, to_write: bool = False
    ) -> tuple[GroupVersion, dict[bytes, SessionSighting]]:
        """Read the group, and the live sessions of the chosen places. If the cache predicts them, that is one request."""
        cached = self._groups.cache.get(name)
        expected = [place.session for place in choose(cached.group)] if cached else []
        stored, reading = await self._groups.read(name, expected, to_write=to_write)
        sessions = [place.session for place in choose(stored.group)]
        return stored, await self._sessions.live(sessions, reading, to_write=to_write, is_wanted=True)

    async def _without_ended(
        self, name: str, choose: PlaceChoice, claims: Member | None = None
    ) -> tuple[GroupVersion, dict[bytes, SessionSighting]]:
        """Like `_read`, after removing members whose sessions have ended. That swap defeats their writes in flight."""
        for _ in range(ATTEMPTS_MAX):
            stored, live = await self._read(name, choose, to_write=True)
            if all(place.session in live for place in choose(stored.group)):
                return stored, live
            sessions = [place.session for place in stored.group.places]
            if len(sessions) > len(choose(stored.group)):
                live = await self._sessions.live(sessions, to_write=True)  # many may have ended together
            step = partial(GroupRecord.without, ended=set(sessions) - live.keys(), claims=claims)
            await self._cleanup.note(await self._groups.change(name, step, is_idempotent=True))
        raise contended()

    # --- cells ----------------------------------------------------------------------------------------------------

    async def read_cell(self, group: str, name: str) -> Cell:
        stored, _ = await self._groups.read(group)
        return stored.group.cell(name)

    async def write_cells(
        self, group: str, writes: Sequence[CellWrite], claimed: Claimed | None
    ) -> tuple[Cell, ...]:
        guard = None if claimed is None else claimed.member
        if guard is not None:
            try:
                await self.claim(guard)
            except MemberGone as error:
                raise NotFirst(str(error)) from error
        limit = int(self.store.raw.record_bytes_max * CELLS_SHARE)

        def write(before: GroupRecord) -> GroupRecord:
            after = before.written(writes, guard)
            if (size := _cell_bytes(after)) > limit and size > _cell_bytes(before):
                problem = f"would bring the cells of {group!r} to {size} bytes"
                raise InvalidInput("value", problem, f"use at most {limit} bytes for them all")
            return after

        stored = await self._groups.change(group, write)
        return tuple(stored.group.cell(each.name) for each in writes)

    # --- all groups -----------------------------------------------------------------------------------------------

    async def list_groups(self, prefix: str = "") -> AsyncGenerator[Sequence[StoredGroup]]:
        await self.store.read()
        after = b""
        while page := (await self.store.raw.scan(group_prefix(prefix), after, GROUPS_PER_PAGE)).records:
            after = max(page)
            groups = (decoded(found.content, GroupRecord) for found in page.values())
            if used := [each for each in groups if each.name.startswith(prefix) and not each.is_empty]:
                yield [StoredGroup(each.name, tuple(each.cells)) for each in used]

    async def prune_group(self, group: str, cells: Mapping[str, int]) -> bool:
        await self._without_ended(group, EVERY_PLACE)
        try:
            stored = await self._groups.change(group, lambda before: before.pruned(cells))
        except VersionConflict:
            return False
        await self._cleanup.note(stored)
        return True


def _cell_bytes(group: GroupRecord) -> int:
    return sum(len(name.encode()) + len(value or b"") for name, (value, _) in group.cells.items())
