"""What one process of a standby has: a journal, and the state machine that follows its committed records.

Long work is cut into slices, because a whole log applied in one turn of the event loop would cost a leader its lease.
For the same reason `dump` and `load` run in a thread. Records are stored and committed meanwhile, but not applied.
All replicas have the same snapshot positions, and `turns` decides which of them dumps there.
"""

import asyncio
import math
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any, Final, NamedTuple
from zlib import crc32

from incumbent.errors import InvariantViolated, StateDiverged
from incumbent.recipes.log.journal import Journal, to_its_end
from incumbent.recipes.standby.digests import (
    CHECKSUM,
    DigestComparison,
    OutputComparison,
    OutputProgress,
    progress_in,
)
from incumbent.recipes.standby.frames import NO_DUMP, OutputsDigest, SnapshotReport, SnapshotTurn
from incumbent.recipes.standby.sequencer import (
    OrderAnswer,
    RecordKind,
    Sequencer,
    StateMachine,
    number_and_data,
)
from incumbent.recipes.standby.skipped import SkippedSnapshots
from incumbent.recipes.tasks import first_end
from incumbent.text import get_logger

logger = get_logger("incumbent.standby")

SLICE_S: Final = 0.002
"""How long records are applied before others get the event loop."""
SLICE_RECORDS: Final = 32
"""Records read from the log at one time."""
SNAPSHOT_BYTES: Final = 256 << 20
"""The size of the records after which there is an extra snapshot position, because memory holds them all."""
_DECISIONS: Final = frozenset(
    map(int, (RecordKind.ORDER_REJECTED, RecordKind.APPLIED, RecordKind.LEADER_BEGAN))
)


class RaisedOrder(NamedTuple):
    """The state may be half changed, so nothing is applied until the log holds a decision: see `rejections`."""

    offset: int
    error: Exception


