"""A passive replica: it copies the active one's log and applies what is committed, so that it can take over at once."""

import asyncio
from typing import Final

from incumbent.errors import IncumbentError, ProtocolViolation, StateDiverged
from incumbent.net.address import Address
from incumbent.recipes.log.follower import LogFollower
from incumbent.recipes.log.messages import LogCut, LogRecords
from incumbent.recipes.log.releases import too_old
from incumbent.recipes.standby.cell import StandbyCell
from incumbent.recipes.standby.frames import (
    VERSION,
    ApplyQuery,
    ApplyReport,
    DialReport,
    JoinRefused,
    OutputsDigest,
    ReplicaDigest,
    ReplicaJoins,
    SnapshotPart,
    SnapshotQuery,
    SnapshotReport,
    SnapshotTurn,
    StandbyFrame,
)
from incumbent.recipes.standby.host import StandbyHost
from incumbent.recipes.standby.replica import ReplicaState
from incumbent.recipes.standby.streams import FrameStream
from incumbent.system.tasks import start_task
from incumbent.text import get_logger

logger = get_logger("incumbent.standby")

INBOX_FRAMES_MAX: Final = 64
"""Frames that were read and not taken, above which the connection is not read."""


class FollowerRefused(IncumbentError):
    """The active replica does not want this one, or is too old for it. `lasts`: until somebody changes something."""

    def __init__(self, problem: str, *, lasts: bool) -> None:
        super().__init__(problem)
        self.lasts = lasts


class LeaderLacksRecords(IncumbentError):
    """The active replica lacks records that this one knows to be committed."""


class PassiveReplica:
    """One connection to the active replica."""

    def __init__(self, state: ReplicaState, name: str, node: str, known: StandbyCell, address: str) -> None:
        """Raises StaleToken when this process followed or led a later epoch."""
        self._state = state
        epoch, self._starts = known.epoch, known.starts
        journal, rules_known = state.journal, state.sequencer.rules_known
        self._joins = ReplicaJoins(
            VERSION, name, node, journal.process, journal.head.history, epoch, rules_known,
            snapshot_every=state.snapshot_every, address=address,
        )  # fmt: skip
        self._follower = LogFollower(
            state.log, epoch=epoch, stored=state.journal.stored, committed=state.committed
        )
        self._inbox: asyncio.Queue[StandbyFrame | None] = asyncio.Queue()
        self._stream = FrameStream(self._take, on_closed=lambda _: self._inbox.put_nowait(None))
        self._parts: list[bytes] = []
        self._takes_turns = False  # a leader that assigns turns sends the first one before any record
        self._sending: asyncio.Task[None] | None = None  # this replica's snapshot

    async def follow(self, address: Address, host: StandbyHost) -> None:
        """Until the connection ends. Raises OSError when there is none, FollowerRefused, LeaderLacksRecords, ProtocolViolation."""
        await host.dial(self._stream, address)
        self._follower.stored = self._state.journal.stored  # a write may have ended meanwhile
        self._state.on_stored, self._state.on_saved = self._stored, self._saved
        try:
            self._stream.send(self._joins)
            self._stream.send(self._follower.position)
            is_first = True
            while (frame := await self._inbox.get()) is not None:
                if is_first and not isinstance(frame, OutputsDigest | JoinRefused):
                    raise FollowerRefused(too_old("the leader", "0.5.0"), lasts=True)
                is_first = False
                await self._handle(frame)
                if self._inbox.qsize() == INBOX_FRAMES_MAX // 2:
                    self._stream.pause(reading=True)
            await host.check_closed(self._stream, address)
        finally:
            self._state.on_stored, self._state.on_saved = lambda _: None, lambda _: None
            if self._sending is not None:
                self._sending.cancel()
            self._stream.close()

    def _take(self, stream: FrameStream, frame: StandbyFrame) -> None:
        self._inbox.put_nowait(frame)
        if self._inbox.qsize() >= INBOX_FRAMES_MAX:
            stream.pause(reading=False)

    async def _handle(self, frame: StandbyFrame) -> None:
        follower = self._follower
        match frame:
            case LogRecords():
                follower.take(frame)
                if not self._takes_turns:
                    self._state.take_turn(None)
                lineage = self._state.journal.head.lineage
                if frame.changes > lineage.last.changes and frame.epoch == lineage.last.epoch:
                    self._state.journal.note(lineage=lineage.changed(frame.changes))
                if frame.payloads:
                    self._state.changed()  # acknowledged once they are stored
                else:
                    self._stream.send(follower.acknowledgement)
                is_latest = follower.log.epoch_at(frame.committed - 1) == frame.epoch
                self._state.commit(follower.committed, is_latest=is_latest)
            case LogCut():
                end = follower.log.end
                try:
                    follower.cut_by(frame)
                except StateDiverged as error:
                    raise LeaderLacksRecords(str(error)) from error
                # After a restart, the commit point is only known as of the last APPLIED record.
                log = logger.warning if self._state.committed == self._state.recalled else logger.info
                log("dropped %d unconfirmed records that the leader does not have", end - follower.log.end)
                self._state.changed()
                self._stream.send(follower.position)
            case ReplicaDigest():
                self._state.compare_states(frame.end, frame.crc, is_ours=False)
            case OutputsDigest():
                self._state.outputs.expect(frame.start, frame.end, frame.crc)
                self._state.commit(follower.committed, is_latest=False)
            case DialReport():
                self._state.is_reachable = frame.reached
            case SnapshotTurn():
                self._takes_turns = True
                self._state.take_turn(frame)
            case SnapshotQuery():
                if self._sending is None or self._sending.done():
                    self._sending = start_task(self._send_snapshot(frame.end))
            case ApplyQuery():
                if (outcome := self._state.outcome_at(frame.offset)) is not None:
                    self._stream.send(ApplyReport(frame.offset, outcome))
            case SnapshotPart():
                for epoch, end in self._starts:
                    if epoch > follower.log.newest and end < follower.committed:
                        raise LeaderLacksRecords(f"epoch {epoch} began without the committed record {end}")
                self._parts.append(frame.data)
                if frame.last:
                    await self._state.install(frame.end, frame.epoch, b"".join(self._parts))
                    self._parts.clear()
                    follower.stored = follower.committed = frame.end
            case JoinRefused():
                raise FollowerRefused(frame.problem, lasts=not frame.retry)
            case _:
                raise ProtocolViolation(f"a follower received an unexpected {type(frame).__name__} message")

    def _saved(self, report: SnapshotReport) -> None:
        if self._takes_turns:
            self._stream.send(report)

    async def _send_snapshot(self, end: int) -> None:
        """The leader does not wait for it. If it fails, the next round provides another one."""
        try:
            found = await self._state.journal.saved_snapshot()
        except (IncumbentError, OSError) as error:
            logger.warning("could not send a snapshot to the active replica: %s", error)
            return
        if found is not None and found[0] == end:
            await self._stream.send_snapshot(*found)

    def _stored(self, end: int) -> None:
        self._follower.stored = end
        self._stream.send(self._follower.acknowledgement)
