"""The engine protocol: what every engine must do. No method is optional.

An engine keeps *groups* (ordered lists of members, each bound to a session) and *cells* (small versioned values). It never
waits, renews by itself, backs off or gives up: `leadership` does that for all engines. Every method may raise
EngineUnavailable (certainly not done) or OutcomeUnknown (sent, no answer). The caller retries both with the same
arguments; request ids let the engine recognise a retry.

`incumbent.engines.conformance` tests an engine against this protocol. `Guarantees` declares how engines differ.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Protocol, TypeAlias, runtime_checkable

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

Ref: TypeAlias = bytes
"""A reference to a session: any process can end the session with it. Serialisable, versioned, at most 4 KiB, SECRET."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Guarantees:
    """What an engine promises, as data: a caller can require it, and is refused by an engine that lacks it."""

    linearizable: bool  # all observers see claims and guarded writes in one order
    fenced: bool  # tokens only rise, over crashes, restarts and failover of the engine
    survives_partition: bool  # at most one side of a partition elects
    survives_pause: bool  # a paused holder's late acts carry a lower token
    survives_clock_step: bool  # no decision depends on the wall clock
    survives_failover: bool  # of the engine's own servers, without losing what was acknowledged
    fifo: bool  # members lead in the order in which they joined
    fifo_with_foreign: bool  # also among candidates of other libraries
    detects_process_death: bool  # a dead process's session ends before its TTL, without a guardian
    server_clock: str  # "monotonic" | "wall" | "observer"
    renew_writes: str  # "one" | "per election"
    token_source: str  # for people: where the token's number comes from
    cell_bytes_max: int


@dataclass(frozen=True, slots=True)
class Session:
    ref: Ref
    ttl: float  # seconds that the holder may rely on. The engine itself waits ttl + release_delay
    lag: float = 0.0  # seconds: the grantor may count from up to this much before its acknowledgement

    def __repr__(self) -> str:  # the ref is a secret
        return f"Session(ttl={self.ttl}, lag={self.lag})"


@dataclass(frozen=True, slots=True)
class Member:
    """A session has one member in a group. `revision` is the join revision; the engine compares it in every later call."""

    group: str
    id: str
    revision: int


@dataclass(frozen=True, slots=True)
class Claimed:
    """Proves that this live member was first at one moment. 0 < `token` < 2**63."""

    member: Member
    token: int
    cell: Cell | None = field(default=None, compare=False)
    """The cell that the caller asked for with the claim, as of that moment or later. Not part of the proof."""


@dataclass(frozen=True, slots=True)
class Waiting:
    behind: str  # the id of the member to wait for
    cursor: object  # opaque: watching from here leaves no gap
    retry_after: float | None  # seconds: claim again by then. None: the engine announces expiry


@dataclass(frozen=True, slots=True)
class Entry:
    """A member as others see it."""

    id: str
    order: int  # the join revision; the token it would lead with is made from it where the engine says so
    value: bytes
    ours: bool  # False: a candidate of another library
    expires_in: float | None = field(default=None, compare=False)
    """Set only by engines whose clients expire sessions (`server_clock="observer"`), for a member that may
    already be dead: the seconds until this client can drop it, unless it renews. This is a hint that waiting
    is worthwhile, and may be based on a wall clock. None: the member appears to be alive."""


@dataclass(frozen=True, slots=True)
class Roster:
    """The live members of a group in their order, at one revision. The first leads."""

    cursor: object
    members: tuple[Entry, ...]
    token: int | None = None  # of the first member, once it may claim; None when the group is empty


@dataclass(frozen=True, slots=True)
class Cell:
    value: bytes | None
    version: int  # 0 = absent; rises with every write of this cell, also over deletion and re-creation


@dataclass(frozen=True, slots=True)
class CellWrite:
    name: str
    value: bytes | None  # None deletes the value; the version rises all the same
    expected_version: int | None  # None = whatever is there


@dataclass(frozen=True, slots=True)
class StoredGroup:
    """A group for which the engine stores something: members, cells, or only its own bookkeeping."""

    name: str
    cells: tuple[str, ...]  # the names of its cells, including deleted ones whose version is still stored


