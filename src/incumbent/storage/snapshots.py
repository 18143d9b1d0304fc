"""Snapshots, each in a file of its own, never whole in memory::

    header  magic, format, index, size, crc of all, crc of the table, crc     64 bytes, written last
    state   in chunks of CHUNK_BYTES
    table   the CRC-32 of each chunk

A file is written under another name, synced, renamed and the directory synced: what has the name is whole. Only the log says
which one counts; files of an older index are deleted once it says so.
"""

import os
import struct
import weakref
import zlib
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

from incumbent.consensus.blob import SnapshotPiece
from incumbent.errors import StorageCorrupt, invariant
from incumbent.ids import Index
from incumbent.storage import files
from incumbent.system.atomic_file import move_into_place
from incumbent.system.open_files import READ_AND_SYNC, drop_cached, open_file, read_at

CHUNK_BYTES: Final = 1024 * 1024
SYNC_BYTES: Final = 16 * CHUNK_BYTES
"""How much is written between two syncs. Each sync is short then, so the log does not wait long for the same disk."""
DIRECTORY: Final = "snapshots"
_MAGIC: Final = b"INCSNP\x00\x01"
_FORMAT: Final = 1
_HEADER: Final = struct.Struct("<8sIQQIII")  # magic, format, index, size, crc, crc of the table, crc
_HEADER_BYTES: Final = 64
_UNFINISHED: Final = ".new"


