"""Decides, on the active replica, which replica calls `dump` when.

A replica cannot apply commands during a dump, and only dumps of the same log position can be compared. So a
follower that reaches a snapshot position waits there until it is told to dump or to skip. It still stores and
acknowledges records, and it can take over.

If dumps are quick, or there is only one follower, the active replica dumps first. Then all followers do, and the
results are compared. Otherwise one follower dumps, provided that another one is current, and the active replica
fetches that snapshot. Everybody else skips the position, so only the outputs are compared.
"""

import math
from collections.abc import Callable
from typing import Final

from incumbent.errors import ProtocolViolation
from incumbent.recipes.log.insync import InSyncSet
from incumbent.recipes.standby.digests import keep_recent
from incumbent.recipes.standby.frames import (
    NO_DUMP,
    ApplyQuery,
    OutputsDigest,
    ReplicaDigest,
    ReplicaJoins,
    SnapshotPart,
    SnapshotQuery,
    SnapshotReport,
    SnapshotTurn,
)
from incumbent.recipes.standby.replica import ReplicaState
from incumbent.recipes.standby.streams import FrameStream
from incumbent.text import get_logger

logger = get_logger("incumbent.standby")

QUICK_DUMP_TTLS: Final = 0.1
"""The active replica takes its own snapshots while a dump takes less than this."""
DUMP_S_LONG: Final = 0.5


