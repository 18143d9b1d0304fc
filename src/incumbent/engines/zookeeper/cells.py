"""The format of a cell's node, and what it shows about a lost answer. PURE.

A cell's node is deleted only by pruning. It holds the kind, the random id of the step that wrote it last, and the value. A value above 32 KiB has
a node of its own below: a transaction has room for 1 MiB, and sixteen cells of 256 KiB would need 4. These nodes are written before
the transaction that names them, so that a reader sees all cells of a step or none.

A cell's version is the zxid of its last write. It rises even if an operator deletes the node. Each write compares the node's own counter,
which was read together with that zxid.
"""

from dataclasses import dataclass
from enum import Enum, auto
from typing import Final

from incumbent.engines.api import Cell, CellWrite
from incumbent.errors import InvariantViolated

INLINE_BYTES_MAX: Final = 32 * 1024
"""Sixteen of these fit one transaction."""
WRITER_BYTES: Final = 16
_ABSENT: Final = b"\0"
_INLINE: Final = b"\1"
_APART: Final = b"\2"


class TransactionTrace(Enum):
    """What the cells show about a transaction whose answer was lost, read when it can no longer arrive."""

    DONE = auto()
    NOT_DONE = auto()
    LOST = auto()  # overwritten more than once since, or pruned: not decidable


@dataclass(frozen=True, slots=True)
class StoredCell:
    """A cell's node as it was read. `counter` is None when there is no node."""

    counter: int | None = None
    version: int = 0
    writer: bytes = b""
    value: bytes | None = None
    apart: bool = False  # the value lies in a node of its own
    created: int = 0  # the zxid that created the node

    @classmethod
    def of(cls, data: bytes, counter: int, zxid: int, created: int) -> StoredCell:
        if not data:
            return cls(counter, created=created)  # created empty, before its first write
        kind, writer, value = data[:1], data[1 : 1 + WRITER_BYTES], data[1 + WRITER_BYTES :]
        if kind not in (_ABSENT, _INLINE, _APART) or len(writer) != WRITER_BYTES:
            raise InvariantViolated(f"a cell's {len(data)} bytes are not in the format of encode")
        return cls(counter, zxid, writer, value if kind == _INLINE else None, kind == _APART, created)

    @property
    def apart_name(self) -> str:
        return self.writer.hex()

    def fits(self, write: CellWrite) -> bool:
        return write.expected_version is None or write.expected_version == self.version


def lies_apart(value: bytes | None) -> bool:
    return value is not None and len(value) > INLINE_BYTES_MAX


def encode(value: bytes | None, writer: bytes) -> bytes:
    if value is None:
        return _ABSENT + writer
    return _APART + writer if lies_apart(value) else _INLINE + writer + value


def trace(writer: bytes, before: list[StoredCell], now: list[StoredCell]) -> TransactionTrace:
    """What became of the transaction of `writer`, which found the cells as in `before`. All cells are written or none, so one with its id
    proves the whole."""
    if any(stored.writer == writer for stored in now):
        return TransactionTrace.DONE
    written = [
        (new.counter or 0) - (old.counter or 0)
        for old, new in zip(before, now, strict=True)
        if new.counter is not None and new.created == old.created  # a new node counts from 0 again
    ]
    if any(count <= 1 for count in written):
        return TransactionTrace.NOT_DONE  # written once since, by another step: our comparison failed
    return TransactionTrace.LOST


def written(write: CellWrite, version: int) -> Cell:
    return Cell(write.value, version)
