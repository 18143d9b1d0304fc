"""The older records of all partitions of a node, in chunks in one SQLite database.

The archive is the result of the journal's writes up to `index`. SQLite provides the index on disk and frees
the space of deleted chunks. It does not detect damage, so every row has a checksum, and the journal records
the `index` that the archive must have.
"""

import base64
import shutil
import sqlite3
import time
import zlib
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from functools import partial
from itertools import chain
from pathlib import Path
from typing import Any, Final

import msgspec

from incumbent.errors import StorageCorrupt, StorageFailed
from incumbent.recipes.partition_logs.local import RECORDS_AT_ONCE_MAX, CopyOutline, LocalLog, StoredPart
from incumbent.storage import files
from incumbent.text import get_logger

logger = get_logger("incumbent.partitions")

FILE_NAME: Final = "records.sqlite"
ASIDE_NAME: Final = "aside-records"
CHUNK_BYTES: Final = 256 << 10
"""Of payloads in one chunk, unless a single one is larger. Reads and retention work on whole chunks."""
CHUNK_RECORDS_MAX: Final = 1000
DELETED_BYTES_MAX: Final = 64 << 20
DELETED_CHUNKS_MAX: Final = 50_000
"""What one checkpoint deletes, so that dropping a large partition does not block writes."""
ROWS_AT_ONCE_MAX: Final = 128
ROWS_BYTES_MAX: Final = 2 << 20
"""Rows are inserted in bulk, because the thread waits for the GIL after every statement."""
READ_CACHE_KIB: Final = 128
"""Enough for the upper pages of the index. The operating system caches the chunks."""

# A log that is dropped or replaced loses its `number`, and its chunks are deleted gradually.
# `total` counts the payload bytes of a log from its beginning. `at` is Unix time.
_SCHEMA: Final = """
PRAGMA auto_vacuum = FULL;
BEGIN;
CREATE TABLE progress (applied, logs);
CREATE TABLE logs (id INTEGER PRIMARY KEY, number UNIQUE, start, total, crc, outline);
CREATE TABLE chunks (log INTEGER, stop INTEGER, base, total, at, crc, payloads, UNIQUE (log, stop));
INSERT INTO progress VALUES (0, 0);
COMMIT;
"""
_DELETE: Final = """
DELETE FROM chunks WHERE rowid IN (SELECT id FROM (
    SELECT id, sum(size) OVER (ROWS UNBOUNDED PRECEDING) - size AS freed FROM (
        SELECT chunks.rowid AS id, length(payloads) AS size
        FROM logs CROSS JOIN chunks ON log = logs.id AND stop <= start LIMIT ?
    )
) WHERE freed < ?)
"""
_FIRST_RETAINED: Final = """
SELECT group_concat(number || ' ' || coalesce((
    SELECT base FROM chunks WHERE log = logs.id AND stop > start AND at > ? AND chunks.total > logs.total - ?
    ORDER BY stop LIMIT 1
), -1)) FROM logs WHERE number IS NOT NULL
"""
_CHUNK: Final = """
SELECT log, stop, base, total, at, crc, payloads FROM chunks
WHERE log = (SELECT id FROM logs WHERE number = ?) AND stop > ? ORDER BY stop LIMIT 1
"""
_UNLIMITED: Final = 1 << 62
_DAMAGE: Final = (sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB, sqlite3.SQLITE_ERROR)


@dataclass(slots=True)
class ArchivedCopy:
    id: int
    local: LocalLog
    total: int = 0