class SnapshotTurns:
    """For one term. `record_applied` appends the checksum of the outputs to the log."""

    def __init__(
        self,
        state: ReplicaState,
        known: Callable[[], InSyncSet],
        ttl_s: float,
        record_applied: Callable[[], None],
    ) -> None:
        self._record_applied = record_applied
        self._outputs = OutputsDigest(0, 0, 0)  # the latest one
        self._state, self._known, self._quick_s = state, known, QUICK_DUMP_TTLS * ttl_s
        self._followers: dict[str, FrameStream] = {}  # in the order of their next turns
        self._independent: dict[str, FrameStream] = {}  # the followers with other positions
        # Inherited positions are skipped: clients are waiting, and the followers have not connected yet.
        self._inherited = self._passed = state.log.end
        self._skip_below, self._dumped = self._passed + 1, 0
        self._dumper, self._dumper_at = "", 0  # the follower whose turn it is, and the position
        self._behind: dict[str, tuple[int, float]] = {}  # the record that each must apply, and by when
        self._digests: dict[int, tuple[int, set[str]]] = {}  # own checksums, and the followers that agree
        self._parts: dict[str, list[bytes]] = {}  # by the followers that were queried
        if state.is_waiting:
            state.dump_s = math.inf  # a slow dump may have ended the last term
        state.on_position, state.on_digest = self._reached, self._own_dump_ended
        state.take_turn(SnapshotTurn(self._skip_below, 0))

    def substitutes(self) -> set[str]:
        """The in-sync followers that can relieve this replica, by dumping or by leading while it dumps."""
        if self._independent or self._state.skipped.is_full:
            return set()
        followers = self._followers.keys() & self._known().in_sync.keys()
        # At a position of this term, a single follower needs this replica's dump for comparison.
        return followers if len(followers) > 1 or self._state.applied <= self._inherited else set()

    def joined(self, stream: FrameStream, joins: ReplicaJoins) -> None:
        self.left(joins.node)
        stream.send(self._outputs)  # even if it is empty: a follower requires it as the first frame
        if joins.snapshot_every == self._state.snapshot_every:
            self._followers[joins.node] = stream
            self._behind[joins.node] = (0, -math.inf)
            stream.send(self._turn_of(joins.node))
        else:
            self._independent[joins.node] = stream

    def left(self, node: str) -> None:
        for by_node in (self._followers, self._independent, self._parts, self._behind):
            by_node.pop(node, None)
        self._end_turn(node)

    def check(self, now_s: float) -> None:
        """Call regularly. Finds out which followers have caught up after a start or a dump."""
        in_sync = self._known().in_sync
        if self._dumper and self._dumper not in in_sync:
            self._end_turn(self._dumper)
        for node, (_, deadline_s) in self._behind.items():
            if node in in_sync:
                if now_s > deadline_s:
                    self._behind[node] = self._state.applied - 1, now_s + self._quick_s
                self._followers[node].send(ApplyQuery(self._behind[node][0]))

    def caught_up(self, node: str) -> None:
        """The follower has responded to an ApplyQuery, so it has reached that record."""
        self._behind.pop(node, None)

    # --- this replica

    def _reached(self, outputs: OutputsDigest) -> None:
        """This replica has applied the records below a snapshot position."""
        end = outputs.end
        if end <= self._passed:  # inherited, or replayed after a rollback
            self._state.take_turn(SnapshotTurn(end + 1, 0))
            return
        self._passed = end
        if self._state.outputs.is_enabled:
            self._outputs = outputs
            for stream in (*self._followers.values(), *self._independent.values()):
                stream.send(outputs)  # the record would arrive after their dumps
            if outputs.crc:
                self._record_applied()
        if not self._dumper:
            substitutes = self.substitutes()
            if self._state.dump_s < self._quick_s or not substitutes:
                self._state.take_turn(SnapshotTurn(0, end))
                return
            first, *others = (node for node in self._followers if node in substitutes)
            if any(node not in self._behind for node in others):
                self._dumper, self._dumper_at = first, end
        self._skip_below = end + 1
        self._state.take_turn(SnapshotTurn(self._skip_below, 0))
        self._announce()

    def _own_dump_ended(self, end: int, crc: int) -> None:
        self._dumped = end
        if self._state.compares_dumps and crc != NO_DUMP:
            for stream in self._independent.values() if self._state.dumps_can_stop else ():
                stream.send(ReplicaDigest(end, crc))  # they don't report their checksums
            keep_recent(self._digests, end, (crc, set()))
            self._publish_digest(end)
        self._announce()
        if self._state.dump_s > DUMP_S_LONG:
            logger.warning(
                "dump() of the state machine took %.0f ms, and delayed responses for that long",
                self._state.dump_s * 1000,
            )

    def _publish_digest(self, end: int) -> None:
        """The checksum stops followers that differ, so it is held back until writes can do without them.

        If there are several followers, one must agree. Otherwise the dump may just not be reproducible.
        """
        crc, agreeing = self._digests[end]
        needed = max(self._known().minimum, min(2, len(self._followers)))
        if self._state.dumps_can_stop and 1 + len(agreeing) >= needed:
            for stream in self._followers.values():
                stream.send(ReplicaDigest(end, crc))

    # --- followers

    def heard(self, node: str, frame: SnapshotReport | SnapshotPart) -> None:
        """Raises ProtocolViolation."""
        if isinstance(frame, SnapshotReport):
            self._reported(node, frame)
            return
        if node not in self._parts:
            raise ProtocolViolation("a follower sent a snapshot that was not requested")
        self._parts[node].append(frame.data)
        if frame.last:
            parts, self._parts[node] = self._parts[node], []
            self._state.keep_snapshot(frame.end, b"".join(parts))

    def _reported(self, node: str, report: SnapshotReport) -> None:
        self._state.dump_s = report.dump_s
        if report.end in self._digests and report.crc != NO_DUMP:
            crc, agreeing = self._digests[report.end]
            if report.crc == crc:
                agreeing.add(node)
                self._publish_digest(report.end)
            else:
                logger.warning(
                    "after %d records, dump() on %s differs from the leader's. Either their states differ or "
                    "dump() is not reproducible: test it with check_state_machine", report.end, node,
                )  # fmt: skip
        if node == self._dumper and report.end >= self._dumper_at:
            if report.dump_s >= self._quick_s:  # else this replica takes the next snapshot itself
                self._parts.setdefault(node, [])
                self._followers[node].send(SnapshotQuery(report.end))
            self._end_turn(node)

    def _end_turn(self, node: str) -> None:
        if node == self._dumper:
            self._dumper = ""
            if node in self._followers:
                self._followers[node] = self._followers.pop(node)
                self._behind[node] = (0, -math.inf)
            self._announce()

    def _announce(self) -> None:
        for node, stream in self._followers.items():
            stream.send(self._turn_of(node))

    def _turn_of(self, node: str) -> SnapshotTurn:
        if node == self._dumper:
            return SnapshotTurn(self._dumper_at, self._dumper_at)
        return SnapshotTurn(self._skip_below, self._dumped)
