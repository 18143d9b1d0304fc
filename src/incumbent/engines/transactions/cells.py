"""Write the cells of a step in one transaction, and find out what became of it when the answer is lost. PURE.

The transaction writes all cells or none. It compares the expected versions; for a guarded step also that the member is first.
Each cell holds the random id of the step that wrote it last, and its version only rises. So when an answer is lost, reading the
cells tells whether the step was done. `Keys` says where cells lie in a store.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum, auto
from typing import Final, Protocol

from incumbent.engines.api import Cell, CellWrite, Claimed, Member
from incumbent.errors import InvariantViolated, NotFirst, VersionConflict, invariant
from incumbent.kv.api import Compare, Condition, Is, OperationResult, PutKey, Range, Result, Txn

WRITER_BYTES: Final = 16
_ABSENT: Final = b"\0"
_PRESENT: Final = b"\1"


class StepTrace(Enum):
    """What reading the cells shows about a step whose answer was lost."""

    DONE = auto()
    NOT_DONE = (
        auto()
    )  # yet; the request may still arrive. Sending it again is safe, because the versions admit it once
    REFUSED = auto()  # not done, and never will be: a cell has a newer version than expected
    LOST = auto()  # the cells were overwritten since, or no version was expected: not decidable


class Keys(Protocol):
    """Where cells lie in a store, and what proves there that a member is first."""

    def cell_key(self, group: str, name: str) -> bytes: ...

    def is_first(self, member: Member) -> tuple[Condition, ...]: ...

    def look(self, group: str) -> tuple[Range, Range]:
        """The reads that `was_first` needs: the members, the incarnation."""
        ...

    def was_first(self, member: Member, found: OperationResult, incarnation: OperationResult) -> bool: ...


@dataclass(frozen=True, slots=True)
class CellStep:
    keys: Keys
    group: str
    writes: Sequence[CellWrite]
    claimed: Claimed | None
    writer: bytes  # random, this step's own

    def transaction(self) -> Txn:
        """When it is refused, its answer holds what tells NotFirst from VersionConflict."""
        return Txn(
            conditions=(
                *(self.keys.is_first(self.claimed.member) if self.claimed is not None else ()),
                *(
                    Condition(self._key(w), Compare.VERSION, Is.EQUAL, w.expected_version)
                    for w in self.writes
                    if w.expected_version is not None
                ),
            ),
            then=(
                *(PutKey(self._key(w), encode_cell(w.value, self.writer)) for w in self.writes),
                # Without an expected version the new one cannot be computed, so it is read.
                *(Range(self._key(w)) for w in self.writes if w.expected_version is None),
            ),
            orelse=self.keys.look(self.group) if self.claimed is not None else (),
        )

    def written(self, result: Result) -> tuple[Cell, ...]:
        """The cells as they are now. Raises NotFirst, VersionConflict."""
        if not result.succeeded:
            if self.claimed is not None and not self.keys.was_first(self.claimed.member, *result.results):
                raise NotFirst(f"member {self.claimed.member.id} is not the first of its group")
            raise self.conflict()
        blind = iter(result.results[len(self.writes) :])
        return tuple(
            Cell(
                w.value, next(blind).kvs[0].version if w.expected_version is None else w.expected_version + 1
            )
            for w in self.writes
        )

    def cells(self) -> Txn:
        """What `trace` reads."""
        return Txn(then=tuple(Range(self._key(w)) for w in self.writes))

    def trace(self, result: Result) -> tuple[StepTrace, tuple[Cell, ...]]:
        """What became of the step, and its cells when it is DONE and all their versions are known."""
        now = [_Stored.of(found) for found in result.results]
        pairs = list(zip(self.writes, now, strict=True))
        if any(stored.writer == self.writer for stored in now):
            # One cell with our id proves the whole step, since all are written or none. Example: we wrote a and b, expecting versions 3
            # and 5; b was overwritten since. Then a has our id, and our versions were 4 and 6.
            if any(w.expected_version is None and stored.writer != self.writer for w, stored in pairs):
                return StepTrace.LOST, ()
            versions = (s.version if w.expected_version is None else w.expected_version + 1 for w, s in pairs)
            return StepTrace.DONE, tuple(Cell(w.value, v) for w, v in zip(self.writes, versions, strict=True))
        expected = [(w.expected_version, s.version) for w, s in pairs if w.expected_version is not None]
        if any(version <= old for old, version in expected):
            return StepTrace.NOT_DONE, ()
        if any(version == old + 1 for old, version in expected):
            return (
                StepTrace.REFUSED,
                (),
            )  # exactly one write came after the version that we expected, and it has another id
        return StepTrace.LOST, ()

    def conflict(self) -> VersionConflict:
        named = ", ".join(repr(w.name[:40]) for w in self.writes if w.expected_version is not None)
        return VersionConflict(f"at least one of the cells {named} does not have the expected version")

    def _key(self, write: CellWrite) -> bytes:
        return self.keys.cell_key(self.group, write.name)


@dataclass(frozen=True, slots=True)
class _Stored:
    value: bytes | None
    version: int
    writer: bytes

    @classmethod
    def of(cls, found: OperationResult) -> _Stored:
        if not found.kvs:
            return cls(None, 0, b"")
        kv = found.kvs[0]
        value, writer = decode_cell(kv.value)
        return cls(value, kv.version, writer)


def as_cell(found: OperationResult) -> Cell:
    stored = _Stored.of(found)
    return Cell(stored.value, stored.version)


def encode_cell(value: bytes | None, writer: bytes) -> bytes:
    """A cell as it is stored. `writer` is the id of the step that wrote it: a client that lost the answer recognises its own
    write by it, even among writes of the same value."""
    invariant(len(writer) == WRITER_BYTES, "a writer's id has the expected length", size=len(writer))
    return (_ABSENT if value is None else _PRESENT) + writer + (value or b"")


def decode_cell(stored: bytes) -> tuple[bytes | None, bytes]:
    """The value (None = deleted) and the writer."""
    kind, writer, value = stored[:1], stored[1 : 1 + WRITER_BYTES], stored[1 + WRITER_BYTES :]
    if kind not in (_ABSENT, _PRESENT) or len(writer) != WRITER_BYTES or (kind == _ABSENT and value):
        raise InvariantViolated(f"a cell's {len(stored)} bytes are not in the format of encode_cell")
    return (value if kind == _PRESENT else None), writer
