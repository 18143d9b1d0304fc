"""The four kinds of record, their keys, and the changes of a group. PURE.

These are stored data: a change that earlier releases can't ignore needs a new FORMAT.
"""

from collections.abc import Collection, Mapping, Sequence
from hashlib import sha256
from typing import Any, Final

from msgspec import DecodeError, Struct, msgpack
from msgspec.structs import replace

from incumbent.engines.api import Cell, CellWrite, Member
from incumbent.engines.records.store import VERSION_BYTES
from incumbent.errors import MemberGone, NotFirst, Unsupported, VersionConflict
from incumbent.ids import TOKEN_NATIVE_BITS

FORMAT: Final = 1
META: Final = b"meta"
SESSIONS: Final = b"s/"
GROUPS: Final = b"g/"
LOSSES: Final = b"l/"
NAME_BYTES_IN_KEY: Final = 128
REQUEST_BYTES: Final = 10
"""The part of a session's ID that comes from the request. The rest is random, so that an ended session never returns."""
COUNTER_BITS: Final = 42
"""A revision is an epoch followed by a counter."""
EPOCH_MAX: Final = (1 << TOKEN_NATIVE_BITS - COUNTER_BITS) - 1
ANCESTORS_MAX: Final = 32
WATCHED_MAX: Final = 8
CELLS_SHARE: Final = 0.75
"""How much of a record cells may fill. The rest is kept for members, so that large cells don't stop an election."""

type Era = tuple[int, int]
"""The incarnation and the epoch. A session can only lead in the era in which it was opened."""
type StoredMark = tuple[str, int, int]
"""Where and when a session was found overdue: see `expiry`."""


class MetaRecord(Struct, frozen=True):
    format: int = FORMAT
    uuid: str = ""  # empty: there is no meta record
    server: str = ""  # the only server on which this data may be changed
    incarnation: int = 0
    epoch: int = 0  # rises when another server takes over, and with the incarnation
    floor: int = 0  # at least the revision of every deleted group, and the start of the epoch
    changes: int = 0  # of this record
    wait_ns: int | None = None  # after a promotion: the longest session that was known then
    promoted_ms: int = 0
    # Release 0.4.0 drops these two when it writes the record. The newest entries come first.
    addresses: tuple[bytes, ...] = ()  # at which clients have reached the owner
    former_servers: tuple[str, ...] = ()

    @property
    def era(self) -> Era:
        return self.incarnation, self.epoch


class LossRecord(Struct, frozen=True):
    """Asks whoever creates the meta record to wait for earlier leases, since release 0.9.0. Earlier releases never read it.

    A client that finds the table emptied can't create that record immediately, because a dump may be about to insert it.
    The key is random for the same reason.
    """

    wait_ns: int
    noticed_ms: int


class SessionRecord(Struct, frozen=True):
    id: bytes = b""  # empty until the session is opened
    lasts_ns: int = 0
    era: Era = (0, 0)
    renewals: int = 0
    renewed_ms: int = 0  # only a hint, for `Entry.expires_in`
    # The remaining fields are for overdue sessions (see `expiry`). Releases before 0.6.0 ignore them.
    server_ms: int = 0  # the server's time at the last renewal; 0 if the holder allows no marks
    mark: StoredMark | None = None
    first_mark: StoredMark | None = None  # release 0.6.0 drops it when it writes the record

    def without_marks(self) -> SessionRecord:
        return replace(self, mark=None, first_mark=None)


class ProbedSession(SessionRecord, frozen=True):
    """What a probe writes, since release 0.7.0 (see `expiry`).

    MySQL commits nothing for a row that stays the same. Readers of every release ignore the extra field.
    """

    probe: bytes = b""


class QueuePlace(Struct, frozen=True, array_like=True):
    session: bytes
    revision: int
    value: bytes
    # A waiter's mark, which its claim removes; releases before 0.6.0 drop it when they write the record.
    skippable_in: bytes | None = None  # the server's run at the join

    @property
    def id(self) -> str:
        return f"{self.revision:x}"

    @property
    def mark(self) -> bytes:
        """Bytes that the group's encoded record contains for as long as it has this place."""
        return msgpack.encode(self.session) + msgpack.encode(self.revision)


