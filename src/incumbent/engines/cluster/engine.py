"""The engine on a cluster of our own: asks what `members` and `cells` say, and settles answers that were lost.

Everything but a write of cells is idempotent by construction, so a lost answer is settled by asking again. A write of cells
is settled by what the cells themselves tell (`cells.Trace`); where they cannot tell, the outcome stays unknown.
"""

import math
import secrets
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Mapping, Sequence
from contextlib import AbstractContextManager, aclosing, nullcontext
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
from incumbent.engines.checked import checked
from incumbent.engines.cluster import listing, members
from incumbent.engines.cluster.guarantees import GUARANTEES
from incumbent.engines.cluster.layout import (
    INCARNATION_KEY,
    group_range,
    groups_range,
    lease_for,
    lease_of,
    split_key,
)
from incumbent.engines.cluster.link import ClusterLink, KeyListingLink, any_of
from incumbent.engines.cluster.reference import Address, ClusterReference
from incumbent.engines.cluster.unanswered import UnansweredRequests
from incumbent.engines.idle import IdleTimer, timing_idleness
from incumbent.engines.transactions import cells
from incumbent.engines.transactions.cells import WRITER_BYTES, CellStep
from incumbent.engines.transactions.distant import DistantMembers
from incumbent.engines.transactions.incarnation import raise_incarnation
from incumbent.engines.transactions.lost_answers import settle, until_known
from incumbent.engines.transactions.members import WaitCursor, member_gone, skipped, updated
from incumbent.engines.transactions.waiters import Waiters
from incumbent.engines.trips import claim_joined
from incumbent.errors import (
    EngineUnavailable,
    InvalidInput,
    NotFirst,
    OutcomeUnknown,
    Overloaded,
    SessionGone,
)
from incumbent.ids import LeaseId, Revision
from incumbent.kv.api import (
    NO_LEASE,
    Command,
    KvResultCode,
    LeaseGrant,
    LeaseRevoke,
    Query,
    Range,
    Result,
    Txn,
)
from incumbent.system.fork import OwningProcess
from incumbent.voter.transport.changed_keys import ChangedKeys
lazy from incumbent.net.tls import TlsFiles
lazy from incumbent.voter.voter import Voter

PATIENCE_PARTS: Final = 100
PATIENCE_S_MAX: Final = 0.05
"""A renewal can wait for a hundredth of its TTL, but no longer than a heartbeat. So one heartbeat round confirms many renewals."""
CALL_TIMEOUT_S: Final = 5.0
"""The time limit of one call, with all its attempts."""
JOINS_MAX: Final = 5
"""The number of attempts to join, if the queue is not empty or the session leaves the group meanwhile."""
NS: Final = 1_000_000_000


