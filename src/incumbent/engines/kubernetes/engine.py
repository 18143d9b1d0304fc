"""The engine on Kubernetes Leases. See `leases` for the format of a Lease, `claims` for elections, `ending` for the end of members
and sessions, `cells` for cells."""

import asyncio
import math
import secrets
from collections.abc import AsyncGenerator, AsyncIterator, Mapping, Sequence
from functools import partial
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
)
from incumbent.engines.checked import checked
from incumbent.engines.idle import IdleTimer, timing_idleness
from incumbent.engines.inputs import LimitExceeded
from incumbent.engines.kubernetes import ending
from incumbent.engines.kubernetes.access import open_access
from incumbent.engines.kubernetes.calls import Calls
from incumbent.engines.kubernetes.cell_store import CellStore, CellWriteStep, Undecidable
from incumbent.engines.kubernetes.claims import Claims, LeaseCursor, member_gone
from incumbent.engines.kubernetes.cleanup import LeaseSweeper, Pruning, list_groups
from incumbent.engines.kubernetes.client import ApiServer, Conflict, Exists, Leases, NotThere
from incumbent.engines.kubernetes.ending import Leaving
from incumbent.engines.kubernetes.group_reader import GroupReader
from incumbent.engines.kubernetes.guarantees import GUARANTEES
from incumbent.engines.kubernetes.history import KubernetesHistory
from incumbent.engines.kubernetes.informer import Informer
from incumbent.engines.kubernetes.joining import Joining
from incumbent.engines.kubernetes.leases import (
    ELECTION,
    JOINED,
    NS,
    OF,
    VALUE,
    Lease,
    changed,
    duration_ns,
    election_name,
    encode_value,
    hashed,
    holder_of,
    identity,
    is_ending,
    joined_of,
    labels,
    name_of,
    new_session,
    renewed,
    session_name,
    session_of_member,
    session_uid_of,
    spec,
    token_of,
    uid_of,
    value_of,
    version_of,
)
from incumbent.engines.kubernetes.observed import Observed
from incumbent.engines.kubernetes.overdue import OverdueLeases
from incumbent.engines.kubernetes.reference import KubernetesReference
from incumbent.engines.kubernetes.refusals import VERBS
from incumbent.engines.kubernetes.rights import READ_VERBS, check_rights
from incumbent.engines.kubernetes.settings import KubernetesSettings
from incumbent.engines.kubernetes.snapshot import GroupSnapshot
from incumbent.engines.required import HasOverdueMarks
from incumbent.errors import (
    IncarnationChanged,
    IncumbentError,
    InvalidInput,
    NotAllowed,
    NotFirst,
    OutcomeUnknown,
    SessionGone,
    Unsupported,
)
from incumbent.ports import Clock
from incumbent.system.clock import BoottimeClock
from incumbent.system.recent import Recent

CONNECT_TIMEOUT_S: Final = 5.0
CALL_TIMEOUT_S: Final = 5.0
"""How long one call may take, with all its attempts."""
LEFT_MAX: Final = 2048
"""Members of a session that are remembered after they left. Beyond that only those with an unanswered join are kept."""
UNANSWERED_MAX: Final = LEFT_MAX // 2
MEMBERS_MAX: Final = 2048
"""Members that one engine may have at a time. Each is checked regularly with a list, for which the API server goes through every
Lease of the namespace, so its load grows with the square of this number."""


