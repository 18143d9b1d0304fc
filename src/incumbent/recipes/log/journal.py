"""A replica's records on its own disk. It keeps them as a voter keeps its log: one sync a batch, damage is found, a torn end is cut.

One thread writes. What is appended or cut meanwhile becomes durable with the next batch.
"""

import asyncio
import os
from collections.abc import Callable, Coroutine, Iterator
from concurrent.futures import Executor
from functools import partial
from pathlib import Path
from typing import Any, Final

import msgspec

from incumbent.consensus.api import DurableRecord, LogEntry, Membership, Snapshot
from incumbent.errors import StorageFailed
from incumbent.ids import ClusterName, Index, Term
from incumbent.ports import Storage
from incumbent.recipes.log.aside import open_or_put_aside
from incumbent.recipes.log.epochs import EpochLog
from incumbent.recipes.log.insync import ProcessId
from incumbent.recipes.log.lineage import Lineage, LineageTerm
from incumbent.storage.identity import open_identity
from incumbent.storage.log import RaftLog
from incumbent.system.tasks import start_task
from incumbent.system.threads import DaemonExecutor, in_thread

BATCH_RECORDS_MAX: Final = 16 * 1024
"""Records that one sync makes durable."""
PROCESSES_MAX: Final = 1024
"""Starts without a place in the in-sync set, after which a replica counts as a new one."""
PART_BYTES: Final = 1 << 20
_MEMBERSHIP: Final = Membership(frozenset())  # the storage wants one; who is in sync stands in the engine


class JournalHead(msgspec.Struct, frozen=True, array_like=True):
    """What a replica knows of itself."""

    processes: tuple[ProcessId, ...] = ()
    history: int = 0
    # Release 0.2.0 ignores the rest. The next three are from the last cell that this replica accepted.
    lineage: Lineage = Lineage()
    members: dict[str, ProcessId] = {}
    minimum: int = 0
    torn: bool = False  # a damaged final write was removed, and the replica has not caught up since


