"""ports.Storage in a directory. Each batch of records becomes durable with one fdatasync, and everything is read at the start."""

import errno
import os
import shutil
from collections.abc import Callable, Iterable, Sequence
from itertools import takewhile
from pathlib import Path
from typing import Final

from incumbent.consensus.api import DurableRecord, LogEntry, Saved, Snapshot
from incumbent.consensus.blob import ReceivedBytes, crc_of
from incumbent.errors import StorageCorrupt, StorageFailed, invariant
from incumbent.ids import DiskId, Index
from incumbent.storage import files, records
from incumbent.storage.records import EncodedRecord, SnapshotMeta, StoredRecord
from incumbent.storage.recovery import RecoveredLog, check_chain, newest_run
from incumbent.storage.segments import ADVICE, SUFFIX, Segment
from incumbent.storage.snapshots import CHUNK_BYTES, SnapshotFile, SnapshotStore
from incumbent.system.open_files import open_directory_lock
from incumbent.text import get_logger

logger = get_logger(__name__)

DIRECTORY: Final = "log"
_NOT_LOADED: Final = "the log was not loaded"
_CLOSED: Final = "the log is closed"
_WHAT_TO_DO: Final = {
    errno.ENOSPC: "the disk is full: free some space, then restart this process",
    errno.EDQUOT: "the disk quota is exhausted: raise it, then restart this process",
    errno.EROFS: "the file system is read-only: find the cause (dmesg), remount it for writing, then restart this process",
}

FORGOTTEN_AT_ONCE_MAX: Final = 1
"""How many segments one write deletes. To delete a gigabyte takes long, and the next write would wait."""
RESERVE_BYTES: Final = 8 * files.ZEROS_BYTES
"""The room for the log that an optional snapshot must leave free."""


def log_exists(data_dir: Path) -> bool:
    return any((data_dir / DIRECTORY).glob("*" + SUFFIX))


