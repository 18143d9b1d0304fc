"""The state of the replicated machine as the protocol sees it: bytes that may stay on the disk. PURE."""

import zlib
from dataclasses import dataclass
from typing import NamedTuple, Protocol

from incumbent.errors import invariant
from incumbent.ids import Index, Term


class StoredBytes(Protocol):
    """Immutable bytes that are stored elsewhere, for example in a file."""

    @property
    def crc(self) -> int:
        """zlib.crc32 of all bytes."""
        ...

    def __len__(self) -> int: ...

    def __getitem__(self, where: slice, /) -> bytes: ...


@dataclass(frozen=True, slots=True)
class ReceivedBytes:
    """Size and checksum of a snapshot's state whose pieces went to the storage with earlier records. The bytes themselves can be
    read only from the snapshot that `advance` gets."""

    size: int
    crc: int

    def __len__(self) -> int:
        return self.size

    def __getitem__(self, where: slice, /) -> bytes:
        invariant(False, "a snapshot is read only after it is stored")
        return b""


Blob = bytes | StoredBytes


class SnapshotPiece(NamedTuple):
    """A part of another node's state. The storage appends it to the part before it; offset 0 begins a new state."""

    index: Index  # type: ignore[assignment]  # a field, not tuple.index()
    term: Term
    offset: int
    data: bytes


def crc_of(state: Blob) -> int:
    return zlib.crc32(state) if isinstance(state, bytes) else state.crc
