"""One partition while this node leads it: what the program that answers requests reads and appends."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from copy import copy
from heapq import heappop, heappush
from itertools import count
from typing import Final, NamedTuple, Protocol

from incumbent.errors import Compacted, InvalidInput, OutcomeUnknown
from incumbent.recipes.log.insync import InSyncSet
from incumbent.recipes.log.leader import LogLeader
from incumbent.recipes.log.messages import first_that_fit
from incumbent.recipes.partition_logs.local import LocalLog
from incumbent.recipes.partition_logs.pacing import set_reading

OPENING: Final = b""
"""The first record of each epoch. It is the library's own, so a program's records are not empty."""
PARTITION_RECORD_BYTES_MAX: Final = 1 << 20
READ_MAX: Final = 1000
READ_WAIT_S: Final = 0.5


class CommittedRecords(NamedTuple):
    """The result of `LedPartition.read`."""

    records: list[tuple[int, bytes]]
    """Pairs of offset and record. Offsets increase, with a gap where an epoch began or `truncate` was called."""
    next: int
    """The offset to pass to the next read."""


class LedPartition:
    """The log of a partition that this node leads. A `PartitionService` reads and appends through it.

    The object is valid for one epoch, after which `append` raises. If this node leads the partition again, it
    gets a new object.

    Attributes:
        number: The partition's number.
        epoch: The epoch in which this node leads it.
    """

    def __init__(
        self, number: int, leader: LogLeader, local: LocalLog, appended: Callable[[int], None],
        admit: Callable[[InSyncSet, int], None], is_current: Callable[[int, int], Awaitable[bool]],
    ) -> None:  # fmt: skip
        self.number = number
        self.epoch = leader.epoch
        self.leader = leader
        self.service: PartitionService | None = None  # made for the first request
        self._local = local
        self._is_current = is_current
        self._appended, self._admit = appended, admit
        self._opening = local.log.end - 1  # the offset of this epoch's first record
        self._over = False
        self._held_until = 0.0  # new requests wait until then, because a handover is expected
        self._truncated = 0  # the highest offset passed to `truncate`
        self._waiting: list[tuple[int, int, asyncio.Future[None]]] = []  # a heap: until that end is committed
        self._order = count()
        self._moved: asyncio.Future[None] | None = None  # readers wait for the commit point

    @property
    def start(self) -> int:
        """The offset of the oldest record that is kept. Retention and `truncate` raise it."""
        return self._local.log.start

    @property
    def end(self) -> int:
        """The offset of the next record."""
        return self._local.log.end

    @property
    def committed(self) -> int:
        """The offset below which all records are on the in-sync replicas' disks and will never change."""
        return self._local.committed

    async def append(self, records: Sequence[bytes]) -> int:
        """Append records at consecutive offsets, and wait until they are committed.

        Returns:
            The offset of the first record.

        Raises:
            InvalidInput: A record is empty or larger than 1 MiB.
            DiskFull: Nothing was appended. Unless the service catches this, it is replaced by a new one.
            OutcomeUnknown: Another epoch began before the records were committed.
        """
        sizes = tuple(map(len, records))
        if sizes and not 0 < min(sizes) <= max(sizes) <= PARTITION_RECORD_BYTES_MAX:
            raise InvalidInput(
                "records",
                "one is empty or too large",
                f"pass 1 to {PARTITION_RECORD_BYTES_MAX} bytes per record",
            )
        self._admit(self.leader.known, sum(sizes))
        self._check()
        first = self.end
        self.leader.append(records)
        self._appended(self.number)
        await self.until_committed(first + len(records))
        return first

    async def truncate(self, offset: int) -> None:
        """Delete the records below `offset`, and wait until that is durable on the in-sync replicas.

        Raises:
            InvalidInput: `offset` is beyond `end`.
            OutcomeUnknown: Another epoch began during the call.
        """
        if type(offset) is not int or not 0 <= offset <= self.end:
            raise InvalidInput("offset", f"is {offset!r}", f"pass an integer from 0 to {self.end}")
        await self.until_committed(offset)
        self._check()
        if offset > self._truncated:
            self._truncated = offset
            self.delete_below(offset)
            # Every replica stores the new start no later than this record.
            self.leader.append([OPENING])
            self._appended(self.number)
        await self.until_committed(self.end)

    async def until_committed(self, end: int) -> None:
        """Wait until all records below `end` are committed.

        Raises:
            OutcomeUnknown: Another epoch began first.
        """
        self._check()
        if end > self.committed:
            set_reading(is_reading=False)
            future = asyncio.get_running_loop().create_future()
            heappush(self._waiting, (end, next(self._order), future))
            await future

    async def read(self, offset: int, *, wait: float = READ_WAIT_S) -> CommittedRecords:
        """Return committed records from `offset` on. If there are none, wait up to `wait` seconds for one.

        Raises:
            InvalidInput: `offset` is beyond `end`, as it can be after a restore.
            Compacted: `offset` is below `start`.
            OutcomeUnknown: `offset` is beyond `end`, but another epoch may have begun.
        """
        set_reading(is_reading=True)
        if offset > (end := self.end):
            # The reader may have its offset from a new leader that this node has not learned of yet.
            if not await self._is_current(self.number, self.epoch):
                raise self._unknown()
            problem = f"is {offset}, which is beyond the end of partition {self.number}"
            raise InvalidInput("offset", problem, f"if the log was restored, continue at offset {end}")
        if offset >= self.committed and wait:
            if self._moved is None:
                self._moved = asyncio.get_running_loop().create_future()
            await asyncio.wait((self._moved,), timeout=wait)
        end = min(self.committed, offset + READ_MAX)
        if offset < 0 or offset >= end:
            return CommittedRecords([], offset)
        if offset < self.start:
            raise Compacted(f"partition {self.number} starts at offset {self.start}; {offset} was deleted")
        run = self._local.log.read(offset, end - offset)
        payloads = first_that_fit(run.payloads)
        found = [(at, payload) for at, payload in enumerate(payloads, offset) if payload != OPENING]
        return CommittedRecords(found, offset + len(payloads))

    def appended_since(self, offset: int) -> Iterator[tuple[int, bytes]]:
        """All retained records from `offset` on, including uncommitted ones. Use it to detect duplicates."""
        while (offset := max(offset, self.start)) < self.end:
            run = self._local.log.read(offset, READ_MAX)
            for payload in run.payloads:
                if payload != OPENING:
                    yield offset, payload
                offset += 1

    # --- for the node

    def waits_for(self) -> list[str]:
        """The in-sync followers that hold the commit point back. It cannot move before they have the opening."""
        leader, reached = self.leader, max(self.leader.committed, self._opening)
        return [
            name
            for name in leader.known.in_sync
            if name != leader.name and leader.acknowledged(name) <= reached
        ]

    def delete_below(self, offset: int) -> None:
        """Delete the records before `offset`, which must be committed. This doesn't wait for the replicas."""
        if offset > self.start:
            self._local.log.forget(offset)
            self._appended(self.number)

    def commit(self) -> None:
        """The commit point may have moved."""
        if self.leader.committed <= self._local.committed:
            return
        self._local.committed = self.leader.committed
        while self._waiting and self._waiting[0][0] <= self._local.committed:
            _, _, future = heappop(self._waiting)
            if not future.done():
                future.set_result(None)
        self._wake_readers()

    def _replace(self) -> LedPartition:
        """Return the object for a new service in this epoch. This one can only finish the appends it began."""
        self._wake_readers()  # or both would share a future that only the successor replaces
        successor = copy(self)
        successor.service, self._over = None, True
        return successor

    def _expect_handover(self, until: float) -> None:
        self._held_until = until
        self._wake_readers()

    def finish(self) -> None:
        """End this leadership, so that waiting appends raise `OutcomeUnknown`. The node calls this itself."""
        self._over = True
        for _, _, future in self._waiting:
            if not future.done():
                future.set_exception(self._unknown())
        self._waiting.clear()
        self._wake_readers()

    def _wake_readers(self) -> None:
        moved, self._moved = self._moved, None
        if moved is not None:
            moved.set_result(None)

    def _check(self) -> None:
        if self._over:
            raise self._unknown()

    def _unknown(self) -> OutcomeUnknown:
        return OutcomeUnknown(
            f"partition {self.number}: this node no longer leads epoch {self.epoch}; retry on the current leader"
        )


class PartitionService(Protocol):
    """Your request handler for one partition. A new one is created for each epoch in which a node leads it.

    A request that is sent with ``idempotent=True`` can arrive again, possibly at the next leader. If it appends,
    it should carry an ID, so that you can check whether its records already exist.

    While a client isn't reading its responses, its requests that have called `LedPartition.read` stay suspended at
    their next ``await``, apart from the wait for a commit.
    """

    async def answer(self, request: bytes) -> bytes:
        """Handle one request and return the response. Raise `InvalidInput` to reject it."""
        ...
