"""The records of many logs on one disk: one sync makes the changes of all of them durable.

One thread appends batches to the journal. Another one takes checkpoints: it applies the batches to the
archive, after which they leave the journal and memory.
"""

import asyncio
import os
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

import msgspec

from incumbent.consensus.api import DurableRecord, LogEntry, Membership, Snapshot
from incumbent.errors import StorageCorrupt, StorageFailed
from incumbent.ids import ClusterName, Index, NodeId, Term
from incumbent.recipes.log.aside import open_or_put_aside
from incumbent.recipes.log.journal import PROCESSES_MAX, to_its_end
from incumbent.recipes.partition_logs.archive import RecordArchive
from incumbent.recipes.partition_logs.local import CopyOutline, LocalLog, StoredPart
from incumbent.recipes.partition_logs.space import DiskSpace
from incumbent.recipes.partitions.table import PartitionTable, TableStamp, is_void
from incumbent.storage.identity import open_identity
from incumbent.storage.log import RaftLog
from incumbent.system.threads import DaemonExecutor, in_thread

FORMAT: Final = 2
BATCH_BYTES_MAX: Final = 4 << 20
"""Of payloads that one sync makes durable; one message more at most."""
JOURNAL_SEGMENT_BYTES: Final = 8 << 20
CHECKPOINT_BYTES: Final = 12 << 20
"""Memory of written records that starts a checkpoint. Writes wait if the previous one is still running."""
CHECKPOINT_S: Final = 5.0
"""The longest pause between checkpoints, unless there is nothing to do."""
RECORD_OVERHEAD_BYTES: Final = 56
PART_OVERHEAD_BYTES: Final = 200
_MEMBERSHIP: Final = Membership(frozenset({NodeId("journal")}))


class DiskHead(msgspec.Struct, frozen=True):
    """What a disk knows about itself. Release 0.2.0 stored the first two fields as an array. It rejects this
    map, as it must: it would overlook the archive."""

    disk: str = ""  # names the copies on it, as leaders and the table do
    processes: tuple[str, ...] = ()  # that have opened it, the last one at the end
    stamp: TableStamp = TableStamp()  # the newest table that this node acted on
    nodes: tuple[str, ...] = ()  # that may hold copies
    is_complete: bool = False  # it was in sync in all its partitions, and has lost nothing since
    torn: tuple[str, ...] = ()  # its former names, under which it lost at most its last write
    format: int = FORMAT

    def after(self, table: PartitionTable, node: str) -> DiskHead:
        """The head once the node acts on `table`."""
        if not table.groups:
            return self
        if any(map(is_void, table.states())):
            return msgspec.structs.replace(self, stamp=table.stamp)
        is_complete = self.is_complete or not table.lagging(node, self.disk)
        torn = () if is_complete else self.torn
        return DiskHead(self.disk, self.processes, table.stamp, tuple(table.nodes), is_complete, torn)

    def after_torn_write(self) -> DiskHead:
        """An interrupted write looks like damage to an acknowledged one, so the disk leaves all in-sync sets."""
        torn = (*self.torn[1 - PROCESSES_MAX :], self.disk)
        return msgspec.structs.replace(self, disk=_new_id(), is_complete=False, torn=torn)