class GroupRecord(Struct, frozen=True):
    """Members and cells are in one record, so that one swap decides a guarded write.

    A change returns a new record, or the same object if there is nothing to write.
    """

    name: str
    revision: int = 0
    places: tuple[QueuePlace, ...] = ()
    cells: dict[str, tuple[bytes | None, int]] = {}
    ancestors: bytes = b""  # the latest versions before this one

    @property
    def is_empty(self) -> bool:
        return not (self.places or self.cells)

    def find(self, member: Member) -> QueuePlace | None:
        return next((p for p in self.places if p.revision == member.revision and p.id == member.id), None)

    def near(self, revision: int) -> tuple[QueuePlace, ...]:
        """The last places up to this revision. That member watches their sessions, and ends those that expire."""
        return tuple(place for place in self.places if place.revision <= revision)[-WATCHED_MAX - 1 :]

    def is_skippable(self, place: QueuePlace, run: bytes) -> bool:
        """After a restart or in a later epoch, the server may have lost the member's claim."""
        return place.skippable_in == run and epoch_of(place.revision) == epoch_of(self.revision)

    def cell(self, name: str) -> Cell:
        return Cell(*self.cells.get(name, (None, 0)))

    def descends_from(self, version: bytes) -> bool:
        return any(
            self.ancestors.startswith(version, at) for at in range(0, len(self.ancestors), VERSION_BYTES)
        )

    def above(self, floor: int) -> GroupRecord:
        return self if self.revision >= floor else replace(self, revision=floor)

    def replacing(self, version: bytes) -> GroupRecord:
        return replace(self, ancestors=(version + self.ancestors)[: ANCESTORS_MAX * VERSION_BYTES])

    def joined(self, session: bytes, value: bytes, run: bytes | None = None) -> GroupRecord:
        """A repeated join writes too, because only an acknowledged write shows that the member is durable."""
        if any(place.session == session for place in self.places):
            return self._next()
        mine = QueuePlace(session, self.revision + 1, value, run if self.places else None)
        return self._next(places=(*self.places, mine))

    def claimed(self, member: Member) -> GroupRecord:
        if (mine := self.find(member)) is None or mine.skippable_in is None:
            return self
        return self._next(
            places=tuple(replace(p, skippable_in=None) if p is mine else p for p in self.places)
        )

    def skipped(self, member: Member, run: bytes) -> GroupRecord:
        return self.left(member) if (mine := self.find(member)) and self.is_skippable(mine, run) else self

    def left(self, member: Member) -> GroupRecord:
        mine = self.find(member)
        return self if mine is None else self._next(places=tuple(p for p in self.places if p is not mine))

    def without(self, ended: Collection[bytes], claims: Member | None = None) -> GroupRecord:
        """If the member that `claims` becomes first, this also removes its mark, which saves a write in a failover."""
        places = tuple(place for place in self.places if place.session not in ended)
        if claims and places and places[0].revision == claims.revision:
            places = (replace(places[0], skippable_in=None), *places[1:])
        return self if len(places) == len(self.places) else self._next(places=places)

    def updated(self, member: Member, value: bytes) -> GroupRecord:
        if (mine := self.find(member)) is None:
            raise member_gone(member)
        return self._next(places=tuple(replace(p, value=value) if p is mine else p for p in self.places))

    def written(self, writes: Sequence[CellWrite], guard: Member | None) -> GroupRecord:
        if guard is not None:
            is_first = bool(self.places) and self.find(guard) is self.places[0]
            if not is_first or epoch_of(guard.revision) < epoch_of(self.revision):
                raise NotFirst(f"member {guard.id} is not the first of {self.name!r}")
        for write in writes:
            if write.expected_version not in (None, version := self.cell(write.name).version):
                raise VersionConflict(
                    f"the cell {write.name!r} has version {version}, not {write.expected_version}"
                )
        return self._next(cells=self.cells | {each.name: (each.value, self.revision + 1) for each in writes})

    def pruned(self, cells: Mapping[str, int]) -> GroupRecord:
        if self.places or any(self.cell(name).version != version for name, version in cells.items()):
            raise VersionConflict(f"{self.name!r} is in use")
        kept = {name: cell for name, cell in self.cells.items() if name not in cells}
        return self if len(kept) == len(self.cells) else self._next(cells=kept)

    def _next(self, **changes: Any) -> GroupRecord:
        return replace(self, revision=self.revision + 1, **changes)


def epoch_of(revision: int) -> int:
    return revision >> COUNTER_BITS


def member_gone(member: Member) -> MemberGone:
    return MemberGone(f"member {member.id} of {member.group!r} has left, was removed, or its session ended")


def group_prefix(name: str) -> bytes:
    """The start of the keys of all groups whose names start with `name`."""
    return GROUPS + name.encode()[:NAME_BYTES_IN_KEY]


def group_key(name: str) -> bytes:
    whole = name.encode()
    if len(whole) <= NAME_BYTES_IN_KEY:
        return GROUPS + whole
    return group_prefix(name) + sha256(whole).hexdigest().encode()


def session_key(session: bytes) -> bytes:
    return SESSIONS + session[:REQUEST_BYTES].hex().encode()


def decoded[R: Struct](content: bytes, kind: type[R]) -> R:
    """Raises Unsupported."""
    try:
        return msgpack.decode(content, type=kind)
    except (DecodeError, UnicodeDecodeError) as error:
        raise Unsupported(
            f"a stored record is damaged, or a newer release wrote it ({error}); upgrade, or restore a backup"
        ) from error
