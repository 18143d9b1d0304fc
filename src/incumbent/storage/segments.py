"""One file of the log::

    header  magic, format, number, disk id, salt, and where it starts: batch, term, index, chain; crc     128 bytes
    head    the first batch: hard state, snapshot and oldest segment as they are, so that no older segment is needed for them
    records ...
    seal    when it is full and the next segment is durable: the last record
    zeros   to the end of the file, always some: a file without them was cut short

A segment is zero-filled ahead of its records, so that a commit is one write inside the file and one fdatasync. It is made under
another name, with its head, and renamed when it is durable: what has the name was whole.
"""

import os
import struct
import zlib
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import msgspec

from incumbent.errors import IdentityMismatch, InvalidInput, StorageCorrupt
from incumbent.ids import DiskId
from incumbent.storage import files, records
from incumbent.storage.records import ALIGN, EncodedRecord, LastEntry, StoredRecord
from incumbent.system.atomic_file import move_into_place
from incumbent.system.open_files import open_file

SEGMENT_BYTES: Final = 64 * 1024 * 1024
"""A larger segment is ended. The batch that would exceed this size goes into the next segment."""
SUFFIX: Final = ".segment"
HEADER_BYTES: Final = 128
ADVICE: Final = (
    "this node must not vote with this data. Move the data directory aside, keep it, and add the node "
    "again as a new voter"
)
_MAGIC: Final = b"INCLOG\x00\x02"
_FORMAT: Final = 2
# magic, format, number, disk, salt, batch, term, index, chain, crc
_HEADER: Final = struct.Struct("<8sIQ12s4sQQQII")
_ZEROS_MIN: Final = ALIGN
"""The number of zeros after the last record of every segment, even during a write."""


@dataclass(slots=True)
class SegmentCursor:
    """The position of the next record, and the checksum that it continues."""

    offset: int
    chain: int
    batch: int  # the last complete batch; 0 before the first
    last: LastEntry

    def copy(self) -> SegmentCursor:
        return SegmentCursor(self.offset, self.chain, self.batch, self.last)


@dataclass(slots=True)
class ScannedSegment:
    """The content of a segment."""

    records: list[StoredRecord]
    sealed: bool


class SegmentUnreadable(InvalidInput, StorageCorrupt):
    """A file that is named like a segment does not begin like one: it is foreign, or damaged."""


def path_of(directory: Path, number: int) -> Path:
    return directory / f"{number:010d}{SUFFIX}"


