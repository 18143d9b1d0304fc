"""The members of a group, each with some bytes of its own.

    async with membership.join("10.0.0.7:8000"):
        async for news in membership.watch():
            ...

A watcher gets the difference between two reads of the group. So it never sees a member that was not there, and it does not see
one that joined and left between two reads.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator
from contextlib import aclosing, asynccontextmanager
from dataclasses import dataclass

from incumbent.engines.api import Roster
from incumbent.errors import InvalidInput
from incumbent.leadership.connect import Cluster, context_of
from incumbent.leadership.rules.leader import UNKNOWN, Unknown
from incumbent.leadership.rules.member_value import member_value, read_member
from incumbent.leadership.view.dead_members import read_without_dead
from incumbent.leadership.watch import follow_group, read_within_ttl
from incumbent.recipes.lasting_member import LastingMember, membership_id


@dataclass(frozen=True, slots=True)
class Peer:
    """One member, as others see it."""

    id: str  # changes when the member joins again, as after a lost session
    name: str
    metadata: bytes


@dataclass(frozen=True, slots=True, kw_only=True)
class News:
    """The difference between two reads. `joined`, `left` and `changed`, applied to the former members, give `members`."""

    members: tuple[Peer, ...]  # all, in the order in which they joined
    joined: tuple[Peer, ...] = ()
    left: tuple[Peer, ...] = ()
    changed: tuple[Peer, ...] = ()  # with their new metadata


class Membership:
    """The members of the group called `name`. Makes no request by itself.

    - `member`: the name under which this process joins. By default unique for each start of a process.
    """

    def __init__(self, cluster: Cluster, name: str, *, member: str | None = None) -> None:
        self._context = context_of(cluster)
        as_election = cluster.election(f"membership/{name}", candidate=member)  # which checks the names
        self._group, self.member = as_election.name, as_election.candidate
        self.name = name
        self._stay: LastingMember | None = None

    @asynccontextmanager
    async def join(self, metadata: bytes | str = b"") -> AsyncGenerator[None, None]:
        """``async with membership.join("10.0.0.7:8000"):`` is a member while the block runs.

        If its session is lost, the member joins again as soon as the engine can be reached. Others then see that it left and
        joined. The block is not cancelled: membership shows which processes are there, and gives no right to do anything.

        A cluster object is in the group once; another `join` waits for the end of the first. Raises InvalidInput if the metadata
        are too large, and EngineUnavailable if the cluster object is closed meanwhile.
        """
        self._context.check_open()
        stay = LastingMember(self._context, self._group, member_value(self.member, _encoded(metadata)))
        try:
            with self._context.engine_status.waiting(self._group):
                await stay.begin()
            self._stay = stay
            yield
        finally:
            if self._stay is stay:
                self._stay = None
            await stay.end()

    async def update(self, metadata: bytes | str) -> None:
        """Show other metadata from now on, without losing the place in the order. When this returns, others can see them; after a
        lost session, they will when the member has joined again.

        Raises InvalidInput if the metadata are too large or this object has not joined, and MemberGone if the block of `join`
        ends meanwhile.
        """
        value = member_value(self.member, _encoded(metadata))
        if self._stay is None:
            raise InvalidInput(
                "metadata",
                "belongs to a member, and this object has not joined",
                "call it in the block of `join`",
            )
        await self._stay.say(value)

    async def members(self) -> tuple[Peer, ...] | Unknown:
        """Return all members in the order in which they joined, or UNKNOWN if the engine does not answer within a TTL."""
        roster = await read_without_dead(
            self._group,
            lambda: read_within_ttl(self._context, self._group, self._roster),
            lambda roster: () if roster is None else roster.members,
        )
        return UNKNOWN if roster is None else _peers(roster)

    async def watch(self) -> AsyncGenerator[News | Unknown, None]:
        """Yield News: first all members, as joined, then each change. UNKNOWN if the engine did not answer for a TTL, and then
        News of what changed since the last.

        Quick changes are merged. Ends with EngineUnavailable when the cluster object is closed.
        """
        before: tuple[Peer, ...] = ()
        told: News | Unknown | None = None
        rosters = follow_group(self._context, self._group, self._roster, lambda roster: roster.cursor)
        async with aclosing(rosters):
            async for roster in rosters:
                if roster is None:
                    if told is not UNKNOWN:
                        told = UNKNOWN
                        yield told
                    continue
                now = _peers(roster)
                if told is None or told is UNKNOWN or now != before:
                    told, before = news_between(before, now), now
                    yield told

    async def _roster(self) -> Roster:
        return await self._context.engine.roster(self._group)


def news_between(before: tuple[Peer, ...], now: tuple[Peer, ...]) -> News:
    """Return what happened between two reads. Pure."""
    then, here = {peer.id: peer for peer in before}, {peer.id: peer for peer in now}
    return News(
        members=now,
        joined=tuple(peer for peer in now if peer.id not in then),
        left=tuple(peer for peer in before if peer.id not in here),
        changed=tuple(peer for peer in now if peer.id in then and then[peer.id] != peer),
    )


def _peers(roster: Roster) -> tuple[Peer, ...]:
    peers = []
    for entry in roster.members:
        name, _, metadata = read_member(entry)
        # With the order, because the id alone stays the same when the member leaves and joins again on one session.
        peers.append(Peer(membership_id(entry.order, entry.id), name, metadata))
    return tuple(peers)


def _encoded(metadata: bytes | str) -> bytes:
    return metadata.encode() if isinstance(metadata, str) else metadata
