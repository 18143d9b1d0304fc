"""Runs the demo: starts the nodes, injects all four faults in each round, and checks the recorded history."""

import shutil
import tempfile
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Final

from incumbent.check import history
from incumbent.check.leadership import ElectionJudgement, ElectionVerdict, judge
from incumbent.demo.election.faults import SHOWN, Failover, LeadershipBoard, inject
from incumbent.demo.election.nodes import DemoNodes, Message
from incumbent.demo.election.resource import ELECTION
from incumbent.demo.election.view import DemoView

TTL_S: Final = 1.0


@dataclass(frozen=True, slots=True)
class DemoReport:
    """The demo's result."""

    seed: int
    failovers: tuple[Failover, ...]
    judgement: ElectionJudgement
    kept: Path | None

    @property
    def tokens(self) -> tuple[int, ...]:
        return tuple(self.judgement.tokens.get(ELECTION, ()))

    @property
    def clean(self) -> bool:
        """Whether the check found no fault, and at least one late write was refused."""
        rising = all(a < b for a, b in zip(self.tokens, self.tokens[1:], strict=False))
        return self.judgement.verdict is ElectionVerdict.OK and self.judgement.refused > 0 and rising

    def as_json(self) -> dict[str, object]:
        return {
            "failovers": [
                {"kind": f.kind.value, "ms": f.ms, "node": f.node, "both_roles": f.both_roles, "token": f.token}
                for f in self.failovers
            ],
            "tokens": list(self.tokens),
            "overlaps": self.judgement.overlaps,
            "accepted_writes": self.judgement.accepted,
            "refused_writes": self.judgement.refused,
            "findings": [f"{finding.fault}: {finding.explanation}" for finding in self.judgement.findings],
            "gaps": list(self.judgement.gaps),
            "verdict": self.judgement.verdict.value,
            "clean": self.clean,
            "seed": self.seed,
            "kept": None if self.kept is None else str(self.kept),
        }  # fmt: skip


@asynccontextmanager
async def running(
    directory: Path, view: DemoView, ttl: float | None = None
) -> AsyncIterator[tuple[DemoNodes, LeadershipBoard]]:
    """Three workers and a resource. The block begins when a leader writes."""
    board = LeadershipBoard()

    def on_line(name: str, message: Message) -> None:
        board.on_line(name, message)
        view.update(board, nodes)

    nodes = DemoNodes(directory, ttl=ttl or TTL_S, on_line=on_line)
    try:
        await nodes.start()
        await board.above(0, nodes)
        yield nodes, board
    finally:
        view.ended()
        await nodes.end()


async def run_demo(*, rounds: int, seed: int, keep: Path | None, view: DemoView) -> DemoReport:
    """Run the demo. Raises DemoFailed when a step takes too long."""
    directory = Path(tempfile.mkdtemp(prefix="incumbent-demo-")) if keep is None else keep
    order = Random(seed)
    failovers: list[Failover] = []
    try:
        async with running(directory, view) as (nodes, board):
            view.started(board)
            for number in range(1, rounds + 1):
                kinds = list(SHOWN)
                order.shuffle(kinds)
                for kind in kinds:
                    failover = await inject(kind, nodes, board)
                    failovers.append(failover)
                    view.failed_over(number, failover, board)
        judgement = judge(history.parse(nodes.history()))
        return DemoReport(seed, tuple(failovers), judgement, keep)
    finally:
        if keep is None:
            shutil.rmtree(directory, ignore_errors=True)
