"""The disk and the connections of one replica or client in a simulated world."""

from collections import deque
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import Any

from incumbent.consensus.api import DurableRecord, Saved, Snapshot
from incumbent.ids import Index, NodeId
from incumbent.net.address import Address
from incumbent.recipes.log.journal import Journal
from incumbent.recipes.standby.host import ReplicaListener, StandbyHost
from incumbent.recipes.standby.streams import FrameStream
from incumbent.sim.disk import SimDisk
from incumbent.sim.kernel import Kernel
from incumbent.sim.whole.process import Process
from incumbent.sim.whole.streams import SimConnections
from incumbent.sim.whole.voter import DiskExecutor


class JournalStorage:
    """ports.Storage for one process, on a disk that outlives it."""

    def __init__(
        self,
        disk: SimDisk,
        kernel: Kernel,
        fsync_ns: Callable[[], int],
        on_record: Callable[[DurableRecord], None],
    ) -> None:
        self._disk, self._kernel, self._fsync_ns, self._on_record = disk, kernel, fsync_ns, on_record
        self._writing: deque[Sequence[DurableRecord]] = deque()
        self._busy_ns = 0
        self.torn_bytes = 0
        self.tears = 0  # how many records the next load loses

    def load(self) -> Saved:
        if self.tears:
            self._tear(self.tears)
            self.tears = 0
        return self._disk.saved()

    @property
    def snapshot(self) -> Snapshot | None:
        return self._disk.snapshot

    def persist(self, records: Sequence[DurableRecord]) -> None:
        for record in records:
            self._on_record(record)
            self._disk.apply(record)

    def write_snapshot(self, _: Index, chunks: Iterable[bytes]) -> bytes:
        """Nothing to store: the snapshot counts only when a record names it."""
        return b"".join(chunks)

    def close(self) -> None: ...

    def write(self, records: Sequence[DurableRecord], then: Callable[[], None]) -> None:
        """The process starts a write."""
        self._writing.append(records)
        self._busy_ns = max(self._busy_ns, self._kernel.now_ns) + self._fsync_ns()
        self._kernel.after(self._busy_ns - self._kernel.now_ns, self._written, records, then)

    def _written(self, records: Sequence[DurableRecord], then: Callable[[], None]) -> None:
        if self._writing and self._writing[0] is records:
            self._writing.popleft()
            then()

    def _tear(self, records: int) -> None:
        """Lose the last records, as a start does that finds the final write damaged."""
        if last := sorted(self._disk.saved().entries)[-records:]:
            self._disk.apply(DurableRecord(truncate_from=last[0]))
            self.torn_bytes = 1

    def erase(self) -> None:
        """Leave an empty disk. A write in progress is lost."""
        self._writing.clear()
        vars(self._disk).update(vars(SimDisk()))

    def crash(self, *, kept: bool) -> None:
        """The process is dead. `kept`: the write under way has reached the disk."""
        if kept and self._writing:
            self.persist(self._writing[0])
        self._writing.clear()


class SimStandbyHost(StandbyHost):
    """The disk and the connections of one simulated process."""

    def __init__(
        self,
        home: NodeId,
        process: Process,
        connections: SimConnections,
        storage: JournalStorage | None = None,
    ) -> None:
        super().__init__()
        self._home, self._process, self._connections, self._storage = home, process, connections, storage

    async def open_journal(self, directory: Path, name: str, node: str) -> Journal:  # noqa: ARG002
        assert self._storage is not None
        return Journal(self._storage, DiskExecutor(self._storage.write, self._process), beside=_at_once)

    async def put_aside(self, directory: Path) -> None:  # noqa: ARG002
        assert self._storage is not None
        self._storage.erase()

    def listen(self, address: Address, make: Callable[[], FrameStream]) -> ReplicaListener:
        return self._connections.listen(self._process, address, make)

    async def check_closed(self, stream: FrameStream, address: Address) -> None:
        """The simulation has no TLS, and must not open a real socket to look for it."""

    async def dial(self, stream: FrameStream, address: Address) -> None:
        await self._connections.dial(self._process, self._home, stream, address)


async def _at_once(call: Callable[..., Any], *arguments: Any) -> Any:
    return call(*arguments)