class ReplicaState:
    """The `on_` callbacks belong to the replica's current role."""

    def __init__(self, journal: Journal, machine: StateMachine, snapshot_every: int) -> None:
        self.journal = journal
        self.log = journal.log
        self.sequencer = Sequencer(machine)
        self.committed = self.applied = self.log.start
        self.on_stored: Callable[[int], None] = lambda _: None
        self.on_applied: Callable[[list[tuple[bytes, OrderAnswer]]], None] = lambda _: None
        self.on_digest: Callable[[int, int], None] = lambda _end, _crc: None
        self.on_position: Callable[[OutputsDigest], None] = lambda _: None
        self.on_saved: Callable[[SnapshotReport], None] = lambda _: None
        self.on_compared: Callable[[], None] = lambda: None  # `outputs.differs` has changed
        self.snapshot_every = snapshot_every
        self.compares_dumps = self.dumps_can_stop = True
        self.skipped = SkippedSnapshots()
        self.is_reachable = True  # unless the last leader could not connect to this replica
        self.failed_dumps = 0  # since the last one that worked
        self.is_waiting = False  # at a snapshot position, for its turn
        self.dumping_since_s: float | None = None
        self.dump_s = math.inf  # how long the next dump is expected to take
        self._turn: SnapshotTurn | None = None
        self._states, self.outputs = DigestComparison(), OutputComparison(self.log.start)
        self.recalled = 0  # the commit point according to the journal, when it was opened
        self._due = asyncio.Event()
        self._pending = False  # a slice is scheduled
        self._failure: BaseException | None = None
        self._snapshot: tuple[int, bytes, SnapshotReport | None] | None = None  # to be stored
        self._fresh_bytes = 0  # of the records since the last snapshot position
        self._former_end = self.log.start  # of the snapshot before
        self._newest_end = self.log.start  # of the newest snapshot, even if it is not stored yet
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
        self._interval = 0, 0, 0  # the records that the dump is for, as in `skipped`
        self._uses_thread = True
        self._was_interrupted = False  # by a signal handler, maybe in the middle of an order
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
            self._initial = await self.call_machine(self.sequencer.dump)
        else:
            began_s = asyncio.get_running_loop().time()
            await self._load(saved[0], saved[2])
            self.dump_s = (
                asyncio.get_running_loop().time() - began_s
            )  # the best estimate until the first dump

    def replay(self, stopped: OutputsDigest | None = None) -> None:
        """Begin to apply what a leader has confirmed in this journal, which shows whether the code has changed.

        A confirmation holds even if its own record was never committed. `stopped` is what this replica had applied at its
        last stop, which includes the commands of the last second.
        """
        if stopped is not None:
            self.committed = stopped.end
            self._read_decisions(stopped.end)  # only a later record may cancel its checksum
            self.outputs.expect(stopped.start, stopped.end, stopped.crc)
        self._read_decisions(self.log.end)
        self.recalled = self._scanned = max(self.committed, self._confirmed)
        self._rejections = {at: why for at, why in self._rejections.items() if at < self.recalled}
        self._turn = SnapshotTurn(self.recalled + 1, 0)
        self.commit(self.recalled)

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
                # After a rollback, a follower's snapshot can be ahead of the records that are being replayed.
                ready = min(self.journal.stored, self.applied)
                if self._failure is None and self._snapshot and self._snapshot[0] <= ready:
                    (end, state, report), self._snapshot = self._snapshot, None
                    epoch = self.log.epoch_at(end - 1)
                    await to_its_end(self.journal.keep_snapshot(end, epoch, state))
                    del state  # it may be large, and the next one far away
                    self.log.forget(self._former_end)
                    self._former_end = end
                    self._rejections = {at: why for at, why in self._rejections.items() if at >= end}
                    if report is not None:
                        self.on_saved(report)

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

    async def call_machine(self, call: Callable[..., Any], *arguments: bytes) -> Any:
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
        try:
            self._apply_slice()
        except BaseException:
            self._was_interrupted = True
            raise

    def _apply_slice(self) -> None:
        self._pending = False
        if self.is_loading or self._failure is not None:
            return
        differed = self.outputs.differs
        self._read_decisions(self.committed)
        if self.is_waiting:
            self._dump_or_skip()
        loop = asyncio.get_running_loop()
        until = loop.time() + SLICE_S
        told: list[tuple[bytes, OrderAnswer]] = []
        while self._can_apply() and loop.time() < until:
            stop = min(self._applicable, self.applied + SLICE_RECORDS, self._next_snapshot)
            crcs = self.outputs.crcs
            crc = crcs[-1]
            for record in self.log.read(self.applied, stop - self.applied).payloads:
                try:
                    answer = self.sequencer.apply(record, self._rejections.get(self.applied))
                except Exception as error:
                    self._on_raised(record, error)
                    break
                self.applied += 1
                if answer is not None:
                    for output in answer[1].outputs:
                        crc = crc32(output, crc)
                    if self.applied > self._answered:
                        told.append(answer)
                crcs.append(crc)
                self._fresh_bytes += len(record)
                if self.applied % self.snapshot_every == 0 or self._fresh_bytes >= SNAPSHOT_BYTES:
                    self._reach_position()
                    break
                if loop.time() >= until:
                    break
        if self._undo is None:
            self.outputs.compare()
        if self.outputs.differs != differed:
            self.on_compared()
        if self._can_apply():
            self._pending = True
            loop.call_soon(self._apply)
        elif self.raised is not None and self.raised.offset < max(self._confirmed, self.recalled):
            self.fail(self.raised.error)  # a leader has applied it, so the fault is in this replica
        self.on_applied(told if self.is_verified else [])  # a client that still waits sends its orders again

    @property
    def is_verified(self) -> bool:
        """Whether the outputs have matched every checksum that is known."""
        return not (self.is_loading or self.outputs.pending or self.outputs.differs)

    @property
    def _is_sound(self) -> bool:
        return self._failure is None and self.raised is None and self._undo is None

    def _can_apply(self) -> bool:
        is_held = self.is_waiting or self._must_dump or self.outputs.differs
        return self._is_sound and not is_held and self.applied < self._applicable

    def _on_raised(self, record: bytes, error: Exception) -> None:
        if record[0] != RecordKind.ORDER or isinstance(error, InvariantViolated):
            self.fail(error)
            return
        logger.warning("the state machine raised an exception at record %d", self.applied, exc_info=error)
        self.raised = RaisedOrder(self.applied, error)

    def _read_decisions(self, end: int) -> None:
        """Look ahead in the committed records, because a decision comes after the order that it is about."""
        while self._scanned < end:
            records = self.log.read(self._scanned, end - self._scanned).payloads
            if self.outputs.differs:  # there are no more snapshots
                self.skipped.add(self._scanned, self._scanned + len(records), sum(map(len, records)))
            self._scanned += len(records)
            for record in [record for record in records if record[0] in _DECISIONS]:
                offset, message = number_and_data(record)
                if record[0] == RecordKind.APPLIED:
                    self._confirmed = max(self._confirmed, offset)
                    self._applicable = max(self._applicable, offset)
                    if message:
                        start, crc, _ = CHECKSUM.unpack_from(message)
                        self.outputs.expect(start, offset, crc)
                elif record[0] == RecordKind.LEADER_BEGAN:
                    if offset:
                        self.outputs.pending, self.outputs.differs = [], 0
                elif offset >= max(self._loaded_end, self._confirmed):  # `replay` has read the others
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

    @property
    def snapshot_end(self) -> int:
        """The end of the newest snapshot, even if it is not stored yet."""
        return self._newest_end

    @asynccontextmanager
    async def trying_replays(self) -> AsyncIterator[None]:
        """Lend the state machine for `rewind` and `try_record`. It returns to the stored snapshot afterwards."""
        async with self._machine_lock:
            yield
            await to_its_end(self._roll_back())
        self.commit(self.committed, is_latest=False)

    async def rewind(self) -> None:
        await to_its_end(self._roll_back())
        self.is_loading = True

    def try_record(self, offset: int) -> None:
        """Apply a record without counting it."""
        self.sequencer.apply(self.log.read(offset, 1).payloads[0], self._rejections.get(offset))

    def freeze(self) -> OutputProgress | None:
        """Stop applying records. None if there is nothing to save, or the state may not be the acknowledged one."""
        outputs = self.outputs
        is_whole = self._is_sound and not self.is_loading and not self._was_interrupted
        is_compared = outputs.is_enabled and not outputs.differs and self.applied >= self.recalled
        self.is_loading = True
        if not is_whole or not is_compared or self.applied == self._former_end:
            return None
        if self.is_waiting:
            return OutputProgress(self.applied, [0], 0)
        return OutputProgress(outputs.start, outputs.crcs.tolist(), self._fresh_bytes)

    async def _load(self, end: int, state: bytes) -> None:
        self.is_loading = True
        await self.call_machine(self.sequencer.load, state)
        self.applied = self._former_end = self._newest_end = self._loaded_end = end
        self._snapshot = self.raised = self._undo = None
        progress = progress_in(state, end)
        self._fresh_bytes = progress.record_bytes
        self.outputs.restart(progress.start, progress.crcs)
        self.skipped = SkippedSnapshots()
        self.is_loading = self.is_waiting = self._must_dump = False

    def fail(self, error: Exception) -> None:
        """Stop this replica: `run` raises the error."""
        logger.error("the state machine stopped at record %d: %r", self.applied, error)
        self._failure = error
        self._due.set()

    @property
    def _next_snapshot(self) -> int:
        """All replicas take theirs at the same ends, so that they can be compared."""
        return (self.applied // self.snapshot_every + 1) * self.snapshot_every

    def _reach_position(self) -> None:
        outputs = self.outputs
        outputs.compare()
        if not outputs.differs:
            self.on_position(OutputsDigest(outputs.start, self.applied, outputs.crcs[-1], outputs.code))
        self.is_waiting = True
        self._dump_or_skip()

    def take_turn(self, turn: SnapshotTurn | None) -> None:
        """Set what happens at snapshot positions. With None, this replica dumps at each one."""
        self._turn = turn
        if self.is_waiting:
            self._dump_or_skip()
            self.commit(self.committed, is_latest=False)

    def _dump_or_skip(self) -> None:
        end = self.applied
        turn = self._turn or SnapshotTurn(0, end)
        if self.outputs.differs:
            return  # a snapshot would replace the records that the right code needs
        self._interval = self.outputs.start, end, self._fresh_bytes
        if end < turn.skip_below and not self.skipped.is_full:
            self.skipped.add(*self._interval)
        elif end < turn.skip_below or end <= turn.dump_through:
            self._must_dump = True
            self._machine_due.set()
        else:
            return
        self.is_waiting, self._fresh_bytes = False, 0
        self.outputs.restart(end)

    async def _dump(self) -> None:
        if self._failure is not None:
            return
        loop, end = asyncio.get_running_loop(), self.applied
        self.dumping_since_s = began_s = loop.time()
        try:
            state, crc = await self.call_machine(self.sequencer.snapshot)
        except Exception:
            if self.skipped.is_full:
                raise
            logger.exception("dump() raised after %d records; the log grows until it is corrected", end)
            state, crc = b"", NO_DUMP
        self._must_dump, self.dumping_since_s, self.dump_s = False, None, loop.time() - began_s
        self.failed_dumps = self.failed_dumps + 1 if crc == NO_DUMP else 0
        if crc == NO_DUMP:
            self.skipped.add(*self._interval)
            self.on_saved(SnapshotReport(end, crc, self.dump_s))  # ends this follower's turn
        else:
            self.keep_snapshot(end, state, SnapshotReport(end, crc, self.dump_s))
            self.compare_states(end, crc, is_ours=True)
        self.on_digest(end, crc)

    def keep_snapshot(self, end: int, state: bytes, report: SnapshotReport | None = None) -> None:
        """Store a snapshot in the background, unless there is a newer one. A follower's has no `report`."""
        if end > self._newest_end:
            self._snapshot, self._newest_end = (end, state, report), end
            self.skipped.cover(end)
            self._snapshot_due.set()

    def compare_states(self, end: int, crc: int, *, is_ours: bool) -> None:
        """Fail if this replica's dump of the records below `end` differs from the leader's."""
        if self.compares_dumps and self._states.differs(end, crc, is_ours=is_ours):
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