class Journal:
    """Opened by `open`. You owe a `close`.

    `disk` runs the writes, one after another. `beside` runs a blocking call that need not wait for them.
    """

    def __init__(
        self,
        storage: Storage,
        disk: Executor,
        *,
        beside: Callable[..., Coroutine[Any, Any, Any]] = in_thread,
        on_close: Callable[[], None] = lambda: None,
        where: str = "the journal",  # for errors
    ) -> None:
        """Blocking. Raises StorageCorrupt, StorageFailed."""
        self._storage, self._disk, self.beside, self._on_close = storage, disk, beside, on_close
        saved = storage.load()
        head = JournalHead() if saved.hard_state is None else _decode(saved.hard_state, where)
        snapshot = saved.snapshot
        self.log = EpochLog(0, 0) if snapshot is None else EpochLog(int(snapshot.index), int(snapshot.term))
        for index in sorted(saved.entries):
            entry = saved.entries[index]
            self.log.append(int(entry.term), [entry.data or b""])
        self.log.intact = self.log.end
        if self.log.newest > head.lineage.last.epoch:  # written by release 0.2.0
            head = msgspec.structs.replace(head, lineage=Lineage(0, (LineageTerm(self.log.newest),)))
        self.head = self._written_head = msgspec.structs.replace(
            head,
            processes=(*head.processes[1 - PROCESSES_MAX :], os.urandom(6).hex()),
            torn=head.torn or bool(getattr(storage, "torn_bytes", 0)),
        )
        storage.persist([DurableRecord(hard_state=msgspec.msgpack.encode(self.head))])
        self._stored = self.log.end  # the records below were durable when the last write ended
        self._written = self.log.end  # the records below are durable, or on their way

    @classmethod
    async def open(cls, directory: Path, name: str, node: str) -> Journal:
        """Creates a missing directory, and sets a damaged journal aside.

        Raises InvalidInput, IdentityMismatch, StorageFailed.
        """
        opened: list[Journal] = []
        attempt = partial(_opened, directory, name, node)
        try:
            await to_its_end(in_thread(lambda: opened.append(open_or_put_aside(directory, attempt))))
        except asyncio.CancelledError:
            for journal in opened:  # else nobody could open the directory again
                journal.close()
            raise
        return opened[0]

    @property
    def process(self) -> ProcessId:
        return self.head.processes[-1]

    @property
    def behind(self) -> bool:
        """Whether the log has something that is not durable."""
        has_records = self.log.intact < self._written or self._written < self.log.end
        return has_records or self.head is not self._written_head

    @property
    def stored(self) -> int:
        """The records below are durable. A cut lowers it at once: what takes the place of old records is not stored yet."""
        return min(self._stored, self.log.intact)

    async def write(self) -> int:
        """Make the log durable as it is now, up to BATCH_RECORDS_MAX records. One call at a time. Returns `stored`.

        Raises StorageFailed; nothing can be stored afterwards, and the process must not acknowledge anything.
        """
        begin = min(self._written, self.log.intact)
        end = min(self.log.end, begin + BATCH_RECORDS_MAX)
        truncate = Index(begin + 1) if begin < self._written else None
        record = DurableRecord(truncate_from=truncate, entries=tuple(self._entries(begin, end)))
        self._stored = min(self._stored, begin)
        self._written = self.log.intact = end
        await self._persist(record)
        self._stored = end
        return self.stored  # less than `end` if a cut came meanwhile

    def _entries(self, begin: int, end: int) -> Iterator[LogEntry]:
        while begin < end:
            run = self.log.read(begin, end - begin)
            for index, payload in enumerate(run.payloads, begin + 1):
                yield LogEntry(Index(index), Term(run.epoch), payload)
            begin += len(run.payloads)

    def note(self, **fields: Any) -> None:
        """Change fields of the head. They become durable with the next write."""
        head = msgspec.structs.replace(self.head, **fields)
        if head != self.head:
            self.head = head

    async def _persist(self, *records: DurableRecord) -> None:
        if self.head is not self._written_head:
            self._written_head = self.head
            records = (DurableRecord(hard_state=msgspec.msgpack.encode(self.head)), *records)
        # Shielded, because a cancelled write would leave the head marked as written.
        await asyncio.shield(asyncio.wrap_future(self._disk.submit(self._storage.persist, records)))

    # --- snapshots

    async def keep_snapshot(self, end: int, epoch: int, state: bytes) -> None:
        """Store the state that the records below `end` led to. The disk forgets those records; the log may keep them."""
        index = Index(end)
        parts = (state[at : at + PART_BYTES] for at in range(0, len(state), PART_BYTES))
        blob = await self.beside(self._storage.write_snapshot, index, parts)
        await self._persist(DurableRecord(snapshot=Snapshot(index, Term(epoch), _MEMBERSHIP, blob)))

    async def install(self, end: int, epoch: int, state: bytes) -> None:
        """The leader's snapshot replaces the whole log."""
        await self.keep_snapshot(end, epoch, state)
        await self._persist(DurableRecord(truncate_from=Index(end + 1)))
        self.log.restart(end, epoch)
        self._stored = self._written = end

    async def saved_snapshot(self) -> tuple[int, int, bytes] | None:
        """As `read_snapshot`, without blocking."""
        found: tuple[int, int, bytes] | None = await self.beside(self.read_snapshot)
        return found

    def read_snapshot(self) -> tuple[int, int, bytes] | None:
        """Up to where it goes, the epoch of the last record below, and the state. Blocking."""
        found = self._storage.snapshot
        return None if found is None else (found.index, found.term, found.state[0 : len(found.state)])

    # --- the whole

    async def begin_history(self, history: int, lineage: Lineage | None = None) -> None:
        """This replica's records belong to `history` from now on."""
        self.head = JournalHead(self.head.processes, history, lineage or Lineage())
        await self._persist()

    def close(self) -> None:
        """Let another process open the directory. What is on its way is still written."""
        self._disk.shutdown()
        self._storage.close()
        self._on_close()


def _opened(directory: Path, name: str, node: str) -> Journal:
    identity = open_identity(directory, ClusterName(f"standby/{name}"), node)
    storage = RaftLog(directory, identity.disk)
    try:
        return Journal(
            storage,
            DaemonExecutor(1, "incumbent-journal"),
            on_close=identity.close,
            where=f"the journal in {directory}",
        )
    except BaseException:
        storage.close()
        identity.close()
        raise


async def to_its_end(work: Coroutine[None, None, None]) -> None:
    """Await work on the disk. A cancellation is raised once the work has ended, so that nothing writes to a closed journal."""
    task = start_task(work)
    try:
        await asyncio.shield(task)
    finally:
        await asyncio.wait((task,))


def _decode(head: bytes, where: str) -> JournalHead:
    try:
        return msgspec.msgpack.decode(head, type=JournalHead)
    except msgspec.MsgspecError as error:
        raise StorageFailed(
            f"the header of {where} cannot be read ({error}): use the release that wrote it"
        ) from error