class Segment:
    """An open file of the log. Methods raise OSError. After an error nothing more is written to it."""

    def __init__(
        self, path: Path, fd: int, number: int, salt: bytes, start: SegmentCursor, length: int
    ) -> None:
        self.path = path
        self.number = number
        self.start = start.copy()
        self.at = start
        self.top = 0  # the highest index written here
        self._fd = fd
        self._salt = salt
        self._length = length

    @classmethod
    def create(
        cls, directory: Path, number: int, disk: DiskId, before: SegmentCursor | None, head: StoredRecord
    ) -> Segment:
        """Make a durable segment that continues `before`. None: the first one of a log."""
        salt = os.urandom(4)
        chain = zlib.crc32(disk.encode(), zlib.crc32(salt)) if before is None else before.chain
        batch, last = (0, LastEntry()) if before is None else (before.batch, before.last)
        header = _HEADER.pack(_MAGIC, _FORMAT, number, disk.encode(), salt, batch, *last, chain, 0)[:-4]
        header += zlib.crc32(header).to_bytes(4, "little")
        path = path_of(directory, number)
        unfinished = path.with_suffix(".new")
        fd = open_file(unfinished, os.O_RDWR | os.O_CREAT | os.O_TRUNC, 0o600)
        segment = cls(path, fd, number, salt, SegmentCursor(HEADER_BYTES, chain, batch, last), HEADER_BYTES)
        try:
            files.write_all(fd, header.ljust(HEADER_BYTES, b"\0"), 0)
            segment._write([records.encode(head)])
            files.sync(fd)
            move_into_place(unfinished, path)
        except BaseException:
            segment.close()
            raise
        return segment

    @classmethod
    def open(cls, path: Path, number: int, disk: DiskId) -> tuple[Segment, bytes]:
        """Open a segment and read it from the disk.

        Raises StorageCorrupt; IdentityMismatch; InvalidInput if it is not a segment, or of a later format; OSError.
        """
        fd = open_file(path, os.O_RDWR)
        try:
            data = files.read_from_disk(fd)
            salt, start = _check_header(path, number, disk, data)
            return cls(path, fd, number, salt, start, len(data)), data
        except BaseException:
            os.close(fd)
            raise

    @property
    def closed(self) -> bool:
        return self._fd < 0

    def close(self) -> None:
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1

    # --- writing -----------------------------------------------------------------------------------------------------

    def has_room(self, size: int, limit: int | None = None) -> bool:
        """Whether a batch of `size` bytes fits. Every segment accepts at least one batch, however large."""
        return self.at.offset + size <= (limit or SEGMENT_BYTES)

    def append(self, batch: Sequence[EncodedRecord]) -> None:
        """Make a batch durable."""
        self._write(batch)
        files.sync_data(self._fd)

    def seal(self) -> None:
        """End this segment. The next one is durable, and its first record continues the checksum of this last one."""
        at = self.at.copy()
        self.append([records.encode(StoredRecord(seals=True))])
        self.at = at

    def _write(self, batch: Sequence[EncodedRecord]) -> None:
        at = self.at.copy()
        at.batch += 1
        data = bytearray()
        for place, (stored, payload) in enumerate(batch):
            at.last = records.last_after(stored, at.last)
            frame, at.chain = records.frame(
                payload, at.batch, place, len(batch), at.last, at.chain, self._salt
            )
            data += frame
        at.offset += len(data)
        if at.offset + _ZEROS_MIN > self._length:
            self._extend(at.offset + _ZEROS_MIN)
        files.write_all(self._fd, data, self.at.offset)
        self.at = at
        self.top = max(self.top, *(stored.highest.index for stored, _ in batch))

    def _extend(self, needed: int) -> None:
        size = max(files.ZEROS_BYTES, needed - self._length)
        files.write_zeros(self._fd, size, self._length)
        self._length += size
        files.sync(self._fd)  # with the new length

    # --- reading -----------------------------------------------------------------------------------------------------

    def scan(self, data: bytes) -> ScannedSegment:
        """The records of every complete batch, up to the first one that is missing or damaged. `at` is the position after them. An incomplete
        batch was never acknowledged, so it does not count."""
        found = ScannedSegment([], False)
        while True:
            batch, at = self._scan_batch(data)
            if at is None:
                break
            if batch[0].seals:
                found.sealed = True
                break
            found.records += batch
            self.at = at
        if not found.records:
            raise StorageCorrupt(f"{self.path}: the record at offset {HEADER_BYTES} is corrupt; {ADVICE}")
        self.top = max(self.top, *(stored.highest.index for stored in found.records))
        return found

    def _scan_batch(self, data: bytes) -> tuple[list[StoredRecord], SegmentCursor | None]:
        at = self.at.copy()
        at.batch += 1
        batch: list[StoredRecord] = []
        while True:
            found = records.find(data, at.offset, self._salt)
            if found is None or (found.batch, found.place) != (at.batch, len(batch)):
                return [], None
            if found.chain != records.chained(at.chain, *found[:4], found.payload):
                return [], None
            batch.append(self._decode(found.payload, at.offset))
            at.offset, at.chain, at.last = found.end, found.chain, found.last
            if len(batch) == found.size:
                return batch, at

    def _decode(self, payload: bytes, offset: int) -> StoredRecord:
        try:
            return records.decode(payload)
        except msgspec.MsgspecError as error:
            raise StorageCorrupt(
                f"{self.path}: the record at offset {offset} is complete but cannot be decoded ({error}); {ADVICE}"
            ) from error

    def cut_torn_tail(self, data: bytes) -> int:
        """Check that only zeros follow the last complete batch. Returns the number of removed bytes.

        A crash can damage only the batch that was being written, and no client was told that it is durable. A disk can write the later parts of
        one write first. So a damaged record is the result of a crash if all good records after it belong to the same batch. A good record of
        a LATER batch proves that the damaged one had been durable ("Protocol-Aware Recovery for Consensus-Based Storage", FAST 2018). Then this
        raises StorageCorrupt: to go on without the record would lose an acknowledged change.
        """
        start = self.at.offset
        end = len(data.rstrip(b"\0"))
        if end <= start:
            return 0
        offset = data.find(records.MAGIC, start, end)
        while offset >= 0:
            later = records.find(data, offset, self._salt)
            if later is not None and later.batch > self.at.batch + 1:
                raise StorageCorrupt(
                    f"{self.path}: the record at offset {start} is corrupt, and the one at offset {offset} "
                    f"was written after it had been acknowledged; {ADVICE}"
                )
            offset = data.find(records.MAGIC, offset + 1, end)
        files.write_all(self._fd, bytes(end - start), start)
        files.sync_data(self._fd)
        return end - start


def _check_header(path: Path, number: int, disk: DiskId, data: bytes) -> tuple[bytes, SegmentCursor]:
    header = data[: _HEADER.size]
    if len(data) < HEADER_BYTES or header[:6] != _MAGIC[:6]:
        raise SegmentUnreadable("data_dir", f"{path} is not a Raft log", "use this node's own data directory")
    magic, version, says, owner, salt, batch, term, index, chain, crc = _HEADER.unpack(header)
    if magic != _MAGIC or version != _FORMAT:
        # Another format changes both fields alike, and may keep its checksum elsewhere.
        is_intact = int.from_bytes(magic[6:]) == version > 0 or zlib.crc32(header[:-4]) == crc
        if not is_intact:
            raise SegmentUnreadable("data_dir", f"{path} has a damaged header", ADVICE)
        raise InvalidInput("data_dir", f"{path} has an unsupported format", "use the release that wrote it")
    if zlib.crc32(header[:-4]) != crc or says != number:
        raise StorageCorrupt(f"{path}: the file's header is damaged; {ADVICE}")
    if owner != disk.encode():
        raise IdentityMismatch(
            f"data_dir: {path} belongs to disk {owner.decode(errors='replace')}, but this node's disk is "
            f"{disk}; do not copy logs between nodes"
        )
    if len(data) < HEADER_BYTES + _ZEROS_MIN or any(data[-_ZEROS_MIN:]):
        raise StorageCorrupt(f"{path}: the file is truncated at offset {len(data)}; {ADVICE}")
    return salt, SegmentCursor(HEADER_BYTES, chain, batch, LastEntry(term, index))