class SnapshotFile:
    """A consensus.blob.Kept. It checks the data that it reads. Any thread can read it, even after the file was deleted."""

    def __init__(self, path: Path) -> None:
        """Raises OSError; StorageCorrupt if the header or the table is damaged."""
        self.path = path
        self._size: int
        self._fd = open_file(path, READ_AND_SYNC)
        weakref.finalize(self, os.close, self._fd)
        header = read_at(self._fd, _HEADER.size, 0)
        if len(header) < _HEADER.size or header[:8] != _MAGIC or zlib.crc32(header[:-4]) != _crc_in(header):
            raise StorageCorrupt(f"{path}: the snapshot's header is damaged")
        _, version, index, self._size, self.crc, table_crc, _ = _HEADER.unpack(header)
        if version != _FORMAT:
            raise StorageCorrupt(
                f"{path} has the unsupported format {version}; use the release that wrote it"
            )
        self.index = Index(index)
        table = read_at(self._fd, 4 * -(-self._size // CHUNK_BYTES), _HEADER_BYTES + self._size)
        if zlib.crc32(table) != table_crc:
            raise StorageCorrupt(f"{path}: the snapshot's table is damaged")
        self._table = struct.unpack(f"<{len(table) // 4}I", table)

    def __len__(self) -> int:
        return self._size

    def __getitem__(self, where: slice, /) -> bytes:
        """Raises StorageCorrupt if a needed chunk is damaged."""
        start, stop, step = where.indices(self._size)
        invariant(step == 1, "a snapshot is read in order", where=where)
        if start >= stop:
            return b""
        first = start // CHUNK_BYTES
        data = b"".join(self._chunk(number) for number in range(first, -(-stop // CHUNK_BYTES)))
        return data[start - first * CHUNK_BYTES : stop - first * CHUNK_BYTES]

    def chunks(self) -> Iterator[bytes]:
        """The whole state, in order."""
        return map(self._chunk, range(len(self._table)))

    def check(self) -> None:
        """Read a part from the disk. Raises StorageCorrupt."""
        files.sync(self._fd)
        drop_cached(self._fd)
        crc = 0
        for chunk in self.chunks():
            crc = zlib.crc32(chunk, crc)
        if crc != self.crc:
            raise StorageCorrupt(f"{self.path}: the snapshot differs from what was written")

    def _chunk(self, number: int) -> bytes:
        offset = number * CHUNK_BYTES
        length = min(CHUNK_BYTES, self._size - offset)
        chunk = read_at(self._fd, length, _HEADER_BYTES + offset)
        if len(chunk) != length or zlib.crc32(chunk) != self._table[number]:
            raise StorageCorrupt(f"{self.path}: the snapshot is damaged at offset {_HEADER_BYTES + offset}")
        return chunk


class UnfinishedSnapshot:
    """A snapshot's file while it is written. Methods raise OSError. After an error none may be called again."""

    def __init__(self, unfinished: Path, path: Path, index: Index) -> None:
        self.index = index
        self.size = 0
        self._crc = 0
        self._table: list[int] = []
        self._unsynced = 0
        self._unfinished, self._path = unfinished, path
        flags = os.O_RDWR | os.O_CREAT | os.O_TRUNC
        self._fd = open_file(unfinished, flags, 0o600)
        self._close = weakref.finalize(self, os.close, self._fd)

    def append(self, data: bytes) -> None:
        files.write_all(self._fd, data, _HEADER_BYTES + self.size)
        self._crc = zlib.crc32(data, self._crc)
        view = memoryview(data)
        while view:
            filled = self.size % CHUNK_BYTES
            part = view[: CHUNK_BYTES - filled]
            if filled:
                self._table[-1] = zlib.crc32(part, self._table[-1])
            else:
                self._table.append(zlib.crc32(part))
            self.size += len(part)
            view = view[len(part) :]
        self._unsynced += len(data)
        if self._unsynced >= SYNC_BYTES:
            files.sync_data(self._fd)
            self._unsynced = 0

    def finish(self) -> SnapshotFile:
        """Make it durable, and give it its final name."""
        table = struct.pack(f"<{len(self._table)}I", *self._table)
        files.write_all(self._fd, table, _HEADER_BYTES + self.size)
        header = _HEADER.pack(_MAGIC, _FORMAT, self.index, self.size, self._crc, zlib.crc32(table), 0)[:-4]
        files.write_all(self._fd, header + zlib.crc32(header).to_bytes(4, "little"), 0)
        files.sync(self._fd)
        self._close()
        move_into_place(self._unfinished, self._path)
        return SnapshotFile(self._path)


class SnapshotStore:
    """The directory of the snapshots."""

    def __init__(self, data_dir: Path) -> None:
        self._directory = data_dir / DIRECTORY
        self._incoming: UnfinishedSnapshot | None = None

    def prepare(self) -> None:
        """Make the directory, and delete unfinished files of a crash."""
        self._directory.mkdir(mode=0o700, exist_ok=True)
        for path in self._directory.glob("*" + _UNFINISHED):
            path.unlink()
        files.fsync_directory(self._directory)

    def path(self, index: Index) -> Path:
        return self._directory / f"{index:020d}.snapshot"

    def write(self, index: Index, chunks: Iterable[bytes]) -> SnapshotFile:
        """Write the chunks into a durable file. Blocks; it may run in any thread, at the same time as receive()."""
        path = self.path(index)
        file = UnfinishedSnapshot(path.with_suffix(_UNFINISHED), path, index)
        for chunk in chunks:
            file.append(chunk)
        return file.finish()

    def receive(self, piece: SnapshotPiece) -> None:
        """Append a part of another node's snapshot. It is durable after finish_received()."""
        if piece.offset == 0:
            unfinished = self._directory / f"incoming{_UNFINISHED}"
            self._incoming = UnfinishedSnapshot(unfinished, self.path(piece.index), piece.index)
        incoming = self._incoming
        invariant(
            incoming is not None and (incoming.index, incoming.size) == (piece.index, piece.offset),
            "a snapshot's chunks arrive in order",
            at=piece[:3],
        )
        assert incoming is not None
        incoming.append(piece.data)

    def finish_received(self, index: Index) -> SnapshotFile:
        incoming, self._incoming = self._incoming, None
        invariant(
            incoming is not None and incoming.index == index, "the whole snapshot was received", at=index
        )
        assert incoming is not None
        return incoming.finish()

    def keep_only(self, index: Index) -> None:
        """Delete the snapshots before `index`, which the log does not name any more."""
        older = [path for path in self._directory.glob("*.snapshot") if int(path.stem) < index]
        for path in older:
            path.unlink()
        if older:
            files.fsync_directory(self._directory)


def _crc_in(header: bytes) -> int:
    return int.from_bytes(header[-4:], "little")
