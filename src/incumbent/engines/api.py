"""The protocol that every engine implements.

An engine stores *groups* (ordered lists of members, each bound to a session) and *cells* (small versioned
values). It never waits, renews, backs off or gives up by itself, because the library does that for all
engines.

Every method can raise `EngineUnavailable` (the request had no effect) or `OutcomeUnknown` (it was sent, but
there was no response). The caller retries both with the same arguments, and request IDs let the engine
recognize a retry.

`incumbent.testing` checks an engine against this protocol, and `Guarantees` declares how engines differ.
"""

from collections.abc import AsyncGenerator, AsyncIterator, Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Protocol, runtime_checkable

CELL_BYTES_MIN = 256 * 1024
"""Every engine takes cells of at least this many bytes."""
NAME_BYTES_MAX = 1024
"""Group and cell names: at least 1 and at most this many bytes of UTF-8; any character but NUL."""
MEMBER_VALUE_BYTES_MAX = 16 * 1024
"""A member's value, on every engine."""
REF_BYTES_MAX = 4096
GROUPS_PER_PAGE_MAX = 1000
"""The most groups in one page of `ListingEngine.list_groups`."""
TTL_MIN_S = 0.05
TTL_MAX_S = 3600.0

Ref = bytes
"""A serializable, versioned reference to a session, of at most 4 KiB.

Keep it secret, because any process can end the session with it.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Guarantees:
    """The guarantees that an engine declares. Pass their names to ``connect(require=...)`` to insist on them."""

    linearizable: bool
    """All observers see claims and guarded writes in the same order."""
    fenced: bool
    """Tokens always increase, even across crashes, restarts and failovers of the engine."""
    survives_partition: bool
    """At most one side of a network partition elects a leader."""
    survives_pause: bool
    """A paused holder's late writes carry a lower token."""
    survives_clock_step: bool
    """A step of a wall clock doesn't end a live lease. Requiring this turns off every use of wall clocks for expiry."""
    survives_failover: bool
    """A failover of the engine's own servers loses nothing that was acknowledged."""
    fifo: bool
    """Members lead in the order in which they joined."""
    fifo_with_foreign: bool
    """That order also holds among other libraries' candidates."""
    detects_process_death: bool
    """A dead process's session ends before its TTL, even without a guardian."""
    server_clock: str
    """The clock that expires sessions: ``"monotonic"``, ``"wall"`` or ``"observer"``."""
    renew_writes: str
    """The writes that a renewal needs: ``"one"`` or ``"per election"``."""
    token_source: str
    """A description of where tokens come from."""
    cell_bytes_max: int
    """The maximum size of a cell."""


@dataclass(frozen=True, slots=True)
class Session:
    """An open session, as returned by `Engine.open_session`."""

    ref: Ref
    ttl: float
    """The seconds that the holder can rely on. The engine itself waits for the TTL plus the release delay."""
    lag: float = 0.0
    """The engine may start counting the TTL up to this many seconds before it acknowledges a renewal."""

    def __repr__(self) -> str:  # the ref is a secret
        return f"Session(ttl={self.ttl}, lag={self.lag})"


@dataclass(frozen=True, slots=True)
class Member:
    """A session's entry in a group. A session has at most one in each group.

    `revision` is the revision at which it joined, and the engine compares it in every later call.
    """

    group: str
    id: str
    revision: int


@dataclass(frozen=True, slots=True)
class Claimed:
    """Proof that a live member was first at one moment. The token is between 1 and ``2**63 - 1``."""

    member: Member
    token: int
    cell: Cell | None = field(default=None, compare=False)
    """The cell that the caller asked for with the claim, as of that moment or later. Not part of the proof."""


@dataclass(frozen=True, slots=True)
class Waiting:
    """The result of a claim by a member that is not first."""

    behind: str
    """The ID of the member to wait for."""
    cursor: object
    """An opaque position from which a watch misses no change."""
    retry_after: float | None
    """Claim again within this many seconds. None if the engine reports expiry itself."""
    expired_after: float | None = field(default=None, compare=False)
    """Optional, and only for the member right behind the first: if the first is not gone until this many
    seconds have passed, its session has expired. This gives the history a reason, and decides nothing."""
    is_polled: bool = field(default=False, compare=False)
    """Whether watches compare the group's state regularly, and so can't lose a wake-up. The candidate then makes
    fewer routine claims."""
    is_distant: bool = field(default=False, compare=False)
    """Whether at least two members are in front, and a watch from `cursor` wakes by the time that only one is. The
    candidate then doesn't read the queue until `behind` or this flag changes. If many sessions end together,
    `retry_after` may cover for the wake-up."""


