"""The engine on an etcd: sends the transactions that `members` and `transactions.cells` make, and retries lost answers.

All requests but a write of cells are idempotent, so a lost answer is asked for again. After a write of cells the cells are read: they
show whether it was done. Where they cannot, the outcome stays unknown.
"""

import hashlib
import secrets
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, aclosing
from functools import partial
from typing import Final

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
from incumbent.engines.call_queue import CallQueue
from incumbent.engines.checked import checked
from incumbent.engines.etcd import listing
from incumbent.engines.etcd.budget import SessionBudgets
from incumbent.engines.etcd.gateway import CALLS_MAX, Gateway
from incumbent.engines.etcd.guarantees import GUARANTEES
from incumbent.engines.etcd.history import EtcdHistory, HistoryMark
from incumbent.engines.etcd.layout import EtcdLayout, lease_for, lease_of, member_id
from incumbent.engines.etcd.leases import SessionLeases
from incumbent.engines.etcd.marks import LeftMarks
from incumbent.engines.etcd.members import Groups, incarnation_of
from incumbent.engines.etcd.reference import EtcdReference
from incumbent.engines.etcd.settings import EtcdSettings
from incumbent.engines.etcd.store import EtcdStore
from incumbent.engines.etcd.watches import EtcdWatches
from incumbent.engines.etcd.wire import ANY_KEY
from incumbent.engines.idle import IdleTimer, timing_idleness
from incumbent.engines.password import PasswordFunction
from incumbent.engines.transactions.cells import WRITER_BYTES, CellStep, as_cell
from incumbent.engines.transactions.distant import DistantMembers
from incumbent.engines.transactions.lost_answers import settle, until_known
from incumbent.engines.transactions.members import WaitCursor, member_gone, raised_since, skipped, updated
from incumbent.engines.transactions.waiters import Waiters
from incumbent.engines.trips import claim_joined
from incumbent.errors import (
    EngineUnavailable,
    IncarnationChanged,
    InvalidInput,
    NotAllowed,
    NotFirst,
    OutcomeUnknown,
    Overloaded,
    ProtocolViolation,
    SessionGone,
    VersionConflict,
)
from incumbent.ids import LeaseId, Revision
from incumbent.kv.api import (
    NO_LEASE,
    Compare,
    Condition,
    Is,
    KvResultCode,
    OperationResult,
    PutKey,
    Range,
    Result,
    Txn,
)
from incumbent.system.fork import OwningProcess

LEASE_IDS_MAX: Final = 4
"""Lease ids that are tried for one session. Finding even one taken by another session is next to impossible."""
STEP_BYTES_MAX: Final = 1 << 20
"""Of all values in one step. By default an etcd takes requests of 1.5 MiB, counted without base64."""
JOINS_MAX: Final = 8
"""Attempts at a join. It is repeated when the session has left the group in the meantime."""
WHOLE_S: Final = 1e-6
"""Tolerance for rounding when checking for whole seconds."""


