"""What one process of a standby has: a journal, and the state machine that follows its committed records.

Long work is cut into slices, because a whole log applied in one turn of the event loop would cost a leader its lease.
For the same reason `dump` and `load` run in a thread. Records are stored and committed meanwhile, but not applied.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any, Final, NamedTuple

from incumbent.errors import InvariantViolated, StateDiverged
from incumbent.recipes.log.journal import Journal, to_its_end
from incumbent.recipes.standby.sequencer import (
    OrderAnswer,
    RecordKind,
    Sequencer,
    StateMachine,
    number_and_data,
)
from incumbent.recipes.tasks import first_end
from incumbent.text import get_logger

logger = get_logger("incumbent.standby")

SLICE_S: Final = 0.002
"""How long records are applied before others get the event loop."""
SLICE_RECORDS: Final = 32
"""Records read from the log at one time."""
DUMP_S_LONG: Final = 0.5
SNAPSHOT_BYTES: Final = 256 << 20
"""Of orders since the last snapshot. Then there is one although they are few, because memory holds them all."""
DIGESTS_KEPT_MAX: Final = 64


class RaisedOrder(NamedTuple):
    """The state may be half changed, so nothing is applied until the log holds a decision: see `rejections`."""

    offset: int
    error: Exception


class ReplicaState:
    """`on_stored`, `on_applied` and `on_digest` belong to the role that the replica has now."""

    def __init__(self, journal: Journal, machine: StateMachine, snapshot_every: int) -> None:
        self.journal = journal
        self.log = journal.log
        self.sequencer = Sequencer(machine)
        self.committed = self.applied = self.log.start
        self.on_stored: Callable[[int], None] = lambda _: None
        self.on_applied: Callable[[list[tuple[bytes, OrderAnswer]]], None] = lambda _: None
        self.on_digest: Callable[[int, int], None] = lambda _end, _crc: None
        self._snapshot_every = snapshot_every
        self._digests: dict[int, int] = {}  # end -> CRC-32 of the state after the records below
        self._leaders: dict[int, int] = {}  # the same, as the leader said
        self._due = asyncio.Event()
        self._pending = False  # a slice is scheduled
        self._failure: BaseException | None = None
        self._snapshot: tuple[int, int, bytes] | None = None  # to be stored
        self._fresh_bytes = 0  # of the records that were applied since the last snapshot
        self._former_end = self.log.start  # of the snapshot before
        self.raised: RaisedOrder | None = None
        self.is_loading = False  # the sequencer must not be read
        self.writing_since_s: float | None = None  # when the write in progress began
        self._initial = b""  # the state before the first record, if there is no snapshot
        self._loaded_end = self._scanned = self._applicable = self.log.start
        self._rejections: dict[int, bytes] = {}  # error messages by offset
        self._confirmed = 0  # a leader has applied or rejected the orders below
        self._answered = 0  # a rollback replays the records below, without responding again
        self._undo: int | None = None  # the offset of a rejected order that has touched the state
        self._must_dump = False
        self._uses_thread = True
        self._machine_due, self._snapshot_due = asyncio.Event(), asyncio.Event()
        # Acquired in this order.
        self._machine_lock, self._snapshot_lock, self._log_lock = (asyncio.Lock() for _ in range(3))

    @classmethod
    async def open(cls, journal: Journal, machine: StateMachine, snapshot_every: int) -> ReplicaState:
        """Closes the journal if it cannot be read."""
        try:
            state = cls(journal, machine, snapshot_every)
            await to_its_end(state._start())
        except BaseException:
            journal.close()
            raise
        return state

    async def _start(self) -> None:
        saved = await self.journal.saved_snapshot()
        if saved is None:
            self._initial = await self._call_machine(self.sequencer.dump)
        else:
            await self._load(saved[0], saved[2])

    async def run(self) -> None:
        """Write records and snapshots until cancelled. Raises StorageFailed, and the error given to `fail`."""
        await first_end(self._write_records(), self._write_snapshots(), self._dump_and_roll_back())

    async def _write_records(self) -> None:
        while True:
            await self._due.wait()
            self._due.clear()
            async with self._log_lock:
                while self._failure is None and self.journal.behind:
                    self.writing_since_s = asyncio.get_running_loop().time()
                    stored = await self.journal.write()
                    self.writing_since_s = None
                    self.on_stored(stored)
                    if self._snapshot is not None:
                        self._snapshot_due.set()
                if self._failure is not None:
                    raise self._failure

    async def _write_snapshots(self) -> None:
        """Separate from the records, so that a large snapshot does not hold up commits."""
        while True:
            await self._snapshot_due.wait()
            self._snapshot_due.clear()
            async with self._snapshot_lock:
                if self._failure is None and self._snapshot and self._snapshot[0] <= self.journal.stored:
                    (end, epoch, state), self._snapshot = self._snapshot, None
                    await to_its_end(self.journal.keep_snapshot(end, epoch, state))
                    del state  # it may be large, and the next one far away
                    self.log.forget(self._former_end)
                    self._former_end = end
                    self._rejections = {at: why for at, why in self._rejections.items() if at >= end}

    async def _dump_and_roll_back(self) -> None:
        while True:
            await self._machine_due.wait()
            self._machine_due.clear()
            async with self._machine_lock:
                if self._undo is not None:
                    await to_its_end(self._roll_back())
                elif self._must_dump:
                    await to_its_end(self._dump())
            self.commit(self.committed, is_latest=False)

    async def _call_machine(self, call: Callable[..., Any], *arguments: bytes) -> Any:
        """In a thread, unless the machine fails there, as one with an SQLite connection does."""
        if not self._uses_thread:
            return call(*arguments)
        try:
            return await self.journal.beside(call, *arguments)
        except Exception as error:
            result = call(*arguments)
            self._uses_thread = False
            logger.warning(
                "dump() and load() will block the event loop, because they raised %r in a thread", error
            )
            return result

    def changed(self) -> None:
        """The log has something new to write."""
        self._due.set()

    def commit(self, end: int, *, is_latest: bool = True) -> None:
        """The records below are committed: apply them, now as far as a slice goes.

        Unless `end` is the latest commit point, a rejection may still follow for an order that this replica's
        code would accept. Then only the records that a leader has confirmed are applied.
        """
        if is_latest:
            self._applicable = max(self._applicable, end)
        self.committed = max(self.committed, end)
        if not self._pending:
            self._apply()

    @property
    def caught_up(self) -> bool:
        return self.applied == self.committed

    def outcome_at(self, offset: int) -> bool | None:
        """Whether the order at `offset` raised here; None if it has not been tried."""
        if offset in self._rejections or (self.raised is not None and self.raised.offset == offset):
            return True
        return False if self.applied > offset else None

    def _apply(self) -> None:
        self._pending = False
        if self.is_loading or self._failure is not None:
            return
        self._read_decisions()
        loop = asyncio.get_running_loop()
        until = loop.time() + SLICE_S
        told: list[tuple[bytes, OrderAnswer]] = []
        while self._can_apply() and loop.time() < until:
            stop = min(self._applicable, self.applied + SLICE_RECORDS, self._next_snapshot)
            for record in self.log.read(self.applied, stop - self.applied).payloads:
                try:
                    answer = self.sequencer.apply(record, self._rejections.get(self.applied))
                except Exception as error:
                    self._on_raised(record, error)
                    break
                self.applied += 1
                if answer is not None and self.applied > self._answered:
                    told.append(answer)
                self._fresh_bytes += len(record)
                if self.applied % self._snapshot_every == 0 or self._fresh_bytes >= SNAPSHOT_BYTES:
                    self._must_dump = True
                    self._machine_due.set()
                if self._must_dump or loop.time() >= until:
                    break
        if self._can_apply():
            self._pending = True
            loop.call_soon(self._apply)
        elif self.raised is not None and self.raised.offset < self._confirmed:
            self.fail(self.raised.error)  # a leader has applied it, so the fault is in this replica
        self.on_applied(told)

    def _can_apply(self) -> bool:
        is_sound = self._failure is None and self.raised is None and self._undo is None
        return is_sound and not self._must_dump and self.applied < self._applicable

    def _on_raised(self, record: bytes, error: Exception) -> None:
        if record[0] != RecordKind.ORDER or isinstance(error, InvariantViolated):
            self.fail(error)
            return
        logger.warning("the state machine raised an exception at record %d", self.applied, exc_info=error)
        self.raised = RaisedOrder(self.applied, error)

    def _read_decisions(self) -> None:
        """Look ahead in the committed records, because a decision comes after the order that it is about."""
        kinds = frozenset((RecordKind.ORDER_REJECTED.value, RecordKind.APPLIED.value))
        while self._scanned < self.committed:
            records = self.log.read(self._scanned, self.committed - self._scanned).payloads
            self._scanned += len(records)
            for record in [record for record in records if record[0] in kinds]:
                offset, message = number_and_data(record)
                if record[0] == RecordKind.APPLIED:
                    self._confirmed = max(self._confirmed, offset)
                    self._applicable = max(self._applicable, offset)
                elif offset >= self._loaded_end:
                    if self._undo is None and self.outcome_at(offset) is not None:
                        self._undo, self.raised = offset, None
                        self._machine_due.set()
                    self._rejections[offset] = message

    async def _roll_back(self) -> None:
        """Return to the stored snapshot. The records after it are then applied again, but for rejected ones."""
        async with self._snapshot_lock:
            end, _, state = await self.journal.saved_snapshot() or (0, 0, self._initial)
            if self._undo is not None and self._undo < end:
                raise StateDiverged(
                    f"this replica's snapshot includes record {self._undo}, which was rejected"
                )
            self._answered = self.applied
            await self._load(end, state)

    async def _load(self, end: int, state: bytes) -> None:
        self.is_loading = True
        await self._call_machine(self.sequencer.load, state)
        self.applied = self._former_end = self._loaded_end = end
        self._snapshot = self.raised = self._undo = None
        self._fresh_bytes = 0
        self.is_loading = self._must_dump = False

    def fail(self, error: Exception) -> None:
        """Stop this replica: `run` raises the error."""
        logger.error("the state machine stopped at record %d: %r", self.applied, error)
        self._failure = error
        self._due.set()

    @property
    def _next_snapshot(self) -> int:
        """All replicas take theirs at the same ends, so that they can be compared."""
        return (self.applied // self._snapshot_every + 1) * self._snapshot_every

    async def _dump(self) -> None:
        loop = asyncio.get_running_loop()
        began = loop.time()
        self._fresh_bytes = 0
        state, crc = await self._call_machine(self.sequencer.snapshot)
        self._must_dump = False
        took = loop.time() - began
        if took > DUMP_S_LONG:
            logger.warning(
                "dump() of the state machine took %.0f ms, and delayed responses for that long", took * 1000
            )
        self._snapshot = (self.applied, self.log.epoch_at(self.applied - 1), state)
        self._snapshot_due.set()
        _keep(self._digests, self.applied, crc)
        self._compare(self.applied)
        self.on_digest(self.applied, crc)

    def leader_has(self, end: int, crc: int) -> None:
        """The leader's digest came, before or after this replica's own."""
        _keep(self._leaders, end, crc)
        self._compare(end)

    def _compare(self, end: int) -> None:
        ours, theirs = self._digests.get(end), self._leaders.get(end)
        if ours is None or theirs is None or ours == theirs:
            return
        self.fail(
            StateDiverged(
                f"after {end} records, the state machine's dump() differs from the leader's. Make apply() and "
                "dump() deterministic, then restart this replica; it will copy the leader's state"
            )
        )

    async def install(self, end: int, epoch: int, state: bytes) -> None:
        """The leader's snapshot replaces log and state. A cancellation waits for that."""
        await to_its_end(self._install(end, epoch, state))

    async def _install(self, end: int, epoch: int, state: bytes) -> None:
        async with self._machine_lock, self._snapshot_lock, self._log_lock:
            self.is_loading = True
            await self.journal.install(end, epoch, state)
            self.committed = self._scanned = end
            await self._load(end, state)


def _keep(digests: dict[int, int], end: int, crc: int) -> None:
    digests[end] = crc
    if len(digests) > DIGESTS_KEPT_MAX:
        del digests[min(digests)]