@dataclass(frozen=True, slots=True)
class Entry:
    """A member as others see it."""

    id: str
    order: int
    """The revision at which it joined. Some engines derive its token from this."""
    value: bytes
    ours: bool
    """False for another library's candidate."""
    expires_in: float | None = field(default=None, compare=False)
    """Set only by engines whose clients expire sessions (`server_clock="observer"`), for a member that may
    already be dead: the seconds until this client can drop it, unless it renews. This is a hint that waiting
    is worthwhile, and may be based on a wall clock. None: the member appears to be alive."""
    is_skippable: bool = field(default=False, compare=False)
    """Whether `SkippingEngine.skip` would remove this member if it were first. This is a hint."""


@dataclass(frozen=True, slots=True)
class Roster:
    """The live members of a group in their order, at one revision. The first leads."""

    cursor: object
    members: tuple[Entry, ...]
    token: int | None = None
    """The first member's token, once it can claim. None if the group is empty."""
    wait_s: float = 0.0
    """For how much longer the engine starts no term, because it may have lost leases. It is only shown to people."""


@dataclass(frozen=True, slots=True)
class Cell:
    """A small versioned value that is stored with a group."""

    value: bytes | None
    version: int
    """0 if the cell is absent. It increases with every write, even across deletion and re-creation."""


@dataclass(frozen=True, slots=True)
class CellWrite:
    """One write in a call of `Engine.write_cells`."""

    name: str
    value: bytes | None
    """The new value. None deletes the value, and still increases the version."""
    expected_version: int | None
    """The version that the cell must have, or None to write unconditionally."""


@dataclass(frozen=True, slots=True)
class StoredGroup:
    """A group for which the engine stores something: members, cells, or only its own bookkeeping."""

    name: str
    cells: tuple[str, ...]
    """The names of its cells, including deleted ones whose version is still stored."""


