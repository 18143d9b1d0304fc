"""The members of a group, each with some bytes of its own.

    async with membership.join("10.0.0.7:8000"):
        async for news in membership.watch():
            ...

A watcher gets the difference between two reads of the group. So it never sees a member that was not there, and it does not see
one that joined and left between two reads.
"""

from collections.abc import AsyncGenerator
from contextlib import aclosing, asynccontextmanager
from dataclasses import dataclass

from incumbent.engines.api import Roster
from incumbent.engines.inputs import prefixed_name
from incumbent.errors import InvalidInput
from incumbent.leadership.connect import Cluster, context_of
from incumbent.leadership.hosts.hold import Hold, HoldRequest, LoopHold
from incumbent.leadership.reports.leader import UNKNOWN, Unknown
from incumbent.leadership.state.dead_members import read_without_dead
from incumbent.leadership.state.member_value import member_value, read_member
from incumbent.leadership.watch import follow_group, read_or_give_up
from incumbent.recipes.lasting_member import LastingMember, membership_id


@dataclass(frozen=True, slots=True)
class Peer:
    """One member of a group."""

    id: str
    """An ID that changes whenever the member rejoins, for example after losing its session."""
    name: str
    """The member's name."""
    metadata: bytes
    """The value passed to `Membership.join` or `Membership.update`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class News:
    """The changes to a group between two reads, as yielded by `Membership.watch`."""

    members: tuple[Peer, ...]
    """All current members, in the order in which they joined."""
    joined: tuple[Peer, ...] = ()
    """The members that have joined since the previous read."""
    left: tuple[Peer, ...] = ()
    """The members that have left since the previous read."""
    changed: tuple[Peer, ...] = ()
    """The members whose metadata has changed, with the new metadata."""


class Membership:
    """Tracks the live members of a group, for example for service discovery.

    Creating the object doesn't contact the engine. For example::

        membership = Membership(cluster, "workers")
        async with membership.join("10.0.0.7:8000"):
            async for news in membership.watch():
                ...

    Args:
        cluster: The cluster object from `incumbent.connect`.
        name: The group's name.
        member: This process's name in the group. The default is unique for each start of a process.
    """

    def __init__(self, cluster: Cluster, name: str, *, member: str | None = None) -> None:
        self._context = context_of(cluster)
        as_election = cluster.election(
            prefixed_name("membership/", name), candidate=member
        )  # checks the names
        self._group, self.member = as_election.name, as_election.candidate
        self.name = name
        self._stay: LastingMember | None = None

    def join(self, metadata: bytes | str = b"") -> Hold[None]:
        """Make this process a member during the ``async with`` block.

        If the session is lost, the member rejoins as soon as the engine is reachable, and others see it leave
        and join. The block is not cancelled, because membership grants no exclusive rights. A second `join`
        on the same cluster object waits for the first to end.

        Raises:
            InvalidInput: The metadata is too large.
            EngineUnavailable: The cluster object was closed during the wait.
        """
        return LoopHold(self._context, HoldRequest(self._group), self._joined(metadata))

    @asynccontextmanager
    async def _joined(self, metadata: bytes | str) -> AsyncGenerator[None]:
        self._context.check_open()
        value = member_value(self.member, _encoded(metadata))
        stay = LastingMember(self._context, self._group, value, ttl=self._context.lease_ttl)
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
        """Replace this member's metadata, keeping its place in the order.

        Others can see the new value when this returns or, if the session was lost, once the member has
        rejoined.

        Raises:
            InvalidInput: The metadata is too large, or this object has not joined.
            MemberGone: The `join` block ended during the call.
        """
        value = member_value(self.member, _encoded(metadata))
        if self._stay is None:
            raise InvalidInput(
                "metadata",
                "cannot be set before this member has joined",
                "call this inside the `join()` block",
            )
        await self._stay.say(value)

    async def members(self) -> tuple[Peer, ...] | Unknown:
        """Return the members in the order in which they joined, or `UNKNOWN` after a TTL without a response."""
        roster = await read_without_dead(
            self._group,
            lambda: read_or_give_up(self._context, self._group, self._roster),
            lambda roster: () if roster is None else roster.members,
        )
        return UNKNOWN if roster is None else _peers(roster)

    async def watch(self) -> AsyncGenerator[News | Unknown]:
        """Yield `News` that lists all members as joined, and then `News` for each change.

        Rapid changes are merged, so a member that joins and leaves between two reads is never seen. If the
        engine doesn't respond for a TTL, this yields `UNKNOWN`, and later everything that has changed in the
        meantime.

        Raises:
            EngineUnavailable: The cluster object was closed.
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
