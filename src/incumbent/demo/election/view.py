"""Prints the demo's progress: a line for each failover, and on a terminal a table of the nodes below them."""

import sys
from typing import Final, Protocol, TextIO

lazy from incumbent.demo.election.faults import Failover, LeadershipBoard
lazy from incumbent.demo.election.nodes import DemoNodes

TITLES: Final = {
    "holder_killed": "SIGKILL of the leader",
    "raft_leader_killed": "SIGKILL of the Raft leader",
    "holder_stopped": "SIGSTOP of the leader past its TTL, late write rejected",
    "raft_leader_stopped": "SIGSTOP of the Raft leader",
    "resigned": "the leader resigned",
}
_CLEAR_BELOW: Final = "\x1b[J"


class DemoView(Protocol):
    def started(self, board: LeadershipBoard) -> None: ...
    def update(self, board: LeadershipBoard, nodes: DemoNodes) -> None: ...
    def failed_over(self, number: int, failover: Failover, board: LeadershipBoard) -> None: ...
    def ended(self) -> None: ...


class SilentView:
    """Prints nothing: for --json and benchmarks."""

    def started(self, board: LeadershipBoard) -> None:
        pass

    def update(self, board: LeadershipBoard, nodes: DemoNodes) -> None:
        pass

    def failed_over(self, number: int, failover: Failover, board: LeadershipBoard) -> None:
        pass

    def ended(self) -> None:
        pass


class TerminalView:
    """Prints lines, and a table if the output is a terminal."""

    def __init__(self, out: TextIO = sys.stdout) -> None:
        self._out = out
        self._live = out.isatty()
        self._table: list[str] = []  # as it stands on the terminal, right above the cursor

    def started(self, board: LeadershipBoard) -> None:
        self._print("three processes, each a voter and a candidate for the election 'scheduler',")
        self._print("and a resource that checks tokens")
        self._print(f"  {'':7}  {'':68}  {board.leader} leads with token {board.token}")

    def update(self, board: LeadershipBoard, nodes: DemoNodes) -> None:
        if not self._live:
            return
        table = ["", *(f"  {name}  {_state(name, board, nodes)}" for name in nodes.workers)]
        if table != self._table:
            self._draw(table)

    def failed_over(self, number: int, failover: Failover, board: LeadershipBoard) -> None:
        where = f"{failover.node}, which led both" if failover.both_roles else failover.node
        what = f"{TITLES[failover.kind]} ({where})"
        now = f"{board.leader} leads with token {board.token}"
        self._print(f"  round {number:<2} {what:<73}{failover.ms:>8.1f} ms  {now}")

    def ended(self) -> None:
        self._draw([])

    def _print(self, line: str) -> None:
        table = self._table
        self._draw([])
        self._out.write(f"{line}\n")
        self._draw(table)

    def _draw(self, table: list[str]) -> None:
        """Replace the table on the terminal."""
        up = f"\x1b[{len(self._table)}F{_CLEAR_BELOW}" if self._table else ""
        self._out.write(up + "".join(f"{line}\n" for line in table))
        self._out.flush()
        self._table = table


def _state(name: str, board: LeadershipBoard, nodes: DemoNodes) -> str:
    worker = nodes.workers[name]
    if not worker.alive:
        return "dead"
    assert worker.process is not None
    if worker.stopped:
        doing = "stopped"
    elif name == board.leader:
        doing = f"LEADS with token {board.token}"
    else:
        doing = "is campaigning"
    return f"process {worker.process.pid:<8} {doing}"