class Engine(Protocol):
    """The methods that every engine must implement. Times are in seconds, and all calls are safe to cancel.

    These requirements are the easiest to get wrong:

    - A claim is one atomic decision. Checking that the member is alive and that it is first in two steps can
      elect two leaders.
    - A claim's cell is read in the same step or later, never earlier, so that it includes an acknowledged
      pause.
    - A guarded write checks that the member is first, not only that it is alive.
    - A lost response raises `OutcomeUnknown`, and a retry must find what the first attempt did.
    - `leave` compares the revision, so that a late retry doesn't remove a member that has rejoined.
    - A cursor is taken in the same step as the result that it comes with. Otherwise a change between the two
      wakes no watcher.
    - Tokens always increase, across rejoining, restarts and the deletion of everything in the group.
    """

    @property
    def guarantees(self) -> Guarantees:
        """The guarantees that this engine provides."""
        ...

    async def open_session(self, ttl: float, request_id: str, *, release_delay: float = 0.0) -> Session:
        """Open a session, or return the live session that the same `request_id` opened.

        Either way, the session has its full TTL from this call on. `request_id` is text with at least 128
        random bits.

        Without renewals, the engine ends the session ``ttl + release_delay`` after the last renewal that it
        acknowledged, and never sooner. Even if it knows that the holder's process is dead, it first waits for
        `release_delay`.

        Raises:
            InvalidInput: The engine can't grant exactly this TTL.
        """
        ...

    async def renew(self, session: Session) -> None:
        """Extend the session by its full TTL, counted from this call or later.

        The caller reads its clock before the call. When this returns, the engine's quorum has acknowledged
        the renewal.

        Raises:
            SessionGone: The session has ended.
        """
        ...

    async def end_session(self, ref: Ref) -> bool:
        """End a session immediately, and remove all its members in one step.

        This is idempotent. Any process can call it, without a session of its own.

        Returns:
            True if this call ended the session, and False if it had already ended.
        """
        ...

    async def join(self, session: Session, group: str, request_id: str, value: bytes) -> Member:
        """Join `group` as its last member.

        If the session is already a member, this returns the existing member with its old value.

        Raises:
            SessionGone: The session has ended.
        """
        ...

    async def claim(self, member: Member, cell: str | None = None) -> Claimed | Waiting:
        """Decide in one linearizable step whether this live member is first.

        Two members are never first at the same time. If you pass `cell`, a `Claimed` result includes that
        cell of the group. It is read in the same step or later, so it reflects every write before the claim.

        Raises:
            MemberGone: The member left, was removed, or its session ended.
            IncarnationChanged: The engine was restored or replaced.
        """
        ...

    async def stand(
        self, session: Session, group: str, request_id: str, value: bytes, cell: str | None = None
    ) -> tuple[Member, Claimed | Waiting]:
        """Perform `join` and then `claim`, in one round trip if possible. `engines.trips` does it in two.

        This is idempotent, and raises the errors of both. After `EngineUnavailable` or a permanent error such
        as `InvalidInput`, no member is left behind.
        """
        ...

    async def update(self, member: Member, value: bytes) -> None:
        """Change the member's value, keeping its position and revision.

        Raises:
            MemberGone: The member left, was removed, or its session ended.
        """
        ...

    async def leave(self, member: Member) -> bool | None:
        """Leave the group. It is not an error if the member is already gone.

        This compares the revision, so that a late retry never removes a member that has rejoined.

        Returns:
            True if this call removed the member, and None if that is unknown. False only if the member was
            already gone and no attempt of this call can have removed it: its holder then reports a lost term.
        """
        ...

    async def remove(self, group: str, id: str, revision: int) -> bool:  # noqa: A002  - the member's id
        """Remove another session's member, on behalf of an operator.

        Returns:
            False if there is no such member with that revision.
        """
        ...

    async def roster(self, group: str) -> Roster:
        """Return the live members at one revision, including every change acknowledged before the call.

        No member may appear in front of one whose claim has succeeded. Eviction relies on this.
        """
        ...

    def watch(self, group: str, after: object) -> AsyncIterator[None]:
        """Yield a wake-up when the group may have changed. Wake-ups carry no data, and may be spurious or
        merged.

        With the cursor of a `Roster`, at least one wake-up follows any later change to the group's members or
        cells. With the cursor of a `Waiting`, at least one follows when the member in front, or the waiting
        member itself, is gone. One departure therefore doesn't have to wake the whole queue. For a distant
        member, that wake-up may be some seconds late while two or more are still in front. So may one for a
        change that the only member of a lock or a semaphore makes itself, and for a join behind a lock's first
        waiter (see `engines.quiet`).

        Raises:
            WatchLost: The watch ended. Read the group again, and watch from there.
        """
        ...

    async def read_cell(self, group: str, name: str) -> Cell:
        """Return the cell's current state, with a linearizable read.

        An absent cell has the value None. Its version is 0 if it has never existed.
        """
        ...

    async def write_cells(
        self, group: str, writes: Sequence[CellWrite], claimed: Claimed | None
    ) -> tuple[Cell, ...]:
        """Write all the cells atomically. With `claimed`, write only if that member is still first.

        Raises:
            VersionConflict: A cell doesn't have the expected version.
            NotFirst: The member is not first, or is gone.
            InvalidInput: A write is too large, or a name appears twice.
            IncarnationChanged: The server has lost data since the claim. Nothing was written.
            OutcomeUnknown: The response was lost, or on Redis, an accepted write revealed a loss of data.
        """
        ...

    async def close(self) -> None:
        """Close connections and files. Does not end sessions."""
        ...


@runtime_checkable
class SucceedingEngine(Protocol):
    """Optional: tell a woken candidate that it is first, faster than `claim` can."""

    async def succeed(self, member: Member, cell: str | None = None) -> Claimed | None:
        """Return a claim that is already known, or None if `claim` is needed. Never raises `EngineError`.

        The result must have been true at some moment after the member in front left, and after the session's
        last acknowledged renewal was sent. Its cell therefore includes everything written before that member
        left.
        """
        ...


