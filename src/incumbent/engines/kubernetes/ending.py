"""End members and sessions, in the same three steps whoever does it: a leaving candidate, an operator, the guardian, or another
candidate.

    1 mark     write into the Lease of the member or session that it is ending. The update compares the version, so a renewal in
               time wins. From then on it is not renewed, and its claims fail
    2 release  remove it as the holder from the elections that it holds
    3 delete   delete the Lease. A session's members are no longer shown from then on

A guarded write compares the election's holder, so it fails after step 2, while the member is shown until step 3. So when a member
is no longer shown, it cannot write any more. Any client that finds a marked Lease does the remaining steps, in case the first one
died. A claim that was under way during all this fails, because it reads again after its update.

A leader that leaves needs no mark: step 2 writes who has left (`LEFT`) into the election's Lease, which a claim of that member
would have to change.

An etcd without space accepts deletions only. Then steps 1 and 2 are left out. Guarded writes fail there anyway.
"""

import secrets
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import Final

from incumbent.engines.kubernetes.client import Conflict, Gone, Leases, NotThere
from incumbent.engines.kubernetes.leases import (
    ENDING,
    JOINED,
    KIND,
    OF,
    PROBED,
    SESSION_UID,
    Lease,
    changed,
    election_name,
    group_of,
    holder_of,
    identity,
    is_ending,
    joined_of,
    labels,
    name_of,
    notes,
    released,
    uid_of,
    version_of,
)
from incumbent.engines.kubernetes.observed import Observed
from incumbent.engines.kubernetes.refusals import StoreFull
from incumbent.errors import OutcomeUnknown
from incumbent.system.tasks import gather

AT_ONCE_MAX: Final = 32
"""Simultaneous requests for the Leases of one session."""


async def probe_if_expired(leases: Leases, observed: Observed, lease: Lease) -> Lease:
    """Call this before acting on an expiry, because it can start the count again: see `engines.expiry`.

    Returns the Lease's current version. Raises Conflict, NotThere.
    """
    has_expired = observed.left_ns(lease) <= 0 and not is_ending(lease)
    if has_expired and observed.sightings.needs_probe(name_of(lease), observed.now_ns()):
        return await leases.renew(changed(lease, annotations={PROBED: secrets.token_hex(8)}))
    return lease


async def mark(leases: Leases, lease: Lease) -> Lease:
    """Step 1. Returns the Lease unchanged when etcd has no space. Raises Conflict, NotThere."""
    if is_ending(lease):
        return lease
    marks: dict[str, str | None] = {ENDING: "1"}
    if labels(lease).get(KIND) == "member":
        marks[JOINED] = str(joined_of(lease))
    try:
        return await leases.update(changed(lease, annotations=marks))
    except StoreFull:
        return lease


async def end_session(leases: Leases, name: str, uid: str) -> bool:
    """End a session, whatever its Lease's version. Returns False when it had ended already."""
    while True:
        session = await leases.find(name)
        if session is None or uid_of(session) != uid:
            return False
        was_ending = is_ending(session)
        try:
            session = await mark(leases, session)
        except Conflict:
            continue  # it was renewed in the meantime
        except NotThere:
            return False
        await finish_session(leases, session)
        return not was_ending


async def finish_session(leases: Leases, session: Lease) -> None:
    """Steps 2 and 3 of a session that is marked. Idempotent."""
    name, uid = name_of(session), uid_of(session)
    suffix = name.rpartition("-")[2]
    async for elections in _pages(leases, session, "election"):
        await for_each(
            elections,
            lambda lease: release(
                leases, lease, lambda holder: holder.partition("/")[0].endswith(f"-{suffix}")
            ),
        )
    await leases.delete(session)
    async for members in _pages(leases, session, "member"):
        await for_each([m for m in members if notes(m).get(SESSION_UID) == uid], leases.delete)


async def _pages(leases: Leases, session: Lease, kind: str) -> AsyncIterator[Sequence[Lease]]:
    """A session's Leases of one kind. Each page is dealt with before the next is read, so an attempt that runs out of time still
    makes progress."""
    selector, cursor = f"{OF}={name_of(session)},{KIND}={kind}", ""
    while True:
        try:
            # A list that is not older than the mark shows all that the session did before.
            page, cursor = await leases.page(selector, cursor, since=version_of(session))
        except Gone:
            raise Conflict from None  # the revision was compacted: start again
        yield page.leases
        if not cursor:
            return


async def for_each(found: Sequence[Lease], act: Callable[[Lease], Awaitable[object]]) -> None:
    for start in range(0, len(found), AT_ONCE_MAX):
        await gather(*map(act, found[start : start + AT_ONCE_MAX]))


async def finish_member(leases: Leases, member: Lease) -> None:
    """Steps 2 and 3 of a member that is marked. Idempotent."""
    holder = identity(name_of(member), joined_of(member))
    election = await leases.find(election_name(group_of(member)))
    if election is not None:
        await release(leases, election, lambda found: found == holder)
    await leases.delete(member)


class Leaving:
    """The removal of a member, over all attempts."""

    def __init__(self, name: str, revision: int) -> None:
        self._name = name
        self._revision = revision
        self._marked = False  # whether this removal marked the member, or may have

    async def act(self, leases: Leases) -> bool:
        """Returns True also when an answer was lost and the member is gone."""
        lease = await leases.find(self._name)
        if lease is None or joined_of(lease) != self._revision:
            return self._marked
        was_ending = is_ending(lease)
        try:
            lease = await mark(leases, lease)
        except OutcomeUnknown:
            self._marked = True
            raise
        except NotThere:
            return self._marked
        self._marked = self._marked or not was_ending
        await finish_member(leases, lease)
        return self._marked


async def release(leases: Leases, election: Lease, is_his: Callable[[str], bool], *, left: str = "") -> bool:
    """Remove the holder of an election, if `is_his` accepts it, and return whether it was removed. `left` names a member that
    leaves with this."""
    found: Lease | None = election
    while found is not None and is_his(holder_of(found)):
        try:
            await leases.update(released(found, left))
        except Conflict:
            found = await leases.find(name_of(found))
        except NotThere, StoreFull:
            return False
        else:
            return True
    return False