class RecordArchive:
    """All methods block, and raise StorageCorrupt or StorageFailed. One thread may `read` while another one
    calls the other methods. The caller must call `close()`."""

    def __init__(self, directory: Path) -> None:
        self.path = directory / FILE_NAME
        self.is_deleting = True  # whether chunks may be waiting for deletion
        self._copies = dict[int, ArchivedCopy]()
        with self._errors(), ExitStack() as stack:
            self.path.touch(0o600)
            self._db = stack.enter_context(closing(self._connect()))
            if not self._db.execute("SELECT 1 FROM sqlite_master").fetchall():
                self._db.executescript(_SCHEMA)
            for pragma in (
                "journal_mode = WAL",
                "synchronous = FULL",
                "fullfsync = ON",
                "secure_delete = OFF",
            ):
                self._db.execute(f"PRAGMA {pragma}")
            self._db.execute("PRAGMA wal_autocheckpoint = 0")  # automatic ones do not report errors
            self._db.execute(f"PRAGMA journal_size_limit = {ROWS_BYTES_MAX}")
            files.fsync_directory(directory)
            self._reader = stack.enter_context(closing(self._connect()))
            self._reader.execute(f"PRAGMA cache_size = -{READ_CACHE_KIB}")
            self.index = self._load()
            self._last_id: int = self._db.execute("SELECT max(id) FROM logs").fetchone()[0] or 0
            self.close = stack.pop_all().close

    def outlines(self) -> dict[int, CopyOutline]:
        return {number: copy.local.outline for number, copy in self._copies.items()}

    def read(self, number: int, offset: int) -> Sequence[bytes]:
        """The payloads from `offset` to the end of its chunk."""
        with self._errors():
            return self._read(self._reader, number, offset)

    def first_retained(self, size: int | None, age_s: float | None) -> dict[int, int]:
        """For each partition, the offset below which all records are beyond one of the limits."""
        oldest = -_UNLIMITED if age_s is None else time.time() - age_s
        with self._errors():
            ((found,),) = self._db.execute(_FIRST_RETAINED, (oldest, min(size or _UNLIMITED, _UNLIMITED)))
        pairs = (map(int, pair.split()) for pair in found.split(",")) if found else ()
        return {number: self._copies[number].local.log.end if base < 0 else base for number, base in pairs}

    def store(self, index: int, parts: Sequence[StoredPart]) -> None:
        """Durably apply the journal's writes up to `index`."""
        with self._errors():
            self._db.execute("BEGIN IMMEDIATE")
            for part in parts:
                self._apply(part)
            numbers = sorted({part.number for part in parts})
            total, _, free = shutil.disk_usage(self.path.parent)  # SQLite first copies as much as it frees
            limit = min(DELETED_BYTES_MAX, free // 3 + 1) if total else DELETED_BYTES_MAX
            deleted = self._db.execute(_DELETE, (DELETED_CHUNKS_MAX, limit)).rowcount
            self._insert("chunks", chain.from_iterable(map(self._new_chunks, numbers)))
            self._insert("logs", map(self._log_row, numbers))
            if deleted:
                self._db.execute(
                    "DELETE FROM logs WHERE number IS NULL "
                    "AND NOT EXISTS (SELECT 1 FROM chunks WHERE log = logs.id)"
                )
            self._db.execute("UPDATE progress SET applied = ?, logs = ?", (index, len(self._copies)))
            self._db.execute("COMMIT")
            self._db.execute("PRAGMA wal_checkpoint(RESTART)").fetchall()
            self._db.execute("PRAGMA shrink_memory")  # else the cache fills with chunks that nobody reads
            self.index, self.is_deleting = index, bool(deleted or parts)

    # --- applying parts

    def _apply(self, part: StoredPart) -> None:
        number, copy = part.number, self._copies.get(part.number)
        if copy is not None and part.sets_aside:
            self._set_aside(number, part.base if part.restart_epoch is None else copy.local.log.start)
        if copy is None or part.restart_epoch is not None:
            if copy is not None:
                self._db.execute(
                    "UPDATE logs SET number = NULL, start = ? WHERE id = ?", (_UNLIMITED, copy.id)
                )
            self._last_id += 1
            outline = CopyOutline(part.start, part.restart_epoch or 0, (), part.start)
            copy = self._add(self._last_id, number, outline, 0)
        log = copy.local.log
        if part.base < log.cached:
            self._cut_chunks(number, part.base)
        if part.base < log.end:
            log.cut(part.base)
        log.append(part.epoch, part.payloads)
        if part.start > log.start:
            log.forget(part.start)
        copy.local.committed, copy.local.history = min(part.committed, log.end), part.history

    def _cut_chunks(self, number: int, end: int) -> None:
        copy = self._copies[number]
        base, total, payloads = self._chunk(self._db, number, end)
        self._db.execute("DELETE FROM chunks WHERE log = ? AND stop > ?", (copy.id, end))
        copy.total = total - sum(map(len, payloads))
        self._insert("chunks", _chunk_rows(copy, base, payloads[: end - base]))

    def _set_aside(self, number: int, offset: int) -> None:
        """Save the records from `offset` on as JSON lines. Repeating it after a crash writes the same file."""
        log, count, crc = self._copies[number].local.log, 0, 0
        folder = self.path.with_name(ASIDE_NAME)
        folder.mkdir(mode=0o700, exist_ok=True)
        name, unfinished = f"partition-{number}-offset-{offset}", folder / "unfinished"
        with unfinished.open("wb") as file:
            while offset < log.end:
                run = log.read(offset, RECORDS_AT_ONCE_MAX)
                for at, payload in enumerate(run.payloads, offset):
                    if payload:
                        fields = at, run.epoch, base64.b64encode(payload)
                        line = b'{"offset": %d, "epoch": %d, "record": "%s"}\n' % fields
                        file.write(line)
                        count, crc = count + 1, zlib.crc32(line, crc)
                offset += len(run.payloads)
            file.flush()
            files.sync(file.fileno())
        if not count:
            unfinished.unlink()
            return
        path = unfinished.rename(folder / f"{name}-{crc:08x}.jsonl")
        files.fsync_directory(folder)
        files.fsync_directory(folder.parent)
        logger.warning(
            "partition %d: %d records that may have been acknowledged were set aside in %s",
            number,
            count,
            path,
        )

    # --- rows

    def _add(self, log: int, number: int, outline: CopyOutline, total: int) -> ArchivedCopy:
        local = LocalLog.of(outline, partial(self._read, self._db, number))
        copy = self._copies[number] = ArchivedCopy(log, local, total)
        return copy

    def _new_chunks(self, number: int) -> Iterator[tuple[Any, ...]]:
        copy = self._copies[number]
        log = copy.local.log
        yield from _chunk_rows(copy, log.cached, log.in_memory)
        log.evict(log.end)

    def _log_row(self, number: int) -> tuple[Any, ...]:
        copy = self._copies[number]
        fields = copy.id, number, copy.local.log.start, copy.total
        outline = msgspec.msgpack.encode(copy.local.outline)
        return *fields, _crc(fields, outline), outline

    def _insert(self, table: str, rows: Iterable[tuple[Any, ...]]) -> None:
        for batch in _batches(rows):
            marks = ",".join([f"({','.join('?' * len(batch[0]))})"] * len(batch))
            statement = f"REPLACE INTO {table} VALUES {marks}"  # noqa: S608  - placeholders only
            self._db.execute(statement, tuple(chain.from_iterable(batch)))

    def _load(self) -> int:
        for *fields, crc, outline in self._db.execute("SELECT * FROM logs WHERE number IS NOT NULL"):
            if not isinstance(outline, bytes) or crc != _crc(fields, outline):
                raise StorageCorrupt(f"{self.path}: the description of a partition is damaged")
            log, number, _, total = fields
            self._add(log, number, msgspec.msgpack.decode(outline, type=CopyOutline), total)
        match self._db.execute("SELECT applied, logs FROM progress").fetchall():
            case [(int(index), count)] if count == len(self._copies):
                return index
        raise StorageCorrupt(f"{self.path}: the list of partitions is damaged")

    def _read(self, db: sqlite3.Connection, number: int, offset: int) -> Sequence[bytes]:
        base, _, payloads = self._chunk(db, number, offset)
        return payloads[offset - base :]

    def _chunk(self, db: sqlite3.Connection, number: int, offset: int) -> tuple[int, int, list[bytes]]:
        """Base, total and payloads of the chunk that holds `offset`."""
        for *fields, crc, data in db.execute(_CHUNK, (number, offset)).fetchall():
            _, stop, base, total, _ = fields
            if isinstance(data, bytes) and crc == _crc(fields, data) and base <= offset < stop:
                return base, total, msgspec.msgpack.decode(data)
        raise StorageCorrupt(f"{self.path}: record {offset} of partition {number} is damaged or missing")

    def _connect(self) -> sqlite3.Connection:
        # Cached statements would keep copies of the payloads that were last bound to them.
        return sqlite3.connect(self.path, isolation_level=None, check_same_thread=False, cached_statements=0)

    @contextmanager
    def _errors(self) -> Iterator[None]:
        try:
            yield
        except (sqlite3.Error, OSError, UnicodeDecodeError) as error:
            code = getattr(error, "sqlite_errorcode", sqlite3.SQLITE_CORRUPT)  # none: undecodable text
            if not isinstance(error, OSError | sqlite3.ProgrammingError) and code & 0xFF in _DAMAGE:
                raise StorageCorrupt(f"{self.path} is damaged: {error}") from error
            raise StorageFailed(f"{self.path}: {error}; check the disk, then restart this process") from error


def _chunk_rows(copy: ArchivedCopy, base: int, payloads: Sequence[bytes]) -> Iterator[tuple[Any, ...]]:
    at = 0
    while at < len(payloads):
        chunk = payloads[at : at + CHUNK_RECORDS_MAX]
        while (size := sum(map(len, chunk))) > CHUNK_BYTES and len(chunk) > 1:
            chunk = chunk[: len(chunk) // 2]
        copy.total += size
        fields = copy.id, base + at + len(chunk), base + at, copy.total, time.time()
        data = msgspec.msgpack.encode(chunk)
        yield *fields, _crc(fields, data), data
        at += len(chunk)


def _batches(rows: Iterable[tuple[Any, ...]]) -> Iterator[list[tuple[Any, ...]]]:
    batch, size = [], 0
    for row in rows:
        batch.append(row)
        size += len(row[-1])
        if len(batch) == ROWS_AT_ONCE_MAX or size > ROWS_BYTES_MAX:
            yield batch
            batch, size = [], 0
    if batch:
        yield batch


def _crc(fields: Sequence[Any], data: bytes) -> int:
    return zlib.crc32(data, zlib.crc32(msgspec.msgpack.encode(fields)))