class SharedJournal:
    """Opened by `open`. The caller must run `keep_archiving()`, and call `close()`."""

    def __init__(self, directory: Path, name: str, node: str) -> None:
        """Blocking. Creates the directory if it is missing.

        Raises InvalidInput, IdentityMismatch, StorageCorrupt, StorageFailed.
        """
        self.writing_since: float | None = None  # by the event loop's clock
        self.has_backlog = False  # the last write could not take all changes
        self._changed = dict[int, None]()  # in the order in which they changed
        self._writes = 0  # the index of the last durable one
        self._pending = list[StoredPart]()  # durable, and in no checkpoint yet
        self._pending_bytes = 0
        self._checkpoint_due = asyncio.Event()
        self._checkpointing = asyncio.Lock()
        self._has_room = asyncio.Event()
        self.read_error: Exception | None = None
        with ExitStack() as stack:
            identity = open_identity(directory, ClusterName(f"partitions/{name}"), node)
            stack.callback(identity.close)
            self._archive = RecordArchive(directory)
            stack.callback(self._archive.close)
            self._storage = RaftLog(directory, identity.disk, segment_bytes=JOURNAL_SEGMENT_BYTES)
            stack.callback(self._storage.close)
            self.head = self.durable_head = self._recover()  # the next write stores a new `head`
            self.logs = {number: self._local(number, one) for number, one in self._archive.outlines().items()}
            self._thread = stack.enter_context(DaemonExecutor(1, "incumbent-journal"))
            self._archiver = stack.enter_context(DaemonExecutor(1, "incumbent-archive"))
            self.space = DiskSpace(directory)
            self._opened = stack.pop_all()

    @classmethod
    async def open(
        cls, directory: Path, name: str, node: str, *, has_replicas: bool = False
    ) -> SharedJournal:
        """With `has_replicas`, a damaged journal is set aside and an empty one is opened."""
        make = partial(cls, directory, name, node)
        if has_replicas:
            make = partial(open_or_put_aside, directory, make)
        opened: list[SharedJournal] = []
        try:
            await to_its_end(in_thread(lambda: opened.append(make())))
        except asyncio.CancelledError:
            for journal in opened:  # else nobody could open the directory again
                journal.close()
            raise
        return opened[0]

    def close(self) -> None:
        """Let another process open the directory. Writes in progress are finished first."""
        self._opened.close()

    # --- reading

    def __getitem__(self, number: int) -> LocalLog:
        """The log of one partition; an empty one if there is none yet."""
        try:
            return self.logs[number]
        except KeyError:
            return self.logs.setdefault(number, self._local(number, CopyOutline()))

    def _local(self, number: int, outline: CopyOutline) -> LocalLog:
        return LocalLog.of(outline, partial(self._read, number))

    def _read(self, number: int, offset: int) -> Sequence[bytes]:
        try:
            return self._archive.read(number, offset)
        except (StorageCorrupt, StorageFailed) as error:
            self.read_error = error  # the reader may be user code that swallows it
            self._checkpoint_due.set()
            raise

    # --- writing

    @property
    def behind(self) -> bool:
        """Whether the head or any log has changes that are not durable."""
        return bool(self._changed) or self.head is not self.durable_head

    def changed(self, number: int) -> None:
        """Call this after records were appended, cut or deleted."""
        self._changed[number] = None

    async def write(self) -> list[int]:
        """Make the head and all logs durable, up to BATCH_BYTES_MAX. One call at a time. Returns the
        partitions that were written.

        Raises StorageFailed; nothing can be stored afterwards, and the process must not acknowledge anything.
        """
        self.writing_since = asyncio.get_running_loop().time()
        if self._pending_bytes >= CHECKPOINT_BYTES:
            self._has_room.clear()
            await self._has_room.wait()
        ends, parts, size, head = dict[int, int](), list[StoredPart](), 0, self.head
        for number in tuple(self._changed):
            if size >= BATCH_BYTES_MAX:
                break
            local = self.logs[number]
            del self._changed[number]
            while size < BATCH_BYTES_MAX and ends.get(number) != local.log.end:
                parts.append(local.next_part(number))
                size += _memory_of(parts[-1])
                ends[number] = local.written
            if local.written < local.log.end:
                self.changed(number)  # behind the others, so that it cannot starve them
        self.has_backlog = bool(self._changed)
        await asyncio.wrap_future(self._thread.submit(self._persist, self._writes + 1, parts, head))
        self._writes += 1
        self.space.unwritten = max(0, self.space.unwritten - size) if self._changed else 0
        self.space.measure()
        self.durable_head, self.writing_since = head, None
        for number, end in ends.items():
            self.logs[number].durable = end
        self._pending += parts
        self._pending_bytes += size
        if self._pending_bytes >= CHECKPOINT_BYTES or any(part.sets_aside for part in parts):
            self._checkpoint_due.set()
        return list(ends)

    def _persist(self, index: int, parts: list[StoredPart], head: DiskHead) -> None:
        entry = LogEntry(Index(index), Term(1), msgspec.msgpack.encode(parts))
        saved = None if head is self.durable_head else msgspec.msgpack.encode(head)
        self._storage.persist([DurableRecord(hard_state=saved, entries=(entry,))])

    # --- checkpoints

    async def keep_archiving(self) -> None:
        """Take checkpoints until cancelled. Raises StorageCorrupt and StorageFailed, also those of reads."""
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(CHECKPOINT_S):
                    await self._checkpoint_due.wait()
            self._checkpoint_due.clear()
            if self.read_error is not None:
                raise self.read_error
            if self._writes > self._archive.index or self._archive.is_deleting:
                await self.checkpoint()

    async def checkpoint(self) -> None:
        """Move all durable records to the archive."""
        async with self._checkpointing:
            parts, self._pending, self._pending_bytes = self._pending, [], 0
            self._has_room.set()
            touched = [self.logs[number] for number in {part.number for part in parts}]
            for local in touched:
                local.log.archiving = local.stored
            await asyncio.wrap_future(self._archiver.submit(self._archive.store, self._writes, parts))
            parts.clear()
            for local in touched:
                local.log.evict(local.log.archiving)
            await asyncio.wrap_future(self._thread.submit(self._release))

    def _release(self) -> None:
        """Delete the writes that the archive has. An empty snapshot stands for them."""
        if self._archive.index > (self._storage.snapshot.index if self._storage.snapshot else 0):
            snapshot = Snapshot(Index(self._archive.index), Term(1), _MEMBERSHIP, b"")
            self._storage.persist([DurableRecord(snapshot=snapshot)])
            self._storage.delete_replaced()

    async def first_retained(self, size: int | None, age_s: float | None) -> dict[int, int]:
        """For each partition, the offset below which all records are beyond one of the limits."""
        async with self._checkpointing:
            found = await asyncio.wrap_future(
                self._archiver.submit(self._archive.first_retained, size, age_s)
            )
        # From `cached` on, the archive may describe records that were replaced by newer ones.
        return {number: min(offset, self.logs[number].log.cached) for number, offset in found.items()}

    # --- starting

    def _recover(self) -> DiskHead:
        saved = self._storage.load(self._replay)
        released = saved.snapshot.index if saved.snapshot else 0
        self._writes = max(self._writes, released)
        if not released <= self._archive.index <= self._writes:
            raise StorageCorrupt(f"{self._archive.path} and the journal beside it do not match")
        head = self._read_head(saved.hard_state)
        head = msgspec.structs.replace(head, processes=(*head.processes[1 - PROCESSES_MAX :], _new_id()))
        if self._storage.torn_bytes:
            head = head.after_torn_write()
        self._storage.persist([DurableRecord(hard_state=msgspec.msgpack.encode(head))])
        self._archive_replayed()
        self._release()
        return head

    def _read_head(self, saved: bytes | None) -> DiskHead:
        if saved is None:
            return DiskHead(_new_id())
        found: DiskHead | tuple[str, tuple[str, ...]] = self._decode(
            saved, DiskHead | tuple[str, tuple[str, ...]]
        )
        if isinstance(found, tuple):
            self._archive_replayed()
            epochs = (epoch for one in self._archive.outlines().values() for epoch, _ in one.epochs)
            newest = max(epochs, default=0)
            return DiskHead(*found, TableStamp("", newest), is_complete=newest > 0)
        if found.format != FORMAT:
            raise StorageFailed(
                f"the journal in {self._archive.path.parent} has the unknown format {found.format}: use the release that wrote it"
            )
        return found

    def _replay(self, entry: LogEntry) -> None:
        if entry.index > max(self._writes, self._archive.index) + 1:
            raise StorageCorrupt(f"{self._archive.path} lacks records that the journal no longer has")
        self._writes = entry.index
        if entry.index > self._archive.index:
            parts: list[StoredPart] = self._decode(entry.data or b"", list[StoredPart])
            self._pending += parts
            self._pending_bytes += sum(map(_memory_of, parts))
            if self._pending_bytes >= CHECKPOINT_BYTES:
                self._archive_replayed()

    def _decode(self, data: bytes, kind: Any) -> Any:
        try:
            return msgspec.msgpack.decode(data, type=kind)
        except msgspec.MsgspecError as error:
            problem = f"the journal in {self._archive.path.parent} cannot be read ({error})"
            raise StorageFailed(f"{problem}: use the release that wrote it") from error

    def _archive_replayed(self) -> None:
        if self._writes > self._archive.index:
            self._archive.store(self._writes, self._pending)
            self._pending, self._pending_bytes = [], 0

    # --- the disk's identity

    @property
    def process(self) -> str:
        return self.head.processes[-1]

    async def lost_records(self) -> None:
        """The disk lacks records that it had, so it is another one from now on."""
        self.head = msgspec.structs.replace(self.head, disk=_new_id(), is_complete=False, torn=())
        await self.write()


def _memory_of(part: StoredPart) -> int:
    return PART_OVERHEAD_BYTES + RECORD_OVERHEAD_BYTES * len(part.payloads) + sum(map(len, part.payloads))


def _new_id() -> str:
    return os.urandom(6).hex()
