"""Decides, on the active replica, what happens to a command that made the state machine raise.

The command is rejected only if it raises on every in-sync replica. The decision is a record in the log, so
all replicas skip the same commands, also when they replay the log with corrected code. A replica that fails
where another one succeeded stops instead.
"""

from collections.abc import Callable
from typing import Final

from incumbent.recipes.log.insync import InSyncSet
from incumbent.recipes.standby.digests import CHECKSUM
from incumbent.recipes.standby.frames import ApplyReport
from incumbent.recipes.standby.replica import RaisedOrder, ReplicaState
from incumbent.recipes.standby.sequencer import RecordKind, encode_record
from incumbent.text import get_logger

logger = get_logger("incumbent.standby")

CONFIRM_S: Final = 1.0
"""How often a busy active replica records how far it has applied the log."""
MESSAGE_CHARACTERS_MAX: Final = 500


class OrderRejections:
    """For one term. ``query(node, offset)`` sends an ApplyQuery."""

    def __init__(
        self,
        state: ReplicaState,
        append: Callable[[list[bytes]], None],
        query: Callable[[str, int], None],
        now_s: float,
    ) -> None:
        self.has_responded = bool(
            state.outputs.crcs[-1]
        )  # since the last confirmation, maybe as a former leader
        self.results: dict[str, ApplyReport] = {}
        self._state, self._append, self._query = state, append, query
        self._confirmed_s = now_s
        self._inherited = self._decided_end = state.log.end  # the records below may hold a decision
        self._has_warned = False

    def check(self, known: InSyncSet, now_s: float) -> None:
        """Call regularly."""
        raised = self._state.raised
        if self.has_responded:
            self._confirm(now_s)
        if raised is None:
            self._has_warned = False
        elif self._state.committed >= self._decided_end and len(known.in_sync) >= known.minimum:
            self._decide(raised, [node for node in known.in_sync if node != known.leader], now_s)

    def _confirm(self, now_s: float) -> None:
        if now_s - self._confirmed_s >= CONFIRM_S:
            self.has_responded, self._confirmed_s = False, now_s
            self.record_applied()

    def record_applied(self) -> None:
        """There is no checksum until this replica has matched those of former leaders."""
        state, data = self._state, b""
        if state.outputs.is_enabled and state.is_verified and state.applied >= self._inherited:
            data = CHECKSUM.pack(state.outputs.start, state.outputs.crcs[-1], state.outputs.code)
        self._append([encode_record(RecordKind.APPLIED, 0, number=state.applied, data=data)])

    def _decide(self, raised: RaisedOrder, followers: list[str], now_s: float) -> None:
        offset, error = raised
        results = {node: one.raised for node, one in self.results.items() if one.offset == offset}
        if not all(results.values()):
            self._state.fail(error)
        elif waiting := [node for node in followers if node not in results]:
            self._confirm(now_s)  # a follower that hangs leaves the set only when it lacks a record
            for node in waiting:
                self._query(node, offset)
        elif followers or self._was_only_leader_since(offset):
            message = f"{type(error).__name__}: {error}"[:MESSAGE_CHARACTERS_MAX].encode(errors="replace")
            self._append([encode_record(RecordKind.ORDER_REJECTED, 0, number=offset, data=message)])
            self._decided_end = self._state.log.end
        elif not self._has_warned:
            self._has_warned = True
            logger.warning(
                "writes are blocked: record %d raised an exception here, but a former leader may have applied it; "
                "start another replica to confirm the failure", offset,
            )  # fmt: skip

    def _was_only_leader_since(self, offset: int) -> bool:
        head, epoch = self._state.journal.head, self._state.log.epoch_at(offset)
        return all(term.process in head.processes for term in head.lineage.terms if term.epoch >= epoch)
