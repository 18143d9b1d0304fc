"""Record what happens in a world, for people. Used only when a failed seed is repeated."""

from collections import deque
from collections.abc import Sequence
from typing import Final

from incumbent.consensus.api import DurableRecord, Envelope, ReplicaSummary
from incumbent.ids import NodeId, RequestId
from incumbent.node.api import Applied, RequestResult
from incumbent.sim.kernel import START_NS, Kernel
from incumbent.sim.voter import SimVoter

LINES_MAX: Final = 20_000
"""Only the last lines are kept."""


class RunTrace:
    def __init__(self, kernel: Kernel) -> None:
        self.lines: deque[str] = deque(maxlen=LINES_MAX)
        self._kernel = kernel

    def _add(self, me: NodeId, what: str) -> None:
        self.lines.append(f"{(self._kernel.now_ns - START_NS) / 1e6:12.3f} ms  {me:<4} {what}")

    def world(self, what: str) -> None:
        """Something was done to the voters."""
        self._add(NodeId("*"), what)

    def started(self, voter: SimVoter) -> None:
        summary = voter.summary
        assert summary is not None
        self._add(
            voter.me, f"starts at term {summary.term}, commit {summary.commit}, last {summary.last_index}"
        )

    def crashed(self, voter: SimVoter) -> None:
        self._add(voter.me, "crashes")

    def sent(self, voter: SimVoter, envelope: Envelope, _delays_ns: Sequence[int]) -> None:
        self._add(voter.me, f"→ {envelope.to} {envelope.message}")

    def durable(self, voter: SimVoter, record: DurableRecord) -> None:
        parts = []
        if record.hard_state is not None:
            parts.append("vote")
        if record.snapshot is not None:
            parts.append(f"snapshot {record.snapshot.index}")
        if record.truncate_from is not None:
            parts.append(f"cut from {record.truncate_from}")
        if record.entries:
            parts.append(f"put {record.entries[0].index}..{record.entries[-1].index}")
        self._add(voter.me, "durable: " + ", ".join(parts))

    def advanced(self, voter: SimVoter, before: ReplicaSummary, applied: Applied) -> None:
        now = voter.summary
        if now is not None and now.applied > before.applied:
            self._add(voter.me, f"applied {before.applied + 1}..{now.applied}")
        for note in applied.notes:
            facts = " ".join(f"{name}={value}" for name, value in note.facts.items())
            self._add(voter.me, f"{note.code} {facts}")

    def answered(self, voter: SimVoter, outcomes: Sequence[tuple[RequestId, RequestResult]]) -> None:
        for request, outcome in outcomes:
            self._add(voter.me, f"answers {request}: {outcome}")