class Engine(Protocol):
    """See the module's docstring. Times are seconds (float). All calls are safe to cancel.

    What engines get wrong most often:

    - A claim is one decision. "I am alive" and "no member is before me", proven in two steps, elect two leaders.
    - The cell of a claim is read in the claim's own step or after it, never before: an acknowledged pause must be in it.
    - A guarded write checks that the member is first, not only that it is alive.
    - A lost answer is OutcomeUnknown. A repeated request must find what its first attempt did.
    - `leave` compares the revision, so that a late repetition does not remove a member that joined again.
    - A cursor is taken in the same step as the answer that it comes with. Otherwise a change between the two wakes no watcher.
    - Tokens rise permanently: over joining again, restarts, and the deletion of everything in the group.
    """

    @property
    def guarantees(self) -> Guarantees: ...

    async def open_session(self, ttl: float, request_id: str, *, release_delay: float = 0.0) -> Session:
        """Open a session, or find the live session that the same `request_id` (at least 128 random bits as text) opened.
        Either way the session has its full ttl from this call on.

        Without renewals the engine ends the session ttl + release_delay after the last renewal that it acknowledged, never sooner.
        An engine that knows that the holder's process is dead still waits `release_delay` before it ends the session.
        Raises InvalidInput when the engine cannot honour the ttl exactly.
        """
        ...

    async def renew(self, session: Session) -> None:
        """Extend the session by its full ttl, counted from this call or later. The caller reads its clock BEFORE it calls. When
        this returns, the engine's quorum has acknowledged the renewal. Raises SessionGone."""
        ...

    async def end_session(self, ref: Ref) -> bool:
        """End a session at once, from any process. True: this call ended it. False: it had ended before. Idempotent.
        All its members leave in one step. The caller needs no session."""
        ...

    async def join(self, session: Session, group: str, request_id: str, value: bytes) -> Member:
        """Join `group` as its last member. A session that is a member already gets that member back, with its old value.
        Raises SessionGone."""
        ...

    async def claim(self, member: Member, cell: str | None = None) -> Claimed | Waiting:
        """Decide in one linearizable step whether this live member is first. Two members are never first at the same time.
        With `cell`, a Claimed brings that cell of the group, read in the same step or after it, so it holds everything that was
        written before the claim. Raises MemberGone, IncarnationChanged."""
        ...

    async def stand(
        self, session: Session, group: str, request_id: str, value: bytes, cell: str | None = None
    ) -> tuple[Member, Claimed | Waiting]:
        """`join`, then `claim`, in one round trip where the engine can; `engines.trips` does it in two. Idempotent, and raises
        what both raise. After EngineUnavailable, or an error that a retry cannot mend (InvalidInput), there is no member."""
        ...

    async def update(self, member: Member, value: bytes) -> None:
        """Change the member's value. Its place and revision stay. Raises MemberGone."""
        ...

    async def leave(self, member: Member) -> None:
        """Leave the group. Compares the revision, so a late retry never removes a member that joined again. A member that is gone
        is no error."""
        ...

    async def remove(self, group: str, id: str, revision: int) -> bool:  # noqa: A002  - the member's id
        """Remove another session's member, for operators. False: there is no such member with that revision."""
        ...

    async def roster(self, group: str) -> Roster:
        """The live members at one revision. It includes every change that was acknowledged before the call."""
        ...

    def watch(self, group: str, after: object) -> AsyncIterator[None]:
        """Yields wake-ups, never data. With the cursor of a Roster: at least one after any later change of the group's members or
        cells. With the cursor of a Waiting: at least one when the member in front, or the waiting member itself, is gone; so one
        member that leaves need not wake a thousand. Wake-ups may be spurious or merged. Raises WatchLost: read again, then watch
        from there."""
        ...

    async def read_cell(self, group: str, name: str) -> Cell:
        """The cell as it is now (linearizable). An absent cell has value None, and version 0 if it never existed."""
        ...

    async def write_cells(
        self, group: str, writes: Sequence[CellWrite], claimed: Claimed | None
    ) -> tuple[Cell, ...]:
        """Write all cells in one atomic step, or none. With `claimed`, only while that member is still first.

        Raises VersionConflict, NotFirst (also when the member is gone), InvalidInput (too large, the same name twice).
        """
        ...

    async def close(self) -> None:
        """Close connections and files. Does not end sessions."""
        ...


@runtime_checkable
class SucceedingEngine(Protocol):
    """What an engine may do besides: tell a candidate that was woken that it is first, sooner than by a `claim`."""

    async def succeed(self, member: Member, cell: str | None = None) -> Claimed | None:
        """What a claim answered at one moment since the member in front left, after the session's last acknowledged renewal was sent. So
        the cell has everything that was written before that member left. None: only `claim` can tell. Raises no EngineError."""
        ...


@runtime_checkable
class ListingEngine(Protocol):
    """Optional: enumerate and remove groups. `incumbent list`, `incumbent prune` and the dashboard need this."""

    def list_groups(self, prefix: str = "") -> AsyncGenerator[Sequence[StoredGroup], None]:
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

    def watch_groups(self, prefix: str = "") -> AsyncGenerator[str | None, None]:
        """Yield the name of each group whose members or cells may have changed. Writes nothing.

        None means that any group may have changed, and is always the first item: nothing after it is missed. Only the expiry
        of a session may go unreported. Raises WatchLost and EngineUnavailable.
        """
        ...


class Ender(Protocol):
    """Ends sessions by reference. The guardian, a process of its own, imports nothing else of an engine."""

    async def prepare(self, ref: Ref) -> None:
        """Connect now, so that `end` is quick. Does not touch the session."""
        ...

    async def end(self, ref: Ref) -> bool:
        """As Engine.end_session. Retries until the engine answers; the caller sets a timeout."""
        ...

    async def close(self) -> None: ...
