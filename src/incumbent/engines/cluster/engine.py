"""The engine on a cluster of our own: asks what `members` and `cells` say, and settles answers that were lost.

Everything but a write of cells is idempotent by construction, so a lost answer is settled by asking again. A write of cells
is settled by what the cells themselves tell (`cells.Trace`); where they cannot tell, the outcome stays unknown.
"""

from __future__ import annotations

import math
import secrets
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Final

from incumbent.engines.api import (
    Cell,
    CellWrite,
    Claimed,
    Guarantees,
    Member,
    Ref,
    Roster,
    Session,
    Waiting,
)
from incumbent.engines.checked import checked
from incumbent.engines.cluster import members
from incumbent.engines.cluster.guarantees import GUARANTEES
from incumbent.engines.cluster.layout import group_range, lease_for, lease_of
from incumbent.engines.cluster.link import ClusterLink, any_of
from incumbent.engines.cluster.reference import Address, ClusterReference
from incumbent.engines.transactions import cells
from incumbent.engines.transactions.cells import WRITER_BYTES, CellStep
from incumbent.engines.transactions.lost_answers import settle, until_known
from incumbent.engines.transactions.members import WaitCursor, member_gone, updated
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

if TYPE_CHECKING:
    from incumbent.net.tls import TlsFiles
    from incumbent.voter.voter import Voter

PATIENCE_PARTS: Final = 100
PATIENCE_S_MAX: Final = 0.05
"""A renewal can wait for a hundredth of its TTL, but no longer than a heartbeat. So one heartbeat round confirms many renewals."""
CALL_TIMEOUT_S: Final = 5.0
"""The time limit of one call, with all its attempts."""
JOINS_MAX: Final = 4
"""The number of attempts to join, if the session leaves the group meanwhile."""
NS: Final = 1_000_000_000


@checked
class ClusterEngine:
    """Can be used only in the event loop and the process that made it. Closes `link`."""

    def __init__(
        self,
        link: ClusterLink,
        *,
        cluster: str,
        voters: Callable[[], Mapping[str, Address]],
        call_timeout_s: float = CALL_TIMEOUT_S,
        voter: Voter | None = None,
        tls: TlsFiles | None = None,
    ) -> None:
        self.voter = voter
        """The voter that this process runs; None if there is none."""
        self._link = link
        self._cluster = cluster
        self._voters = voters
        self._tls = None if tls is None else (str(tls.certificate), str(tls.key), str(tls.ca))
        self._call_timeout_s = call_timeout_s
        self._owner = OwningProcess()
        self._closed = False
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
            raise InvalidInput("request_id", "opened a session with another ttl", "use a fresh one")
        try:
            # An earlier attempt may have made the lease, and part of its time may be over.
            await self._renew(reference.lease)
        except (EngineUnavailable, Overloaded) as error:
            raise OutcomeUnknown("the session was opened, and then the cluster was lost") from error
        return Session(ref, ttl)

    async def renew(self, session: Session) -> None:
        patience = min(session.ttl / PATIENCE_PARTS, PATIENCE_S_MAX)
        await self._renew(self._reference(session.ref).lease, patience)

    async def end_session(self, ref: Ref) -> bool:
        """If an answer was lost and the next attempt finds the session ended, this call counts as the one that ended it."""
        result, asked_before = await self._apply(LeaseRevoke(self._reference(ref).lease))
        return result.code is KvResultCode.OK or asked_before

    async def _renew(self, lease: LeaseId, patience: float = 0.0) -> None:
        self._check_open()
        result = await self._link.renew(lease, patience=patience, timeout=self._call_timeout_s)
        if result.code is not KvResultCode.OK:
            raise SessionGone("the session has ended")

    # --- members --------------------------------------------------------------------------------------------------

    async def join(self, session: Session, group: str, request_id: str, value: bytes) -> Member:
        """The session and the group identify the member, so a repeated request finds it."""
        lease = self._reference(session.ref).lease
        member, _ = await self._join(lease, group, lambda since: members.join(lease, group, value, since))
        return member

    async def claim(self, member: Member, cell: str | None = None) -> Claimed | Waiting:
        lease = _lease_of(member)
        return members.claimed(member, await self._read(members.claim(member, cell), lease))

    async def stand(
        self, session: Session, group: str, request_id: str, value: bytes, cell: str | None = None
    ) -> tuple[Member, Claimed | Waiting]:
        """Needs one round trip if the queue is short."""
        lease = self._reference(session.ref).lease
        member, result = await self._join(
            lease, group, lambda since: members.stand(lease, group, value, since, cell)
        )
        answer = members.stood(member, result)
        return (member, answer) if answer is not None else await claim_joined(self, member, cell)

    async def _join(self, lease: LeaseId, group: str, command: Callable[[int], Txn]) -> tuple[Member, Result]:
        """Call `command` with a revision. A join has no effect if the session left the group after that revision."""
        for _ in range(JOINS_MAX):
            result, _ = await self._apply(command(self._revision))
            member = members.joined(lease, group, result)
            if member is not None:
                return member, result
        raise EngineUnavailable("the session keeps leaving that group")

    async def update(self, member: Member, value: bytes) -> None:
        lease = _lease_of(member)
        result, _ = await self._apply(members.update(lease, member, value))
        updated(member, result)

    async def leave(self, member: Member) -> None:
        await self.remove(member.group, member.id, member.revision)

    async def remove(self, group: str, id: str, revision: int) -> bool:  # noqa: A002  - the member's id
        """As in `end_session`: if an answer was lost and the member is gone, this call counts as the one that removed it."""
        lease = lease_of(id)
        if lease is None or revision <= 0:
            return False
        result, asked_before = await self._apply(members.remove(lease, group, revision))
        return result.succeeded or asked_before

    async def roster(self, group: str) -> Roster:
        return members.as_roster(group, await self._read(members.roster(group)))

    def watch(self, group: str, after: object) -> AsyncIterator[None]:
        """Watches one voter. It may be behind the others, and wakes the caller when it applies a change."""
        self._owner.check()
        match after:
            case WaitCursor(revision, keys):
                return any_of([self._link.watch(key, None, revision) for key in keys])
            case int():
                return self._link.watch(*group_range(group), Revision(after))
            case _:
                raise InvalidInput(
                    "after", "is not a position to watch from", "pass the one of a Waiting or a Roster"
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

    async def close(self) -> None:
        if self._closed or not self._owner.is_current:
            return  # closed already, or in a forked child, which must not touch its parent's connections
        self._closed = True
        await self._link.close()

    # --- asking ---------------------------------------------------------------------------------------------------

    async def _apply(self, command: Command) -> tuple[Result, bool]:
        """Have an idempotent command applied. Also returns whether an earlier attempt may have been applied."""
        self._check_open()
        result, asked_before = await until_known(
            lambda left_s: self._link.submit(command, timeout=left_s), self._call_timeout_s
        )
        self._revision = max(self._revision, result.revision)
        return result, asked_before

    async def _read(self, query: Query, lease: LeaseId = NO_LEASE) -> Result:
        self._check_open()
        result = await self._link.read(query, lease=lease, timeout=self._call_timeout_s)
        self._revision = max(self._revision, result.revision)
        return result

    def _reference(self, ref: Ref) -> ClusterReference:
        reference = ClusterReference.from_bytes(ref)
        if reference.cluster != self._cluster:
            raise InvalidInput(
                "ref", f"belongs to cluster {reference.cluster!r}", f"this engine is on {self._cluster!r}"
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
