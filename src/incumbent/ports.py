"""What the pure core needs from its surroundings: a clock, a disk and a network, as interfaces.
Also the hook by which an engine reports the errors that it retries.

The real implementations are in `system`, `storage` and `voter`, the simulated ones in `sim`. One suite of tests runs on both.
"""

from collections.abc import Callable, Iterable, Sequence
from contextvars import ContextVar
from typing import Protocol

lazy from incumbent.consensus.api import Blob, DurableRecord, Envelope, Message, Saved, Snapshot
lazy from incumbent.ids import Index, NodeId


class Clock(Protocol):
    """A clock that also counts while the machine is suspended, and is never set. Its rate may differ a little from real time,
    and leases allow for that."""

    def now_ns(self) -> int: ...


class Storage(Protocol):
    """The disk of one voter."""

    def load(self) -> Saved:
        """Return the effect of all durable records, without a last record that was written only in part.

        Raises StorageCorrupt when a damaged record has intact ones behind it.
        """
        ...

    def persist(self, records: Sequence[DurableRecord]) -> None:
        """Append `records` and make them durable with one fsync. Blocks.

        After it returns, all of them survive a power cut. After a crash in between, a prefix of them survives, each as a
        whole. Raises StorageFailed on the first write or fsync error; then the storage cannot be used any more.
        """
        ...

    @property
    def snapshot(self) -> Snapshot | None:
        """The newest durable snapshot. Its state can be read in parts."""
        ...

    def write_snapshot(self, index: Index, chunks: Iterable[bytes]) -> Blob:
        """Store `chunks`, the machine's state after `index`, durably. A later record's snapshot names the result as its state.
        Blocks, and may run in a thread beside persist(), unlike the other methods. Raises StorageFailed."""
        ...

    def close(self) -> None: ...


class Transport(Protocol):
    """Messages between voters. They may be lost, delayed, duplicated and reordered. It never blocks, and never raises for a
    peer's fault. Its queues are bounded; what does not fit is dropped and counted."""

    def start(
        self, on_message: Callable[[NodeId, Message], None], on_peer_lost: Callable[[NodeId], None]
    ) -> None: ...

    def send(self, envelopes: Sequence[Envelope]) -> None: ...


retry_listener: ContextVar[Callable[[Exception], None] | None] = ContextVar("incumbent_retries", default=None)
"""Set by the caller of an engine, for `report_retry`."""
reserves_connection: ContextVar[bool] = ContextVar("incumbent_reserves_connection", default=False)
"""Set by the caller of an engine, so that other requests don't take its HTTP connection and make it open a new one."""


def report_retry(error: Exception) -> None:
    """Tell the caller about an error that is being retried, since the caller may time out first."""
    listener = retry_listener.get()
    if listener is not None:
        listener(error)
