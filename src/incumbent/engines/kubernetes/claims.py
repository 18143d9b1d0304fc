"""Claim an election: find out whether the member is first, and write it into the election's Lease.

A member may take the Lease when it is the first member and the Lease is free: without a holder, held by a member that has ended, or
held by a candidate of another library that was silent for its whole duration. It writes itself as the holder by an update that
compares the version. Then it reads again. The claim succeeds only if the member still exists, in the same incarnation, and is the
holder. Example: a's session is ended while a's update is on its way. The second read does not find a, and so a does not lead.

Both reads may use what the informer has seen instead of asking the server. Before the update, any state since the member's joining
will do: a first member stays first, and if the election's Lease has changed since, the update fails. For a new name, the Lease is
created with its holder instead, which fails if it exists. After the write, the informer must have seen its event. If that does not
come in time, or shows anything but success, the group is read from the server.

A waiter can be skipped until it claims. The label `SKIPPABLE` is set only by the update that writes its revision down, and is
removed before it takes the election. Those updates and a skip all compare the version of the member's Lease, so only one can win.
"""

from dataclasses import dataclass
from typing import Final

from incumbent.engines.api import Claimed, Member, Waiting
from incumbent.engines.kubernetes import ending
from incumbent.engines.kubernetes.cell_store import CellStore
from incumbent.engines.kubernetes.client import Conflict, Exists, Leases, NotThere
from incumbent.engines.kubernetes.group_reader import GroupReader
from incumbent.engines.kubernetes.leases import (
    JOINED,
    NS,
    SKIPPABLE,
    Lease,
    acquired,
    changed,
    duration_ns,
    election_name,
    has_joined,
    holder_of,
    identity,
    labels,
    name_of,
    new_election,
    session_of_member,
    spec,
    token_of,
    version_of,
)
from incumbent.engines.kubernetes.observed import Observed
from incumbent.engines.kubernetes.snapshot import GroupSnapshot, QueuedLease
from incumbent.engines.kubernetes.tokens import check_token_is_spent, next_token
from incumbent.errors import IncarnationChanged, MemberGone

BEHIND_OURS_RETRY_S: Final = 1.0
RETRY_AFTER_S_MIN: Final = 0.001


@dataclass(frozen=True, slots=True)
class LeaseCursor:
    """Watching from this revision wakes for these Leases: those of up to two members right in front, and its own."""

    revision: int
    keys: tuple[str, ...]


