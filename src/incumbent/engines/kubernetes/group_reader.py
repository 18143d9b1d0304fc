"""Read a group, and end sessions in it whose TTL has passed, since the API server does not do that.

The group comes from a list, or from what the informer has seen up to a revision. Both show it at one moment.
"""

import asyncio
from contextlib import suppress
from typing import Final

from incumbent.engines.kubernetes import ending
from incumbent.engines.kubernetes.client import Conflict, Leases, NotThere
from incumbent.engines.kubernetes.history import KubernetesHistory
from incumbent.engines.kubernetes.informer import Informer
from incumbent.engines.kubernetes.leases import Lease, duration_ns, group_selector, name_of, uid_of
from incumbent.engines.kubernetes.observed import Observed
from incumbent.engines.kubernetes.overdue import OverdueLeases
from incumbent.engines.kubernetes.snapshot import GroupSnapshot
from incumbent.errors import EngineUnavailable

ROUNDS_MAX: Final = 100
"""Attempts to read a group. It is read again after a session or member in it was ended."""

LEAVING_EVENTS_MAX: Final = 4
"""Events to wait for while a member is leaving."""


class GroupReader:
    """Belongs to one engine."""

    def __init__(
        self, observed: Observed, informer: Informer, history: KubernetesHistory, overdue: OverdueLeases
    ) -> None:
        self._observed, self._overdue = observed, overdue
        self._informer = informer
        self._history = history
        self._ending = asyncio.Lock()  # each of a dead session's waiters would release all of its locks

    async def settled(self, leases: Leases, group: str, *, since: int = 0) -> GroupSnapshot:
        """The group at one revision, without sessions or members that have ended or are ending: these are ended first. It is not
        older than this call, or than `since`.

        Raises IncarnationChanged when etcd was restored, until an operator has raised the incarnation.
        """
        for _ in range(ROUNDS_MAX):
            # Taken before the request, because answers may arrive out of order.
            asked_at, position = self._history.newest, self._informer.position
            listed = await leases.list(group_selector(group), since=since)
            snapshot = GroupSnapshot.of(group, listed)
            if not since:  # else the list may be older than this call, and a low revision proves nothing
                is_older = self._informer.has_seen_newer(listed, position)
                self._history.saw((snapshot.incarnation, snapshot.revision), asked_at, is_older=is_older)
            self._history.check(snapshot.incarnation)
            for lease in listed.leases:
                self._observed.saw(lease)
            sessions = {uid_of(member.session) for member in snapshot.members}
            if not self._over(snapshot):
                await self._overdue.review((member.session for member in snapshot.members), is_wanted=True)
            over = self._over(snapshot)
            over += [s for s in snapshot.sessions if uid_of(s) not in sessions and self._is_long_over(s)]
            members = [member for member in snapshot.ending_members() if member.session not in over]
            if not over and not members:
                return snapshot
            for session in over:
                with suppress(Conflict, NotThere):  # renewed at the last moment, or ended by another client
                    await self._end(leases, session)
            for member in members:
                await ending.finish_member(leases, member.lease)
            since = 0  # the next list must show what was ended here
        raise EngineUnavailable("sessions in the group ended during each attempt to read it")

    async def _end(self, leases: Leases, session: Lease) -> None:
        session = await ending.probe_if_expired(leases, self._observed, session)
        if not self._observed.is_over(session):
            return
        marked = await ending.mark(leases, session)
        waited = self._ending.locked()
        async with self._ending:
            if not waited or await leases.find(name_of(marked)) is not None:
                await ending.finish_session(leases, marked)

    async def seen(self, group: str, revision: int) -> GroupSnapshot | None:
        """The group at that revision or later, from the informer. None when it has to be read from the server: the informer does
        not get there in time, etcd was restored, or a session in the group has ended."""
        for _ in range(LEAVING_EVENTS_MAX):
            if not await self._informer.reaches(revision):
                return None
            snapshot = GroupSnapshot.of(group, self._informer.shown(group))
            if not self._history.admits(snapshot.incarnation) or self._over(snapshot):
                return None
            if not snapshot.ending_members():
                return snapshot
            # A leaving member releases the election, and then its Lease is deleted. Wait for that event.
            revision = snapshot.revision + 1
        return None

    def _over(self, snapshot: GroupSnapshot) -> list[Lease]:
        sessions = {uid_of(member.session): member.session for member in snapshot.members}
        return [session for session in sessions.values() if self._observed.is_over(session)]

    def _is_long_over(self, session: Lease) -> bool:
        """Whether a session without a member in this group ended so long ago that it is deleted here. Before that it is left to the
        groups in which it has members."""
        return self._observed.left_ns(session) < -duration_ns(session)