@checked
@timing_idleness
class KubernetesEngine(HasOverdueMarks[str]):
    """Usable in the event loop and the process that created it. The elections that a session holds are renewed by the engine object
    that claimed them."""

    renews_independently = True

    def __init__(
        self,
        server: ApiServer,
        settings: KubernetesSettings,
        *,
        call_timeout_s: float = CALL_TIMEOUT_S,
        clock: Clock | None = None,
    ) -> None:
        self._server = server
        self._settings = settings
        self._calls = Calls(server, call_timeout_s)
        self._observed = server.observed = Observed(clock or BoottimeClock())
        self._history = KubernetesHistory(settings.url(server.access.namespace))
        self._informer = Informer(server, self._observed, self._history)
        self._cells = CellStore()
        self._overdue = OverdueLeases(server, self._calls)
        self.overdue_marks = self._overdue.marks
        groups = GroupReader(self._observed, self._informer, self._history, self._overdue)
        self._claims = Claims(groups, self._cells, self._observed)
        self._sessions: dict[str, Lease] = {}  # sessions' Leases as this engine wrote them last
        self._written_in: dict[
            str, int
        ] = {}  # for each session, the incarnation known when its Lease was last written
        self._members: dict[str, Lease] = {}  # members that this engine created
        self._left: dict[str, set[str]] = {}  # for each session: members that left and have not joined again
        self._unanswered = Recent[str, None](UNANSWERED_MAX)  # members whose creation may still arrive
        self._sweeper = LeaseSweeper(self._calls, self._informer)
        self.idle = IdleTimer(self._disconnect, self._informer.resume)

    @classmethod
    async def open(
        cls, settings: KubernetesSettings, *, call_timeout_s: float = CALL_TIMEOUT_S, look: bool = False
    ) -> KubernetesEngine:
        """`look`: require only the rights to read. Raises InvalidInput, EngineUnavailable, NotAllowed."""
        engine = cls(ApiServer(open_access(settings)), settings, call_timeout_s=call_timeout_s)
        try:
            await engine._server.log_in()
            leases = engine._server.until(asyncio.get_running_loop().time() + CONNECT_TIMEOUT_S)
            await check_rights(leases, READ_VERBS if look else VERBS)
            await engine._informer.start()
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
        name = session_name(request_id)
        duration = math.ceil((ttl + release_delay) * NS)

        async def act(leases: Leases) -> Lease:
            try:
                return await leases.create(self._overdue.with_consent(new_session(name, duration)))
            except Exists:
                found = await self._live_session(leases, name, None)
            except IncumbentError:  # a client without a session has no renewals that would fail
                self._observed.sightings.write_failed(self._observed.now_ns())
                raise
            if duration_ns(found) != duration:
                raise InvalidInput(
                    "request_id",
                    "was already used for a session with a different ttl",
                    "use a new request id",
                )
            return await leases.update(self._overdue.with_consent(renewed(found)))

        try:
            lease = await self._calls.finish(act, urgent=True)
        except SessionGone:  # the session of an earlier attempt has ended; open a new one
            lease = await self._calls.finish(act, urgent=True)
        self._remember(lease)
        self.overdue_marks.start_looking(
            lambda: self._overdue.review(self._informer.sessions(), is_wanted=False)
        )
        return Session(KubernetesReference(self._settings, name, uid_of(lease)).to_bytes(), ttl)

    async def renew(self, session: Session) -> None:
        """One write for the session, and one for each election that it holds, because client-go's candidates look at the election's
        Lease only. They cannot share an election with a hashed name, such as a lock, so those cost nothing."""
        reference = KubernetesReference.from_bytes(session.ref)

        async def act(leases: Leases) -> None:
            held = self._claims.held.get(reference.name, {})
            shared = [lease for name, lease in held.items() if not name.startswith(ELECTION)]
            # Wait for every write, so that none outlives this attempt and conflicts with the next.
            for outcome in await asyncio.gather(
                self._renew_session(leases, reference),
                *(self._renew_election(leases, reference.name, lease) for lease in shared),
                return_exceptions=True,
            ):
                if isinstance(outcome, BaseException):
                    raise outcome

        # It is cancelled with its caller. The next renewal makes up for it.
        await self._calls.ask(act, urgent=True)
        self._sweeper.start_if_due()
        for member in self._left.get(reference.name, ()):
            if self._informer.lease(member) is not None:
                self._calls.spawn(partial(self._delete_late, reference.name, member))

    async def _delete_late(self, session: str, member: str) -> None:
        """Remove members that joined after their candidate had left. Example: a join is delayed on the network, its caller gives up
        and leaves, and then the join arrives. No candidate claims for that member, and all others would wait for it until the
        session ends."""

        async def act(leases: Leases) -> None:
            lease = self._informer.lease(member)
            if lease is not None and member in self._left.get(session, ()):
                await leases.delete(lease)

        await self._calls.finish(act, one_at_a_time=member)

    async def _renew_session(self, leases: Leases, reference: KubernetesReference) -> None:
        lease = self._sessions.get(reference.name)
        if lease is None or uid_of(lease) != reference.uid or self._observed.is_over(lease):
            lease = await self._live_session(leases, reference.name, reference.uid)
        try:
            self._remember(await leases.renew(self._overdue.with_consent(renewed(lease))))
        except NotThere:
            self._forget(reference.name)
            raise SessionGone("the session has ended") from None
        except Conflict:
            # Changed by an own request whose answer was lost, by an operator, or by its end. The next attempt starts from the present Lease.
            self._remember(await self._live_session(leases, reference.name, reference.uid))
            raise

    async def _renew_election(self, leases: Leases, session: str, known: Lease) -> None:
        """Renew an election's Lease. If another candidate holds it, nothing is renewed; the next claim finds that out, and the
        session goes on."""
        lease: Lease | None = known
        name, holder = name_of(known), holder_of(known)
        updated = None
        while updated is None and lease is not None and holder_of(lease) == holder:
            try:
                updated = await leases.renew(renewed(lease))
            except Conflict:
                lease = await leases.find(name)
            except NotThere:
                break
        held = self._claims.held.get(session, {})
        if name not in held or holder_of(held[name]) != holder:
            return  # the session has left the election in the meantime, and may have won it again
        if updated is None:
            del held[name]
        else:
            held[name] = updated

    async def end_session(self, ref: Ref) -> bool:
        """Returns True also when an answer was lost and the next attempt found the session ended."""
        reference = KubernetesReference.from_bytes(ref)
        unanswered = False

        async def act(leases: Leases) -> bool:
            nonlocal unanswered
            try:
                ended = await ending.end_session(leases, reference.name, reference.uid)
            except OutcomeUnknown:
                unanswered = True
                raise
            return ended or unanswered

        ended = await self._calls.finish(act, urgent=True)
        self._forget(reference.name)
        self._sweeper.start_if_due()
        return ended

    async def _live_session(self, leases: Leases, name: str, uid: str | None) -> Lease:
        """Read the session. If its TTL has passed, it is ended first. Raises SessionGone, IncarnationChanged."""
        known, written_in = self._sessions.get(name), self._written_in.get(name, 0)
        lease = await leases.find(name)
        if lease is not None and uid in (None, uid_of(lease)):
            if known is not None and uid_of(known) == uid_of(lease) and version_of(lease) < version_of(known):
                # etcd was restored. Before that, a leader by this session may have had a successor that is now forgotten.
                self._history.broke(written_in)
                self._forget(name)
                self._history.check(self._history.newest[0])
                raise IncarnationChanged("etcd was restored after this session was last renewed")
            lease = await ending.probe_if_expired(leases, self._observed, lease)
            if not self._observed.is_over(lease):
                return lease
            lease = await ending.mark(leases, lease)
            await ending.finish_session(leases, lease)
        self._forget(name)
        raise SessionGone("the session has ended")

    # --- members --------------------------------------------------------------------------------------------------

    async def join(self, session: Session, group: str, request_id: str, value: bytes) -> Member:
        joining = Joining(group, KubernetesReference.from_bytes(session.ref), value)

        async def act(leases: Leases) -> Member:
            await self._create(leases, joining)
            await self._check_joined(leases, joining, session)
            await joining.write_down(leases)
            return joining.member

        return await self._calls.finish(act, one_at_a_time=joining.name)

    async def stand(
        self, session: Session, group: str, request_id: str, value: bytes, cell: str | None = None
    ) -> tuple[Member, Claimed | Waiting]:
        """Two writes when there is no other candidate: the member's Lease and the election's. Once the informer has seen the event
        of the first write, it has also seen the session and all earlier members."""
        joining = Joining(group, KubernetesReference.from_bytes(session.ref), value)

        async def act(leases: Leases) -> tuple[Member, Claimed | Waiting]:
            is_new = await self._create(leases, joining)
            member = joining.member
            try:
                answer: Claimed | Waiting | None = None
                if is_new:
                    is_new_name = self._informer.lease(election_name(group)) is None
                    answer = await self._claims.at_once(
                        leases, member, cell, is_new=True, may_create=is_new_name
                    )
                if answer is None:
                    await self._check_joined(leases, joining, session)
                    answer = await self._claims.by_lists(leases, member, cell, is_new=is_new)
            except NotAllowed, Unsupported, IncarnationChanged:
                await leases.delete(joining.made)  # the caller never learns of this member
                self._has_left(member, joining.session)
                raise
            return member, answer

        return await self._calls.finish(act, one_at_a_time=joining.name)

    async def _create(self, leases: Leases, joining: Joining) -> bool:
        may_exist = joining.name in self._members or joining.name in self._unanswered
        if len(self._members) >= MEMBERS_MAX and not may_exist:
            raise LimitExceeded(
                f"this client already holds or waits for {MEMBERS_MAX} locks and elections, the limit on Kubernetes; "
                "hold fewer at a time, or use another engine"
            )
        try:
            is_new = await joining.create(leases)
        except OutcomeUnknown:
            self._unanswered[joining.name] = None
            raise
        self._members[joining.name] = joining.made
        self._left.get(joining.session, set()).discard(joining.name)
        return is_new

    async def _check_joined(self, leases: Leases, joining: Joining, session: Session) -> None:
        reference = KubernetesReference.from_bytes(session.ref)
        try:
            await self._live_session(leases, reference.name, reference.uid)
        except SessionGone:
            await leases.delete(joining.made)
            raise

    async def claim(self, member: Member, cell: str | None = None) -> Claimed | Waiting:
        session_of_member_or_gone(member)
        return await self._calls.finish(lambda leases: self._claims.claim(leases, member, cell))

    async def update(self, member: Member, value: bytes) -> None:
        session = session_of_member_or_gone(member)

        async def act(leases: Leases) -> None:
            lease = await leases.find(member.id)
            if lease is None or joined_of(lease) != member.revision or is_ending(lease):
                raise member_gone(member)
            try:
                await self._live_session(leases, session, session_uid_of(lease))
                marks = {VALUE: encode_value(value), JOINED: str(member.revision)}
                await leases.update(changed(lease, annotations=marks))
            except SessionGone, NotThere:
                raise member_gone(member) from None

        await self._calls.finish(act, one_at_a_time=member.id)

    async def leave(self, member: Member) -> bool | None:
        """Two writes when this engine created the member and it holds the election: the election's Lease is released and names the
        member that has left, and then the member's Lease is deleted."""
        session = session_of_member(member.group, member.id)
        if session is None:
            return False

        async def act(leases: Leases) -> bool | None:
            removed = await self._leave_at_once(leases, member, session) or await leaving.act(leases)
            self._has_left(member, session)
            return removed or (None if leases.wrote or leases.may_have_updated else False)

        leaving = Leaving(member.id, member.revision)
        return await self._calls.finish(act, one_at_a_time=member.id)

    async def _leave_at_once(self, leases: Leases, member: Member, session: str) -> bool:
        made, name = self._members.get(member.id), election_name(member.group)
        known = (self._claims.held.get(session, {}).get(name), self._informer.lease(name))
        mine = identity(member.id, member.revision)
        held = [lease for lease in known if lease is not None and holder_of(lease) == mine]
        if made is None or joined_of(made) != member.revision or not held:
            return False
        if not await ending.release(
            leases, max(held, key=version_of), lambda holder: holder == mine, left=mine
        ):
            return False
        await leases.delete(made)
        return True

    async def remove(self, group: str, id: str, revision: int) -> bool:  # noqa: A002  - the member's id
        """Returns True also when an answer was lost and the next attempt found the member gone. Returns False for a candidate of
        another library, which cannot be removed."""
        session = session_of_member(group, id)
        if session is None:
            return False

        async def act(leases: Leases) -> bool:
            removed = await leaving.act(leases)
            self._has_left(Member(group, id, revision), session)
            return removed

        leaving = Leaving(id, revision)
        return await self._calls.finish(act, one_at_a_time=id)

    async def skip(self, group: str, id: str, revision: int) -> bool:  # noqa: A002  - the member's id
        """A skippable member holds no election, so one deletion removes it. Reports a lost response as `remove` does."""
        member, unanswered = Member(group, id, revision), False

        async def act(leases: Leases) -> bool:
            nonlocal unanswered
            snapshot = await self._claims.groups.settled(leases, group)
            found = snapshot.find(member)
            if found is None or not snapshot.may_skip(found):
                return found is None and unanswered
            try:
                await leases.delete_unchanged(id, uid_of(found.lease), version_of(found.lease))
            except OutcomeUnknown:
                unanswered = True
                raise
            self._has_left(member, name_of(found.session))
            return True

        try:
            return await self._calls.finish(act, one_at_a_time=id)
        except IncarnationChanged:  # the restore may have undone a claim
            if unanswered:
                raise
            return False

    def _has_left(self, member: Member, session: str) -> None:
        made = self._members.get(member.id)
        if made is not None and joined_of(made) != member.revision:
            return  # the session has joined again since
        self._members.pop(member.id, None)
        self._claims.held.get(session, {}).pop(election_name(member.group), None)
        if session in self._sessions:
            left = self._left.setdefault(session, set())
            left.add(member.id)
            if len(left) > LEFT_MAX:
                left.intersection_update(self._unanswered)
        self._sweeper.start_if_due()

    async def roster(self, group: str) -> Roster:

        async def act(leases: Leases) -> Roster:
            snapshot = await self._claims.groups.settled(leases, group)
            election = snapshot.election or await leases.find(election_name(group))
            return self._as_roster(snapshot, election)

        return await self._calls.ask(act)

    def _as_roster(self, snapshot: GroupSnapshot, election: Lease | None) -> Roster:
        expires_in = self._observed.expires_in
        # A label from another program can raise the holder's revision. It must not look like a waiter.
        held_by = "" if election is None else holder_of(election)
        entries = [
            Entry(
                m.name,
                m.revision,
                value_of(m.lease),
                ours=True,
                expires_in=expires_in(m.session),
                is_skippable=snapshot.may_skip(m),
            )
            for m in sorted(snapshot.members, key=lambda member: not member.may_be(held_by))
        ]
        token = None
        if election is not None:
            first = snapshot.members[0] if snapshot.members else None
            if (
                first is not None
                and holder_of(election) == first.identity
                and snapshot.raised_at <= first.revision
            ):
                token = token_of(election)
            holder = spec(election, "holderIdentity")
            if holder and not holder_of(election) and self._observed.left_ns(election) > 0:
                # A candidate of another library joins no queue. While it holds the Lease, it comes before all members.
                entries.insert(
                    0, Entry(holder, 0, holder.encode(), ours=False, expires_in=expires_in(election))
                )
                token = None
        return Roster(snapshot.revision, tuple(entries), token)

    def watch(self, group: str, after: object) -> AsyncIterator[None]:
        self._calls.check()
        match after:
            case LeaseCursor(revision, keys):
                return self._informer.watch(keys, revision)
            case int():
                return self._informer.watch((hashed(group), election_name(group)), after)
            case _:
                raise InvalidInput(
                    "after", "is not a valid cursor", "pass the cursor of a Waiting or a Roster"
                )

    # --- all groups -----------------------------------------------------------------------------------------------

    def list_groups(self, prefix: str = "") -> AsyncGenerator[Sequence[StoredGroup]]:
        return list_groups(self._calls, prefix)

    async def prune_group(self, group: str, cells: Mapping[str, int]) -> bool:
        return await self._calls.finish(Pruning(self._claims.groups, self._observed, group, cells).act)

    def watch_groups(self, prefix: str = "") -> AsyncGenerator[str | None]:
        return self._informer.watch_groups(prefix)

    # --- cells ----------------------------------------------------------------------------------------------------

    async def read_cell(self, group: str, name: str) -> Cell:
        return await self._calls.ask(lambda leases: self._cells.read(leases, group, name))

    async def write_cells(
        self, group: str, writes: Sequence[CellWrite], claimed: Claimed | None
    ) -> tuple[Cell, ...]:
        """Raises OutcomeUnknown when the answer was lost, and then all of the cells were overwritten or the session ended."""
        step = CellWriteStep(group, writes, secrets.token_hex(8), claimed)

        async def act(leases: Leases) -> tuple[Cell, ...]:
            try:
                if claimed is not None:
                    await self._check_alive(leases, claimed.member)
            except NotFirst as error:
                if step.based_on is None:
                    raise
                # This attempt found the session ended, but an earlier one did not, and may still be done.
                raise Undecidable(
                    "the response was lost, and the member's session has ended since"
                ) from error
            return await self._cells.write(leases, step)

        cells = await self._calls.finish(act)
        if step.garbage:
            self._calls.spawn(lambda: self._cells.sweep(self._calls.leases(), step))
        return cells

    async def _check_alive(self, leases: Leases, member: Member) -> None:
        """End the session if its TTL has passed, so that its guarded writes fail from now on."""
        session = session_of_member(member.group, member.id)
        if session is None:
            raise NotFirst(f"{member.id[:80]!r} is not a member of this engine")
        try:
            await self._live_session(leases, session, None)
        except SessionGone:
            raise NotFirst("the member's session has ended") from None

    def count_lost_connections(self) -> int:
        return self._server.count_lost_connections()

    def _disconnect(self) -> None:
        self.overdue_marks.stop_looking()
        self._informer.pause()
        self._server.close_idle()

    async def close(self) -> None:
        self.idle.close()
        if await self._calls.close():
            self.overdue_marks.stop_looking()
            await self._informer.close()
            await self._server.close()

    def _remember(self, session: Lease) -> None:
        self._observed.saw(session)
        self._sessions[name_of(session)] = session
        self._written_in[name_of(session)] = self._history.newest[0]

    def _forget(self, session: str) -> None:
        self._sessions.pop(session, None)
        self._written_in.pop(session, None)
        self._claims.held.pop(session, None)
        self._left.pop(session, None)
        self._members = {
            name: made for name, made in self._members.items() if labels(made).get(OF) != session
        }


def session_of_member_or_gone(member: Member) -> str:
    session = session_of_member(member.group, member.id)
    if session is None:
        raise member_gone(member)
    return session