class RaftLog:
    """Locks its directory, so that a log is open only once."""

    def __init__(self, data_dir: Path | str, disk: DiskId, *, segment_bytes: int | None = None) -> None:
        self._segment_bytes = segment_bytes
        self._data_dir = Path(data_dir)
        self._directory = self._data_dir / DIRECTORY
        self._disk = disk
        self._lock: int | None = None
        self._refusal: str | None = _NOT_LOADED  # why nothing can be stored any more; None if all is well
        self._segments: list[Segment] = []  # only the last one is open for writing
        self._snapshots = SnapshotStore(self._data_dir)
        self._hard_state: bytes | None = None  # this one and the next two hold the values that are in the log
        self._meta: SnapshotMeta | None = None
        self._oldest = 1
        self.snapshot: Snapshot | None = None
        """The newest durable snapshot. Its state is read from the disk when needed."""
        self.torn_bytes = 0  # removed while loading

    def load(self, on_entry: Callable[[LogEntry], None] | None = None) -> Saved:
        """See ports.Storage. Call it once. Makes the log if there is none. After an error this object cannot store anything.

        With `on_entry`, entries are passed to it in the order of writing and not kept in memory. That
        includes those that were truncated or replaced by a snapshot later.

        Raises StorageCorrupt; IdentityMismatch if the log belongs to another disk; InvalidInput if it is in use, not a log, or of a later format;
        StorageFailed.
        """
        invariant(self._refusal == _NOT_LOADED, "a log is loaded once", refusal=self._refusal)
        try:
            saved = self._load(RecoveredLog(on_entry=on_entry))
        except OSError as error:
            failed = self._fail("reading the log", error)
            self.close()
            raise failed from error
        except BaseException:
            self.close()
            raise
        self._refusal = None
        return saved

    def persist(self, batch: Sequence[DurableRecord]) -> None:
        """See ports.Storage. All records of `batch` become durable together."""
        if self._refusal is not None:
            raise StorageFailed(self._refusal)
        if not batch:
            return
        try:
            self._append([records.encode(self._to_stored(record)) for record in batch])
            if self._meta is not None and any(record.snapshot is not None for record in batch):
                self._snapshots.keep_only(self._meta.index)
            self._forget(FORGOTTEN_AT_ONCE_MAX)
        except OSError as error:
            raise self._fail("writing the log", error) from error

    def write_snapshot(self, index: Index, chunks: Iterable[bytes]) -> SnapshotFile:
        """Write a machine's state after `index` into a durable file. A later record must name it. Blocks; it may run in another thread than
        `persist`. Raises StorageFailed."""
        if self._refusal is not None:
            raise StorageFailed(self._refusal)
        try:
            return self._snapshots.write(index, chunks)
        except OSError as error:
            raise self._fail("writing a snapshot", error) from error

    def check_room(self, snapshot_bytes: int) -> None:
        """Call this before an optional snapshot, because a write that fails stops the voter. Raises StorageFailed."""
        try:
            free = shutil.disk_usage(self._data_dir).free
        except OSError as error:
            raise StorageFailed(f"the free space of {self._data_dir} cannot be read: {error}") from error
        needed = snapshot_bytes + RESERVE_BYTES
        if free < needed:
            raise StorageFailed(
                f"the voter's disk is too full for a snapshot: {self._data_dir} has {free} bytes free, and needs "
                f"{needed}; free some space there"
            )

    def delete_replaced(self) -> None:
        """Delete all segments that the snapshot replaces now, not one per write. Raises StorageFailed."""
        try:
            self._forget(len(self._segments))
        except OSError as error:
            raise self._fail("deleting a segment", error) from error

    def close(self) -> None:
        """Close the files."""
        for segment in self._segments:
            segment.close()
        if self._lock is not None:
            os.close(self._lock)
            self._lock = None
        if self._refusal in (None, _NOT_LOADED):
            self._refusal = _CLOSED

    def _fail(self, doing: str, error: OSError) -> StorageFailed:
        """After the first error the content of the disk is unknown. So nothing is tried again, and nothing is answered."""
        advice = _WHAT_TO_DO.get(
            error.errno or 0, "stop this process, check the disk, then restart the process"
        )
        self._refusal = f"{doing} failed at {self._directory}: {error}; {advice}"
        return StorageFailed(self._refusal)

    # --- writing -----------------------------------------------------------------------------------------------------

    def _to_stored(self, record: DurableRecord) -> StoredRecord:
        for piece in record.pieces:
            self._snapshots.receive(piece)
        if record.snapshot is None:
            return records.to_stored(record, None, None)
        meta = self._keep(record.snapshot)
        older = list(takewhile(lambda segment: segment.top <= meta.index, self._segments[:-1]))
        return records.to_stored(record, meta, older[-1].number + 1 if older else self._oldest)

    def _keep(self, snapshot: Snapshot) -> SnapshotMeta:
        """Make a snapshot's state durable before the log names it."""
        state = snapshot.state
        if isinstance(state, ReceivedBytes):
            state = self._snapshots.finish_received(snapshot.index)
        elif not isinstance(state, SnapshotFile):
            whole = (state[at : at + CHUNK_BYTES] for at in range(0, len(state), CHUNK_BYTES))
            state = self._snapshots.write(snapshot.index, whole)
        crc = crc_of(snapshot.state)
        invariant(
            (len(state), state.crc) == (len(snapshot.state), crc),
            "the stored snapshot is the one that was received",
        )
        self.snapshot = Snapshot(snapshot.index, snapshot.term, snapshot.membership, state)
        return SnapshotMeta(snapshot.index, snapshot.term, snapshot.membership, len(state), crc)

    def _append(self, batch: list[EncodedRecord]) -> None:
        if not self._segments[-1].has_room(sum(encoded.size for encoded in batch), self._segment_bytes):
            self._roll()
        self._segments[-1].append(batch)
        for stored, _ in batch:
            if stored.hard_state is not None:
                self._hard_state = stored.hard_state
            if stored.snapshot is not None and stored.oldest is not None:
                self._meta, self._oldest = stored.snapshot, stored.oldest

    def _roll(self) -> None:
        """Make the next segment durable, then end this one with a record that says so."""
        full = self._segments[-1]
        head = StoredRecord(self._hard_state, snapshot=self._meta, oldest=self._oldest)
        self._segments.append(Segment.create(self._directory, full.number + 1, self._disk, full.at, head))
        full.seal()
        full.close()

    def _forget(self, segments_max: int) -> None:
        """Delete segments that the log does not need, the oldest first. If there are many, the rest is deleted later."""
        gone = [segment for segment in self._segments if segment.number < self._oldest][:segments_max]
        for segment in gone:
            segment.path.unlink()
        if gone:
            files.fsync_directory(self._directory)
            del self._segments[: len(gone)]

    # --- reading -----------------------------------------------------------------------------------------------------

    def _load(self, effect: RecoveredLog) -> Saved:
        self._directory.mkdir(mode=0o700, exist_ok=True)
        self._lock = open_directory_lock(self._directory)
        files.lock_file(self._lock, self._directory)
        files.fsync_directory(self._data_dir)
        self._snapshots.prepare()
        for path in self._directory.glob("*.new"):
            path.unlink()
        files.fsync_directory(self._directory)  # a crash may have prevented the sync after a renaming
        run, before = newest_run(self._directory)
        if not run:
            self._segments = [Segment.create(self._directory, 1, self._disk, None, StoredRecord(oldest=1))]
            return Saved()
        self._read(run, effect)
        for path in before:
            invariant(int(path.stem) < effect.oldest, "a gap in the log was rejected")
            path.unlink()  # left by a crash during the deletion
        self._hard_state, self._meta, self._oldest = effect.hard_state, effect.meta, effect.oldest
        if effect.meta is not None:
            self.snapshot = self._open_snapshot(effect.meta)
        self._forget(len(self._segments))
        if effect.meta is not None:
            self._snapshots.keep_only(effect.meta.index)
        return Saved(effect.hard_state, effect.entries, self.snapshot)

    def _read(self, run: list[Path], effect: RecoveredLog) -> None:
        for path in run:
            segment, data = Segment.open(path, int(path.stem), self._disk)
            is_last = path == run[-1]
            if self._segments:
                check_chain(self._segments[-1], segment)
            self._segments.append(segment)
            scanned = segment.scan(data)
            for stored in scanned.records:
                effect.take(stored)
            if is_last and scanned.sealed:
                raise StorageCorrupt(f"{self._directory}: the segment after {path.name} is missing; {ADVICE}")
            if is_last:
                self._cut(segment, data)
            if not is_last and scanned.sealed:
                segment.close()
            del data, scanned  # before the next segment is read
        self._finish_rolling()
        if effect.oldest < int(run[0].stem):
            raise StorageCorrupt(
                f"{self._directory}: the segments {effect.oldest} to {int(run[0].stem) - 1} are missing; {ADVICE}"
            )

    def _cut(self, segment: Segment, data: bytes) -> None:
        self.torn_bytes = segment.cut_torn_tail(data)
        if self.torn_bytes:
            logger.warning(
                "%s: discarded %d bytes of a write that was interrupted by a crash",
                segment.path,
                self.torn_bytes,
            )

    def _finish_rolling(self) -> None:
        """A crash can happen after the last segment was made and before the former one was ended."""
        for number, segment in enumerate(self._segments[:-1]):
            if segment.closed:
                continue
            last = self._segments[-1]
            if number != len(self._segments) - 2 or last.at.batch > last.start.batch + 1:
                raise StorageCorrupt(
                    f"{segment.path}: the seal at offset {segment.at.offset} is corrupt; {ADVICE}"
                )
            segment.seal()
            segment.close()

    def _open_snapshot(self, meta: SnapshotMeta) -> Snapshot:
        path = self._snapshots.path(meta.index)
        try:
            file = SnapshotFile(path)
        except FileNotFoundError:
            raise StorageCorrupt(f"{path} is missing, and the log needs it; {ADVICE}") from None
        except StorageCorrupt as error:
            raise StorageCorrupt(f"{error}; {ADVICE}") from error
        if (file.index, len(file), file.crc) != (meta.index, meta.size, meta.crc):
            raise StorageCorrupt(f"{path} is not the snapshot that the log refers to; {ADVICE}")
        try:
            file.check()
        except StorageCorrupt as error:
            raise StorageCorrupt(f"{error}; {ADVICE}") from error
        return Snapshot(meta.index, meta.term, meta.membership, file)