@checked
@timing_idleness
class ClusterEngine:
    """Can be used only in the event loop and the process that made it. Closes `link`."""

    renews_independently = True

    def __init__(
        self,
        link: ClusterLink,
        *,
        cluster: str,
        voters: Callable[[], Mapping[str, Address]],
        call_timeout_s: float = CALL_TIMEOUT_S,
        voter: Voter | None = None,
        tls: TlsFiles | None = None,
        disconnect: Callable[[], None] = lambda: None,
        count_lost_connections: Callable[[], int] = lambda: 0,
    ) -> None:
        self.voter = voter
        """The voter that this process runs; None if there is none."""
        self._link = link
        self._cluster = cluster
        self._voters = voters
        self._tls: tuple[str, str, str] | None = None
        if tls is not None:  # the guardian reads these files, and runs in another directory
            self._tls = (str(tls.certificate.absolute()), str(tls.key.absolute()), str(tls.ca.absolute()))
        self._call_timeout_s = call_timeout_s
        self._owner = OwningProcess()
        self._closed = False
        self.idle = IdleTimer(disconnect)
        self.count_lost_connections = count_lost_connections
        self._unanswered = UnansweredRequests()
        self._waiters = Waiters(DistantMembers(INCARNATION_KEY, self._read))
        self._resent_leaves = 0
        self._revision = (
            0  # the newest revision in an answer; every leave that this engine knows of is not newer
        )

    @property
    def guarantees(self) -> Guarantees:
        return GUARANTEES

    # --- sessions -------------------------------------------------------------------------------------------------

    async def open_session(self, ttl: float, request_id: str, *, release_delay: float = 0.0) -> Session:
        reference = ClusterReference(
            self._cluster,
            lease_for(request_id),
            math.ceil(ttl * NS),
            math.ceil(release_delay * NS),
            dict(self._voters()),
            self._tls,
        )
        ref = reference.to_bytes()
        result, _ = await self._apply(LeaseGrant(reference.lease, reference.lease_ttl_ns))
        if result.code is KvResultCode.LEASE_EXISTS:
            raise InvalidInput(
                "request_id", "was already used for a session with a different ttl", "use a new request id"
            )
        try:
            # An earlier attempt may have made the lease, and part of its time may be over.
            await self._renew(reference.lease)
        except (EngineUnavailable, Overloaded) as error:
            raise OutcomeUnknown(
                "the session was opened, but then the connection to the cluster was lost"
            ) from error
        self._unanswered.opened(reference.lease)
        return Session(ref, ttl)

    async def renew(self, session: Session) -> None:
        patience = min(session.ttl / PATIENCE_PARTS, PATIENCE_S_MAX)
        await self._renew(self._reference(session.ref).lease, patience)

    async def end_session(self, ref: Ref) -> bool:
        """If an answer was lost and the next attempt finds the session ended, this call counts as the one that ended it."""
        lease = self._reference(ref).lease
        self._unanswered.ended(lease)
        result, asked_before = await self._apply(LeaseRevoke(lease))
        return result.code is KvResultCode.OK or asked_before

    async def _renew(self, lease: LeaseId, patience: float = 0.0) -> None:
        self._check_open()
        result = await self._link.renew(lease, patience=patience, timeout=self._call_timeout_s)
        if result.code is not KvResultCode.OK:
            self._unanswered.ended(lease)
            raise SessionGone("the session has ended")

    # --- members --------------------------------------------------------------------------------------------------

    async def join(self, session: Session, group: str, request_id: str, value: bytes) -> Member:
        """The session and the group identify the member, so a repeated request finds it."""
        lease = self._reference(session.ref).lease
        member, _ = await self._join(lease, group, lambda since, _: members.join(lease, group, value, since))
        return member

    async def claim(self, member: Member, cell: str | None = None) -> Claimed | Waiting:
        return await self._waiters.claim(member, partial(self._claim, _lease_of(member), member, cell))

    async def _claim(
        self, lease: LeaseId, member: Member, cell: str | None, *, unmarks: bool
    ) -> Claimed | Waiting | None:
        asked = members.claim(member, cell, unmarks=unmarks)
        result = (await self._apply(asked))[0] if unmarks else await self._read(asked, lease)
        return members.claimed(member, result, unmarks=unmarks)

    async def stand(
        self, session: Session, group: str, request_id: str, value: bytes, cell: str | None = None
    ) -> tuple[Member, Claimed | Waiting]:
        """Needs one round trip if the queue is empty, and two if it is short."""
        lease = self._reference(session.ref).lease
        member, result = await self._join(
            lease, group, lambda since, void: members.stand(lease, group, value, since, cell, void)
        )
        answer = members.stood(member, result, cell)
        return (member, answer) if answer is not None else await claim_joined(self, member, cell)

    async def _join(
        self, lease: LeaseId, group: str, command: Callable[[int, Result | None], Txn]
    ) -> tuple[Member, Result]:
        """Call `command` with a revision and the previous result. A join has no effect if the session left the group after that revision."""
        while revisions := [sent.leaves for sent in self._unanswered.of(lease, group) if sent.leaves]:
            # Otherwise this join could return the old member, and that leave could then remove it without a mark.
            self._resent_leaves += 1  # this copy may overtake the original
            await self._leave(lease, group, revisions[0])
        result = None
        for _ in range(JOINS_MAX):
            sending = partial(self._unanswered.sending, lease, group)
            result, _ = await self._apply(command(self._revision, result), sending)
            member = members.joined(lease, group, result)
            if member is not None:
                return member, result
        raise EngineUnavailable("the session left the group during each attempt to join")

    async def update(self, member: Member, value: bytes) -> None:
        lease = _lease_of(member)
        result, _ = await self._apply(members.update(lease, member, value))
        updated(member, result)

    async def leave(self, member: Member) -> bool | None:
        lease = lease_of(member.id)
        if lease is None or member.revision <= 0:
            return False
        return await self._leave(lease, member.group, member.revision)

    async def remove(self, group: str, id: str, revision: int) -> bool:  # noqa: A002  - the member's id
        """As in `end_session`: if an answer was lost and the member is gone, this call counts as the one that removed it."""
        return await self.leave(Member(group, id, revision)) is not False

    async def skip(self, group: str, id: str, revision: int) -> bool:  # noqa: A002  - the member's id
        """A restore ends all sessions, so no member outlasts a loss of writes."""
        if (lease := lease_of(id)) is None or revision <= 0:
            return False
        return skipped(*await self._apply(members.remove(lease, group, revision, mark=True, skips=True)))

    async def _leave(self, lease: LeaseId, group: str, revision: int) -> bool | None:
        resent = self._resent_leaves
        earlier, mark = self._unanswered.of(lease, group), self._unanswered.needs_mark(lease, group)
        sending = nullcontext if mark else partial(self._unanswered.sending, lease, group, leaves=revision)
        result, asked_before = await self._apply(members.remove(lease, group, revision, mark=mark), sending)
        if result.succeeded:
            self._unanswered.forget(lease, group, earlier)
        repeats = [sent for sent in self._unanswered.of(lease, group) if sent.leaves == revision]
        self._unanswered.forget(lease, group, repeats)
        return result.succeeded or (None if asked_before or resent != self._resent_leaves else False)

    async def roster(self, group: str) -> Roster:
        return members.as_roster(group, await self._read(members.roster(group)))

    def watch(self, group: str, after: object) -> AsyncIterator[None]:
        """Watches one voter. It may be behind the others, and wakes the caller when it applies a change."""
        self._owner.check()
        match after:
            case WaitCursor(revision, keys):
                changes = any_of({key: self._link.watch(key, None, revision) for key in keys})
                return self._waiters.watch(after, changes)
            case int():
                return self._link.watch(*group_range(group), Revision(after))
            case _:
                raise InvalidInput(
                    "after", "is not a valid cursor", "pass the cursor of a Waiting or a Roster"
                )

    # --- cells ----------------------------------------------------------------------------------------------------

    async def read_cell(self, group: str, name: str) -> Cell:
        found = await self._read(Range(members.cell_key(group, name)))
        return cells.as_cell(found.results[0])

    async def write_cells(
        self, group: str, writes: Sequence[CellWrite], claimed: Claimed | None
    ) -> tuple[Cell, ...]:
        """Raises OutcomeUnknown if the answer was lost and the cells do not show whether this write happened: other writes followed, or no
        version was expected."""
        if claimed is not None and lease_of(claimed.member.id) is None:
            raise NotFirst(f"{claimed.member.id[:40]!r} is not a member of this engine")
        self._check_open()
        step = CellStep(members, group, writes, claimed, secrets.token_bytes(WRITER_BYTES))
        return await settle(step, self._link, self._call_timeout_s)

    # --- all groups -----------------------------------------------------------------------------------------------

    def list_groups(self, prefix: str = "") -> AsyncGenerator[Sequence[StoredGroup]]:
        return listing.list_groups(self._read_keys, prefix)

    async def prune_group(self, group: str, cells: Mapping[str, int]) -> bool:
        versions = dict(cells)
        found = await self._read(listing.unused(group, versions))
        if not found.succeeded or not versions:
            return found.succeeded
        result, asked_before = await self._apply(listing.prune(group, versions, found.revision))
        if result.succeeded or not asked_before:
            return result.succeeded
        unknown = OutcomeUnknown("the response was lost, and the group may have been pruned and used again")
        try:
            is_pruned = (await self._read(listing.unused(group, dict.fromkeys(versions, 0)))).succeeded
        except (EngineUnavailable, Overloaded) as error:
            raise unknown from error
        if not is_pruned:
            raise unknown
        return True

    async def watch_groups(self, prefix: str = "") -> AsyncGenerator[str | None]:
        key, end = groups_range(prefix)
        after = (await self._read(Range(INCARNATION_KEY))).revision
        yield None
        if not isinstance(self._link, KeyListingLink):
            async for _ in self._link.watch(key, end, after):
                yield None
            return
        changed = ChangedKeys()
        async with aclosing(self._link.watch_keys(key, end, after, changed)) as wakeups:
            async for _ in wakeups:
                keys = changed.take()
                for group in (None,) if keys is None else {split_key(each)[0] for each in keys}:
                    yield group

    async def bump(self) -> int:
        return await raise_incarnation(self._link, INCARNATION_KEY, members.incarnation_of, CALL_TIMEOUT_S)

    async def close(self) -> None:
        if self._closed or not self._owner.is_current:
            return  # closed already, or in a forked child, which must not touch its parent's connections
        self._closed = True
        self.idle.close()
        await self._link.close()

    # --- asking ---------------------------------------------------------------------------------------------------

    async def _apply(
        self, command: Command, sending: Callable[[], AbstractContextManager[None]] = nullcontext
    ) -> tuple[Result, bool]:
        """Have an idempotent command applied. Also returns whether an earlier attempt may have been applied.

        `sending` wraps each attempt.
        """
        self._check_open()

        async def attempt(left_s: float) -> Result:
            with sending():
                return await self._link.submit(command, timeout=left_s)

        result, asked_before = await until_known(attempt, self._call_timeout_s)
        self._revision = max(self._revision, result.revision)
        return result, asked_before

    async def _read(self, query: Query, lease: LeaseId = NO_LEASE) -> Result:
        self._check_open()
        result = await self._link.read(query, lease=lease, timeout=self._call_timeout_s)
        self._revision = max(self._revision, result.revision)
        return result

    async def _read_keys(self, query: Range) -> Result:
        if not isinstance(self._link, KeyListingLink):
            return await self._read(query)
        self._check_open()
        return await self._link.read_keys(query, timeout=self._call_timeout_s)

    def _reference(self, ref: Ref) -> ClusterReference:
        reference = ClusterReference.from_bytes(ref)
        if reference.cluster != self._cluster:
            raise InvalidInput(
                "ref",
                f"belongs to cluster {reference.cluster!r}",
                f"use it with that cluster, not with {self._cluster!r}",
            )
        return reference

    def _check_open(self) -> None:
        self._owner.check()
        if self._closed:
            raise EngineUnavailable("this engine is closed")


def _lease_of(member: Member) -> LeaseId:
    lease = lease_of(member.id)
    if lease is None:
        raise member_gone(member)
    return lease