class Claims:
    """Belongs to one engine. Remembers which elections its sessions hold, so that they are renewed."""

    def __init__(self, groups: GroupReader, cells: CellStore, observed: Observed) -> None:
        self.groups = groups
        self._cells = cells
        self._observed = observed
        self.held: dict[str, dict[str, Lease]] = {}  # for each session: the elections that it holds, by name

    async def claim(self, leases: Leases, member: Member, cell: str | None) -> Claimed | Waiting:
        return await self.at_once(leases, member, cell) or await self.by_lists(leases, member, cell)

    async def at_once(
        self,
        leases: Leases,
        member: Member,
        cell: str | None,
        *,
        is_new: bool = False,
        may_create: bool = False,
    ) -> Claimed | None:
        """Claim without a read. Returns None when the informer has not seen enough; then nothing is decided.

        `is_new`: this attempt created the member, so no other can make it skippable.
        Pass `may_create` only for a first attempt: a ResourceQuota counts and rejects a creation even if the Lease exists.
        """
        before = await self.groups.seen(member.group, member.revision)
        me = None if before is None else before.find(member)
        if before is None or me is None or before.members[0] is not me or before.raised_at > me.revision:
            return None
        election = before.election
        is_free = may_create if election is None else not spec(election, "holderIdentity")
        if not is_free:
            return None
        token = next_token(election, before)
        write = leases.create if election is None else leases.update
        try:
            if not is_new:
                await _prevent_skip(leases, me)
            taken = await write(_taken(election or new_election(member.group), me, token, member.group))
        except Conflict, Exists, NotThere:
            return None
        if version_of(taken) <= before.revision:  # the server was restored since the informer looked
            await ending.release(leases, taken, me.may_be)
            return None
        after = await self.groups.seen(member.group, version_of(taken))
        if after is not None and _holds(after, member, token) and after.raised_at <= member.revision:
            return await self._won(leases, member, after.election, token, cell)
        return await self._look_again(leases, member, taken, cell)

    async def by_lists(
        self, leases: Leases, member: Member, cell: str | None, *, is_new: bool = False
    ) -> Claimed | Waiting:
        """Claim with reads from the server. The first read comes before any write, because it detects a restored server by its low
        revision."""
        snapshot = await self.groups.settled(leases, member.group)
        me = _still_there(snapshot, member)
        if at := snapshot.members.index(me):
            await _keep_place(leases, me, is_skippable=is_new)
            ahead, near = snapshot.members[at - 1], snapshot.members[: at + 1][-3:]
            keys = tuple(key for each in near for key in (each.name, name_of(each.session)))
            cursor = LeaseCursor(snapshot.revision, keys)
            left_s = self._observed.left_ns(ahead.session) / NS if at == 1 else None
            return Waiting(ahead.name, cursor, self._retry_after(ahead.session), left_s, is_distant=at > 1)
        election = snapshot.election or await leases.find(election_name(member.group))
        if election is None:
            election = await leases.create(new_election(member.group))
        if holder_of(election) == me.identity:
            await _prevent_skip(leases, me)
            return await self._won(leases, member, election, token_of(election), cell)
        holder = spec(election, "holderIdentity") or ""
        if holder and not holder_of(election):  # of another library
            election = await ending.probe_if_expired(leases, self._observed, election)
        if holder and not self._may_take(election, snapshot, me):
            await _keep_place(leases, me, is_skippable=is_new)
            ours = bool(holder_of(election))
            retry_after = BEHIND_OURS_RETRY_S if ours else self._retry_after(election)
            return Waiting(holder, LeaseCursor(snapshot.revision, (name_of(election), me.name)), retry_after)
        token = next_token(election, snapshot)
        await _prevent_skip(leases, me)
        taken = await leases.update(_taken(election, me, token, member.group))
        return await self._look_again(leases, member, taken, cell)

    async def _look_again(self, leases: Leases, member: Member, taken: Lease, cell: str | None) -> Claimed:
        """Check after the update that the member still exists, in the same incarnation."""
        token = token_of(taken)
        try:
            snapshot = await self.groups.settled(leases, member.group, since=version_of(taken))
            _still_there(snapshot, member)
        except MemberGone, IncarnationChanged:
            lost = await leases.find(election_name(member.group))
            if lost is not None:
                mine = identity(member.id, member.revision)
                await ending.release(leases, lost, lambda holder: holder == mine)
            raise
        if not _holds(snapshot, member, token):
            raise Conflict
        return await self._won(leases, member, snapshot.election, token, cell)

    async def _won(
        self, leases: Leases, member: Member, election: Lease | None, token: int, cell: str | None
    ) -> Claimed:
        """The claim, from an `election` that shows the member as the holder. So the cell in it is at least as new as the claim."""
        assert election is not None
        check_token_is_spent(election)
        session = session_of_member(member.group, member.id) or ""
        held, name = self.held.setdefault(session, {}), name_of(election)
        # A slow response can arrive after the session has won the election again.
        held[name] = max(held.get(name, election), election, key=version_of)
        beside = None if cell is None else await self._cells.beside(leases, election, cell)
        return Claimed(member, token, beside)

    def _may_take(self, election: Lease, snapshot: GroupSnapshot, me: QueuedLease) -> bool:
        """Whether `me` may take the Lease: its holder is a member that no longer exists, or a candidate of another library that was
        silent for its own duration."""
        holder = holder_of(election)
        if holder:
            return not any(member.may_be(holder) for member in snapshot.members if member is not me)
        return self._observed.left_ns(election) <= 0

    def _retry_after(self, lease: Lease) -> float:
        return max(self._observed.left_ns(lease) / NS, RETRY_AFTER_S_MIN)


def written_down(member: Lease, revision: int, *, is_skippable: bool = False) -> Lease:
    """Write the member's revision into its Lease. From then on its place in the queue does not depend on the Lease's version, which
    changes with each label."""
    label = {SKIPPABLE: "true" if is_skippable else None}
    return changed(member, labels=label, annotations={JOINED: str(revision)})


async def _keep_place(leases: Leases, me: QueuedLease, *, is_skippable: bool) -> None:
    if not has_joined(me.lease):
        await leases.update(written_down(me.lease, me.revision, is_skippable=is_skippable))


async def _prevent_skip(leases: Leases, me: QueuedLease) -> None:
    """Until the revision is written down, the label may still be on its way. This update makes that request fail."""
    if SKIPPABLE in labels(me.lease) or not has_joined(me.lease):
        await leases.update(written_down(me.lease, me.revision))


def member_gone(member: Member) -> MemberGone:
    return MemberGone(f"member {member.id[:120]} has left, was removed, or its session ended")


def _taken(election: Lease, me: QueuedLease, token: int, group: str) -> Lease:
    return acquired(election, group, name_of(me.session), me.identity, token, duration_ns(me.session))


def _holds(snapshot: GroupSnapshot, member: Member, token: int) -> bool:
    election, me = snapshot.election, snapshot.find(member)
    if election is None or me is None:
        return False
    return holder_of(election) == me.identity and token_of(election) == token


def _still_there(snapshot: GroupSnapshot, member: Member) -> QueuedLease:
    """Raises MemberGone, IncarnationChanged."""
    me = snapshot.find(member)
    if me is None:
        raise member_gone(member)
    if snapshot.raised_at > member.revision:
        raise IncarnationChanged("the incarnation was raised since this member joined")
    return me