@checked
@timing_idleness
class EtcdEngine:
    """Usable in the event loop and the process that created it. Closes its gateway."""

    renews_independently = True

    def __init__(self, gateway: Gateway, layout: EtcdLayout, call_timeout_s: float) -> None:
        self._gateway = gateway
        self._history = gateway.history
        self._store = EtcdStore(gateway)
        self._layout = layout
        self._leases = SessionLeases(self._store, layout, call_timeout_s)
        self._groups = Groups(layout)
        self._distant = DistantMembers(layout.incarnation_key, self._read)
        self._waiters = Waiters(self._distant)
        self._watches = EtcdWatches(gateway, Range(layout.incarnation_key), Range(*layout.everything))
        self._calls = CallQueue(CALLS_MAX)  # calls for sessions bypass it
        self._marks = LeftMarks()
        self._budgets = SessionBudgets()
        self._call_timeout_s = call_timeout_s
        self._owner = OwningProcess()
        self.idle = IdleTimer(gateway.close_idle)

    @classmethod
    async def open(
        cls,
        settings: EtcdSettings,
        layout: EtcdLayout,
        call_timeout_s: float,
        password_function: PasswordFunction | None = None,
    ) -> EtcdEngine:
        """Raises EngineUnavailable when no member with a quorum behind it answers, NotAllowed."""
        engine = cls(Gateway(settings, EtcdHistory(), layout.root), layout, call_timeout_s)
        try:
            mark = engine._history.mark()
            result = await engine._read(Txn(then=(Range(layout.incarnation_key),)))
            engine._see_incarnation(mark, result.results[0])
        except BaseException:
            await engine.close()
            raise
        if password_function is not None:
            # Only for later logins: `settings` has the result that was just fetched for the first one.
            engine._gateway.login.password = password_function
        engine.idle.start()
        return engine

    @property
    def guarantees(self) -> Guarantees:
        return GUARANTEES

    # --- sessions -------------------------------------------------------------------------------------------------

    async def open_session(self, ttl: float, request_id: str, *, release_delay: float = 0.0) -> Session:
        """`ttl` and `release_delay` must add up to whole seconds, because etcd's leases have whole seconds."""
        total_s = _whole(ttl, release_delay)
        self._check_open()
        mark = hashlib.sha256(request_id.encode(errors="surrogatepass")).hexdigest().encode()
        for number in range(LEASE_IDS_MAX):
            lease = lease_for(request_id, number)
            ref = EtcdReference(
                self._history.cluster, lease, self._gateway.settings, self._layout.root
            ).to_bytes()
            if await self._grant(lease, total_s, mark):
                break
        else:
            raise EngineUnavailable(f"all {LEASE_IDS_MAX} lease ids that were tried are already in use")
        try:
            # The lease may be that of an earlier attempt, with less than its full time left.
            await self._extend(lease, total_s)
        except (EngineUnavailable, Overloaded) as error:
            raise OutcomeUnknown(
                "the session was opened, but then the connection to etcd was lost"
            ) from error
        return Session(ref, ttl)

    async def _grant(self, lease: LeaseId, total_s: int, mark: bytes) -> bool:
        """Create the lease and the session's key, or find those of an earlier attempt. Returns False when another session has the id,
        which the session's key shows."""
        term = self._history.term
        granted, _ = await until_known(
            lambda left_s: self._store.grant(lease, total_s, timeout=left_s), self._call_timeout_s
        )
        if granted == total_s:
            self._leases.granted(lease, min(term, self._history.term))  # lower after a restore
        if granted in (None, total_s):
            try:
                if not await self._take(lease, b"%b %d" % (mark, total_s)):
                    return False
            except NotAllowed:
                await self._revoke(lease)
                raise
            if granted is None:  # an earlier attempt created it, perhaps with another TTL
                granted = await self._store.granted(lease, timeout=self._call_timeout_s)
        if granted == 0:  # the lease no longer exists
            raise EngineUnavailable("the session ended while it was being opened")
        if granted != total_s:
            await self._revoke(lease)
            raise InvalidInput(
                "ttl",
                f"plus release_delay is {total_s} s, but etcd granted a lease of {granted} s",
                f"use at least {granted} s",
            )
        return True

    async def _take(self, lease: LeaseId, value: bytes) -> bool:
        """Put the session's key under its lease. Returns False when the key of another session is there.

        It also asks for the right to delete, so that a client that could join a group, but not leave it, gets no session.
        """
        key = self._layout.session_key(lease)
        command = Txn(
            conditions=(Condition(key, Compare.CREATE, Is.EQUAL, 0),),
            then=(PutKey(key, value, lease), self._layout.idle(lease)),
            orelse=(Range(key),),
        )
        result, _ = await self._submit(command, free=_look(command))
        if result.code is KvResultCode.LEASE_NOT_FOUND:
            raise EngineUnavailable("the session ended while it was being opened")
        if result.succeeded:
            return True
        (found,) = result.results[0].kvs
        if found.value == value:
            return True
        if found.value.split()[:1] == value.split()[:1]:
            raise InvalidInput(
                "request_id", "was already used for a session with a different ttl", "use a new request id"
            )
        return False

    async def renew(self, session: Session) -> None:
        """Raises IncarnationChanged when the incarnation was raised since the session was opened, or must be raised now."""
        mark = self._history.mark()
        try:
            opened, incarnation = await self._extend(self._reference(session.ref).lease, session.ttl)
        except SessionGone:
            self._history.check()  # another request may have noticed the restore that took the session
            raise
        self._see_incarnation(mark, incarnation)
        if raised_since(incarnation, opened) or self._history.is_over(opened):
            raise IncarnationChanged(
                "the session was opened before the incarnation was raised or a backup was restored"
            )

    async def _extend(self, lease: LeaseId, ttl_s: float) -> tuple[int, OperationResult]:
        """Returns the revision at which the session was opened, and the incarnation. Raises SessionGone."""
        self._check_open()
        try:
            return await self._leases.renew(lease, ttl_s)
        except SessionGone:
            self._forget(lease)
            raise

    async def end_session(self, ref: Ref) -> bool:
        """Returns True also when an answer was lost and the next attempt found the session ended: most likely the first one
        ended it."""
        try:
            reference = self._reference(ref)
        except IncarnationChanged:
            return False
        self._check_open()
        ended, asked_before = await until_known(
            lambda left_s: self._leases.end(reference, timeout=left_s), self._call_timeout_s
        )
        self._forget(reference.lease)
        return ended or asked_before

    def _forget(self, lease: LeaseId) -> None:
        self._marks.forget(lease)
        self._budgets.forget(lease)

    async def _revoke(self, lease: LeaseId) -> None:
        await until_known(lambda left_s: self._store.revoke(lease, timeout=left_s), self._call_timeout_s)

    # --- members --------------------------------------------------------------------------------------------------

    async def join(self, session: Session, group: str, request_id: str, value: bytes) -> Member:
        lease = self._reference(session.ref).lease
        member, _ = await self._join(
            lease, group, value, lambda since, under: self._groups.join(lease, group, value, since, under)
        )
        return member

    async def claim(self, member: Member, cell: str | None = None) -> Claimed | Waiting:
        _lease_of(member)
        answer = await self._waiters.claim(member, partial(self._claim, member, cell))
        self._check_since(member)
        return answer

    async def _claim(self, member: Member, cell: str | None, *, unmarks: bool) -> Claimed | Waiting | None:
        mark, asked = self._history.mark(), self._groups.claim(member, cell, unmarks=unmarks)
        if unmarks:
            async with self._turn():
                result, _ = await self._submit(asked)
        else:
            result = await self._read(asked)
        self._see_incarnation(mark, result.results[-1])  # the last one, whichever branch was taken
        self._check_since(member)
        return self._groups.claimed(member, result)

    async def stand(
        self, session: Session, group: str, request_id: str, value: bytes, cell: str | None = None
    ) -> tuple[Member, Claimed | Waiting]:
        """One round trip, unless the session is a member already."""
        lease = self._reference(session.ref).lease
        mark = self._history.mark()
        member, result = await self._join(
            lease,
            group,
            value,
            lambda since, under: self._groups.stand(
                lease, group, value, since, under, cell, may_mark=self._budgets.may_mark(lease)
            ),
        )
        if not result.succeeded:  # the session was a member already
            return await claim_joined(self, member, cell)
        try:
            self._see_incarnation(mark, result.results[-1])
            claimed = self._groups.stood(member, result)
        except ProtocolViolation:
            await self.leave(member)  # the caller never learns of this member, so it could not leave
            raise
        if claimed is None:
            return await claim_joined(self, member, cell)
        return member, self._distant.remember(member, claimed)

    async def _join(
        self, lease: LeaseId, group: str, value: bytes, command: Callable[[int, LeaseId], Txn]
    ) -> tuple[Member, Result]:
        """`command` makes the transaction for a revision and the session's current lease. A leave after that revision makes the join void."""
        self._marks.joining(lease)
        size = len(self._layout.member_key(group, member_id(lease))) + len(value)
        async with self._turn():
            with self._budgets.joining(lease, group, size):
                since = self._history.revision  # at least that of each leave of this client that was answered
                under = self._leases.current(lease)
                for _ in range(JOINS_MAX):
                    asked = command(since, under)
                    result, _ = await self._submit(asked, free=_look(asked))
                    joined = self._groups.joined(lease, group, result)
                    if isinstance(joined, Member):
                        return joined, result
                    since, under = result.revision, joined
                raise EngineUnavailable("the session left the group during each attempt to join")

    async def update(self, member: Member, value: bytes) -> None:
        _lease_of(member)
        async with self._turn():
            result, _ = await self._submit(self._groups.update(member, value))
        updated(member, result)

    async def leave(self, member: Member) -> bool | None:
        return await self._remove(member.group, member.id, member.revision)

    async def remove(self, group: str, id: str, revision: int) -> bool:  # noqa: A002  - the member's id
        """Returns True also when an answer was lost and the next attempt found the member gone.

        Removes candidates of other libraries too. Their programs go on until they look at their key.
        """
        return await self._remove(group, id, revision) is not False

    async def skip(self, group: str, id: str, revision: int) -> bool:  # noqa: A002  - the member's id
        if (lease := lease_of(id)) is None or revision <= 0:
            return False
        try:
            (session,) = (await self._read(Txn(then=(Range(self._layout.session_key(lease)),)))).results
        except IncarnationChanged:  # a restore may have brought back the mark of a member that has claimed
            return False
        if not session.kvs or self._history.needs or self._history.is_over(revision):
            return False
        async with self._turn():
            return skipped(
                *await self._submit(self._groups.skip(Member(group, id, revision), session.kvs[0].lease))
            )

    async def _remove(self, group: str, id: str, revision: int) -> bool | None:  # noqa: A002
        if not id or "/" in id or revision <= 0:
            return False
        lease = lease_of(id) or NO_LEASE
        async with self._turn():
            marks = self._marks.take_due(lease, self._calls.in_flight)
            under, unmarked = self._leases.current(lease), self._groups.remove(group, id, revision)
            if marks:
                command = self._groups.leave_and_sweep(lease, Member(group, id, revision), under)
            else:
                command = self._groups.remove(group, id, revision, under)
            try:
                result, asked_before = await self._submit(command, free=unmarked)
                if marks and result.succeeded:
                    marks = 0
                if result.code is KvResultCode.LEASE_NOT_FOUND:  # the member has moved to another lease
                    result, asked_again = await self._submit(unmarked)
                    asked_before |= asked_again
            finally:
                self._marks.add(lease, marks + 1)
        self._budgets.release(lease, group)
        return result.succeeded or (None if asked_before else False)

    async def roster(self, group: str) -> Roster:
        return self._groups.as_roster(group, await self._read(self._groups.roster(group)))

    def watch(self, group: str, after: object) -> AsyncIterator[None]:
        self._owner.check()
        match after:
            case WaitCursor(revision, keys):
                changes = self._watches.changes([Range(key) for key in keys], revision, is_queue=True)
                return self._waiters.watch(after, changes)
            case int():
                ranges = [Range(*self._layout.members(group)), Range(*self._layout.cells(group))]
                return self._watches.watch(ranges, Revision(after))
            case _:
                raise InvalidInput(
                    "after", "is not a valid cursor", "pass the cursor of a Waiting or a Roster"
                )

    # --- cells ----------------------------------------------------------------------------------------------------

    async def read_cell(self, group: str, name: str) -> Cell:
        found = await self._read(Txn(then=(Range(self._layout.cell_key(group, name)),)))
        return as_cell(found.results[0])

    async def write_cells(
        self, group: str, writes: Sequence[CellWrite], claimed: Claimed | None
    ) -> tuple[Cell, ...]:
        """Raises OutcomeUnknown when the answer was lost and the cells do not show whether the write was done. A guarded write raises
        IncarnationChanged while this client may not lead."""
        size = sum(len(write.value or b"") for write in writes)
        if size > STEP_BYTES_MAX:
            raise InvalidInput(
                "writes", f"total {size} bytes", f"write at most {STEP_BYTES_MAX} bytes in one call"
            )
        if claimed is not None and lease_of(claimed.member.id) is None:
            raise NotFirst(f"{claimed.member.id[:40]!r} is not a member of this engine")
        self._check_open()
        if claimed is not None:
            self._history.check()
            self._check_since(claimed.member)
        step = CellStep(self._groups, group, writes, claimed, secrets.token_bytes(WRITER_BYTES))
        unproven = claimed is not None and claimed.member not in self._groups.proven
        try:
            async with self._turn():
                return await settle(step, self._store, self._call_timeout_s)
        except VersionConflict:
            if not unproven or claimed is None or claimed.member not in self._groups.proven:
                raise
        # The versions may have been right, and the comparison over the group's range false because of older keys of groups below it.
        # The answer has shown that the member is first, so the second attempt leaves that comparison out.
        async with self._turn():
            return await settle(step, self._store, self._call_timeout_s)

    def list_groups(self, prefix: str = "") -> AsyncGenerator[Sequence[StoredGroup]]:
        self._check_open()
        return listing.list_groups(self._store, self._layout, prefix, self._call_timeout_s)

    async def prune_group(self, group: str, cells: Mapping[str, int]) -> bool:
        async with self._turn():
            return await listing.prune_group(self._store, self._groups, group, cells, self._call_timeout_s)

    async def watch_groups(self, prefix: str = "") -> AsyncGenerator[str | None]:
        """Needs the right to read everything below the root."""
        now = await self._read(Txn(then=(Range(self._layout.incarnation_key),)))
        yield None
        layout = self._layout
        async with aclosing(self._watches.events([Range(*layout.everything)], now.revision)) as batches:
            async for batch in batches:
                keys = dict.fromkeys(event.key for event in batch)
                if layout.incarnation_key in keys or ANY_KEY in keys:
                    yield None
                for group in dict.fromkeys(map(layout.group_of, keys)):
                    if group is not None and group.startswith(prefix):
                        yield group

    def count_lost_connections(self) -> int:
        return self._gateway.count_lost_connections()

    async def close(self) -> None:
        if self._gateway.closed or not self._owner.is_current:
            return  # closed already, or in a forked child, where the connections belong to the parent
        self._gateway.closed = True
        self.idle.close()
        await self._leases.close()
        await self._watches.close()
        await self._gateway.close()

    # --- asking ---------------------------------------------------------------------------------------------------

    async def _submit(self, command: Txn, free: Txn | None = None) -> tuple[Result, bool]:
        """Apply an idempotent command, or `free` (see `EtcdStore.submit`). Also returns whether an earlier attempt may have been applied."""
        self._check_open()
        return await until_known(
            lambda left_s: self._store.submit(command, timeout=left_s, free=free), self._call_timeout_s
        )

    async def _read(self, query: Txn) -> Result:
        async with self._turn():
            return await self._store.read(query, timeout=self._call_timeout_s)

    def _turn(self) -> AbstractAsyncContextManager[None]:
        self._check_open()
        return self._calls.turn()

    def _check_since(self, member: Member) -> None:
        if self._history.is_over(member.revision):
            raise IncarnationChanged(f"member {member.id} joined before this etcd was restored: join again")

    def _see_incarnation(self, mark: HistoryMark, found: OperationResult) -> None:
        self._history.see_incarnation(mark, incarnation_of(found))

    def _reference(self, ref: Ref) -> EtcdReference:
        """Raises IncarnationChanged when the session belongs to the etcd that this one has replaced."""
        reference = EtcdReference.from_bytes(ref)
        if reference.cluster in self._history.former:
            raise IncarnationChanged("etcd was replaced after the session was opened")
        if reference.cluster != self._history.cluster:
            raise InvalidInput(
                "ref",
                "belongs to another etcd cluster",
                "use it with the cluster on which the session was opened",
            )
        return reference

    def _check_open(self) -> None:
        self._owner.check()
        if self._gateway.closed:
            raise EngineUnavailable("this engine is closed")


def _whole(ttl: float, release_delay: float) -> int:
    total_s = round(ttl + release_delay)
    if total_s < 1 or abs(ttl + release_delay - total_s) > WHOLE_S:
        raise InvalidInput(
            "ttl",
            f"plus release_delay is {ttl + release_delay!r} s",
            "make the sum a whole number of seconds, which etcd's leases require",
        )
    return total_s


def _look(command: Txn) -> Txn:
    """A transaction without effect and with the conditions of `command`: they fail once `command` was done."""
    return Txn(conditions=command.conditions, orelse=command.orelse)


def _lease_of(member: Member) -> LeaseId:
    lease = lease_of(member.id)
    if lease is None:
        raise member_gone(member)
    return lease
