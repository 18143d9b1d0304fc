"""The binary format of the log's records. No I/O.

::

    magic, length, batch, place, size of batch, term, index, chain, crc | payload     padded to 8 bytes

All records of one `persist` call are one *batch*. They become durable together, and the next batch is written only after this one was
acknowledged. `term` and `index` belong to the last log entry after the record. Every record has two checksums:

- `crc` covers the record alone, so a good record can be recognised after a damaged one. It includes the random salt of the segment, so no
  value that a client stores can look like a record.
- `chain` covers the record and the chain before it, over all segments. So a missing, repeated or foreign record is noticed.

CRC-32 detects accidents. It does not protect against a person who can write the file.
"""

import struct
import zlib
from typing import Final, NamedTuple

import msgspec

from incumbent.consensus.api import DurableRecord, LogEntry, Membership
from incumbent.errors import invariant
from incumbent.ids import Index, Term

RECORD_BYTES_MAX: Final = 1024 * 1024 * 1024
"""Far more than the largest record: all appends that can be in flight to one follower."""
ALIGN: Final = 8
MAGIC: Final = b"iREC"
_HEADER: Final = struct.Struct("<4sIQIIQQII")  # magic, length, batch, place, size, term, index, chain, crc
_PLACE: Final = struct.Struct("<QIIQQ")


class SnapshotMeta(msgspec.Struct, frozen=True, array_like=True):
    """The log's description of a snapshot. The state has a file of its own."""

    index: Index
    term: Term
    membership: Membership
    size: int
    crc: int


class StoredRecord(msgspec.Struct, frozen=True, array_like=True):
    """The payload of a record: a consensus.api.DurableRecord, and data of the log itself."""

    hard_state: bytes | None = None
    truncate_from: Index | None = None
    entries: tuple[LogEntry, ...] = ()
    snapshot: SnapshotMeta | None = None
    oldest: int | None = None
    """Segments with a lower number are not needed any more."""
    seals: bool = False
    """The last record of its segment. The next segment is durable, and holds everything after it."""

    @property
    def highest(self) -> LastEntry:
        """Of the entries in this record. Multi-Paxos writes them in any order."""
        if not self.entries:
            return LastEntry()
        entry = max(self.entries, key=lambda entry: entry.index)
        return LastEntry(entry.term, entry.index)


class LastEntry(NamedTuple):
    """Term and index of the last stored entry; 0 and 0 if there is none."""

    term: int = 0
    index: int = 0  # type: ignore[assignment]  # a field, not tuple.index()


class FoundRecord(NamedTuple):
    """A record whose own checksum is right."""

    batch: int
    place: int
    size: int
    last: LastEntry
    chain: int
    payload: bytes
    end: int  # the offset after it


_encoder = msgspec.msgpack.Encoder(order="sorted")
_decoder = msgspec.msgpack.Decoder(StoredRecord)


def to_stored(record: DurableRecord, meta: SnapshotMeta | None, oldest: int | None) -> StoredRecord:
    return StoredRecord(record.hard_state, record.truncate_from, tuple(record.entries), meta, oldest)


class EncodedRecord(NamedTuple):
    stored: StoredRecord
    payload: bytes

    @property
    def size(self) -> int:
        """The size in a segment."""
        return _HEADER.size + len(self.payload) + ALIGN


def encode(stored: StoredRecord) -> EncodedRecord:
    payload = _encoder.encode(stored)
    invariant(len(payload) <= RECORD_BYTES_MAX, "a record is bounded", bytes=len(payload))
    return EncodedRecord(stored, payload)


def decode(payload: bytes) -> StoredRecord:
    """Raises msgspec.MsgspecError."""
    return _decoder.decode(payload)


def last_after(stored: StoredRecord, before: LastEntry) -> LastEntry:
    """The last entry after a record. The term is 0 if it is not known, as after a truncation."""
    last = before
    if stored.snapshot is not None and stored.snapshot.index > last.index:
        last = LastEntry(stored.snapshot.term, stored.snapshot.index)
    if stored.truncate_from is not None and stored.truncate_from <= last.index:
        last = LastEntry(0, stored.truncate_from - 1)
    highest = stored.highest
    return highest if highest.index >= last.index else last


def frame(
    payload: bytes, batch: int, place: int, size: int, last: LastEntry, chain: int, salt: bytes
) -> tuple[bytes, int]:
    """The bytes of a record in a segment, and the new chain checksum."""
    chain = chained(chain, batch, place, size, last, payload)
    header = _HEADER.pack(MAGIC, len(payload), batch, place, size, *last, chain, 0)[:-4]
    whole = header + _crc(salt, header, payload).to_bytes(4, "little") + payload
    return whole + bytes(-len(whole) % ALIGN), chain


def chained(before: int, batch: int, place: int, size: int, last: LastEntry, payload: bytes) -> int:
    return zlib.crc32(payload, zlib.crc32(_PLACE.pack(batch, place, size, *last), before))


def find(data: bytes, offset: int, salt: bytes) -> FoundRecord | None:
    """The record at `offset` whose own checksum is right; None if there is none."""
    if data[offset : offset + len(MAGIC)] != MAGIC or offset + _HEADER.size > len(data):
        return None
    _, length, batch, place, size, term, index, chain, crc = _HEADER.unpack_from(data, offset)
    start = offset + _HEADER.size
    if length > RECORD_BYTES_MAX or start + length > len(data):
        return None
    payload = data[start : start + length]
    if _crc(salt, data[offset : start - 4], payload) != crc:
        return None
    end = start + length
    return FoundRecord(batch, place, size, LastEntry(term, index), chain, payload, end + -end % ALIGN)


def _crc(salt: bytes, header: bytes, payload: bytes) -> int:
    return zlib.crc32(payload, zlib.crc32(header, zlib.crc32(salt)))