@runtime_checkable
class SkippingEngine(Protocol):
    """Optional: remove a waiter that has become first and doesn't claim, so that it can't block the queue for its TTL.

    `stand` marks a new member as skippable if another one is in front. Nothing else sets that mark, and no client can see it
    in the member's value. Before any call returns `Claimed` for a member, it removes the mark, as durably as a join.
    """

    async def skip(self, group: str, id: str, revision: int) -> bool:  # noqa: A002  - the member's id
        """Like `Engine.remove`, but only if the member still has its mark. The check and the removal are one step.

        So a member is never removed once it has had a successful claim. A server that may have lost writes since the member
        joined, such as a promoted replica, may have lost that claim too, and must return False.
        """
        ...


@runtime_checkable
class RetainingEngine(Protocol):
    """Optional: keep the places of work that is still running after `IncarnationChanged` has ended its terms.

    An engine needs this if it recovers without an operator, for example after the promotion of a replica.
    """

    async def retain(self, session: Session) -> None:
        """Extend the session like `Engine.renew`, even if the server was replaced or has lost writes.

        Raises:
            SessionGone: The session has ended, or an operator has raised the incarnation.
        """
        ...

    async def leave_others(self, session: Session, groups: Collection[str]) -> None:
        """Remove the session's members from all groups except these.

        Find them by their session: a server that has lost writes can have members that already left, and can give
        their revisions to others.
        """
        ...


@runtime_checkable
class IndependentlyRenewingEngine(Protocol):
    """Optional: declare that a renewal that hangs or is cancelled doesn't hold up those of sessions with other TTLs.

    Each renewal then gets the time that its own lease allows. Otherwise all get that of the shortest lease in use.
    """

    renews_independently: bool


@runtime_checkable
class LossCountingEngine(Protocol):
    """Optional: let the holder of a lock notice a lost connection in its first second, in which it has no watch."""

    def count_lost_connections(self) -> int:
        """Return a number that changes when a connection is lost. It sends no request, and is called every 50 ms."""
        ...


def count_lost_connections(engine: object) -> int:
    """The result of `LossCountingEngine`'s method, or 0 without it."""
    count: Callable[[], int] | None = getattr(engine, "count_lost_connections", None)
    return 0 if count is None else count()


@runtime_checkable
class ListingEngine(Protocol):
    """Optional: enumerate and remove groups. `incumbent list`, `incumbent prune` and the dashboard need this."""

    def list_groups(self, prefix: str = "") -> AsyncGenerator[Sequence[StoredGroup]]:
        """Yield the groups whose names start with `prefix`, in pages and in no particular order. Writes nothing.

        A group that exists during the whole iteration is yielded once. Groups that the credentials may not read are omitted.
        """
        ...

    async def prune_group(self, group: str, cells: Mapping[str, int]) -> bool:
        """Remove the given cells, their versions and the group's bookkeeping. `cells` maps names to expected versions.

        Returns False and removes nothing if the group has a live member or a version differs. Other cells are never touched.
        A pruned cell reads as version 0 again. Tokens in this group still rise, and a delayed join stays void.
        """
        ...


@runtime_checkable
class AnnouncingEngine(Protocol):
    """Optional: report changes of all groups through one watch. Without this, overviews poll."""

    def watch_groups(self, prefix: str = "") -> AsyncGenerator[str | None]:
        """Yield the name of each group whose members or cells may have changed. Writes nothing.

        None means that any group may have changed, and is always the first item: nothing after it is missed. Only the expiry
        of a session, and a lock that is free again within a second, may go unreported. Raises WatchLost and EngineUnavailable.
        """
        ...


class Ender(Protocol):
    """Ends sessions by reference. This is the only part of an engine that the guardian process imports."""

    async def prepare(self, ref: Ref) -> None:
        """Connect now, so that `end` is quick. Does not touch the session."""
        ...

    async def end(self, ref: Ref) -> bool:
        """End the session, like `Engine.end_session`. Retries until the engine responds, so set a timeout."""
        ...

    async def close(self) -> None:
        """Close the connections."""
        ...
