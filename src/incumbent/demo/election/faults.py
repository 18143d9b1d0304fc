"""Injects the demo's faults, and measures how long each failover takes."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final

from incumbent.demo.election.nodes import WAIT_S_MAX, DemoFailed, DemoNodes, Message, wait_ms
from incumbent.leadership.reports.recorder import CLOCK
from incumbent.system.process_control import CONTINUE, STOP

ATTEMPTS_MAX: Final = 5
"""On a busy machine a leader may lose its lease right before its fault. The fault is then repeated."""

ARRANGE_MAX: Final = 20


class FaultKind(StrEnum):
    HOLDER_KILLED = "holder_killed"  # SIGKILL of the process that leads the election
    RAFT_LEADER_KILLED = "raft_leader_killed"  # SIGKILL of the process whose voter leads the cluster
    HOLDER_STOPPED = "holder_stopped"  # SIGSTOP past the TTL, then SIGCONT, with one write past its check
    RAFT_LEADER_STOPPED = "raft_leader_stopped"  # SIGSTOP until the others go on, then SIGCONT
    RESIGNED = "resigned"  # the leader gives up


@dataclass(frozen=True, slots=True)
class Failover:
    kind: FaultKind
    ms: float
    """Time from the signal or the resignation to the successor's first write. If the Raft leader did not lead the election: to the next
    linearizable read."""
    node: str
    both_roles: bool  # whether that node led the election and the Raft cluster
    token: int  # of the leader afterwards


@dataclass(frozen=True, slots=True)
class Roles:
    holder: str
    raft_leader: str
    token: int


@dataclass(slots=True)
class LeadershipBoard:
    """Which node leads, and since when the resource accepts its token; as seen from outside."""

    leader: str = ""
    token: int = 0
    first_accepted: dict[int, int] = field(default_factory=dict)  # token → time in ns
    _owner: dict[int, str] = field(default_factory=dict)
    _news: asyncio.Event = field(default_factory=asyncio.Event)

    def on_line(self, name: str, message: Message) -> None:
        if message.get("event") == "leading":
            self._owner[message["token"]] = name
        elif "first_accepted" in message:
            self.first_accepted[message["first_accepted"]] = message["time_ns"]
        else:
            return
        token = max(self.first_accepted, default=0)
        if token in self._owner:
            self.leader, self.token = self._owner[token], token
        self._news.set()

    async def above(self, token: int, nodes: DemoNodes) -> int:
        """Wait until a leader with a higher token has written. Returns the time of its first write."""
        try:
            async with asyncio.timeout(WAIT_S_MAX):
                while self.token <= token:
                    self._news.clear()
                    await self._news.wait()
        except TimeoutError as error:
            raise DemoFailed(
                f"no node led with a token above {token} in {WAIT_S_MAX} s\n{nodes.tails()}"
            ) from error
        return self.first_accepted[self.token]


async def roles(nodes: DemoNodes, board: LeadershipBoard) -> Roles:
    """The present leaders of the election and of Raft. The board is read last, so the election's leader is the latest."""
    raft_leader = await nodes.raft_leader()
    return Roles(board.leader, raft_leader, board.token)


async def holder_killed(nodes: DemoNodes, board: LeadershipBoard) -> Failover | None:
    now = await roles(nodes, board)
    killed_ns = nodes.kill(now.holder)
    return _failover(FaultKind.HOLDER_KILLED, killed_ns, await board.above(now.token, nodes), now, board)


async def raft_leader_killed(nodes: DemoNodes, board: LeadershipBoard) -> Failover | None:
    now = await roles(nodes, board)
    killed_ns = nodes.kill(now.raft_leader)
    end_ns = await _until_others_go_on(nodes, board, now)
    return _failover(FaultKind.RAFT_LEADER_KILLED, killed_ns, end_ns, now, board)


async def holder_stopped(nodes: DemoNodes, board: LeadershipBoard) -> Failover | None:
    """Stop the leader between the check and its write. When it continues, the resource must refuse that write, and the leader's next check
    must fail without I/O."""
    now = await roles(nodes, board)
    worker = nodes.workers[now.holder]
    since = len(worker.said)
    worker.tell("hold")
    said = await worker.wait_for(
        "passing its check", lambda m: m["event"] in ("past_check", "not_leading"), since=since
    )
    if said["event"] == "not_leading":
        return None
    stopped_ns = nodes.signal(now.holder, STOP)
    try:
        written_ns = await board.above(now.token, nodes)
    finally:
        worker.tell("go")
        nodes.signal(now.holder, CONTINUE)
    held = await worker.wait_for("going on", lambda m: m["event"] == "held", since=since)
    if held["accepted"] or held["valid"] or held["check"] == "passed":
        raise DemoFailed(f"node {now.holder} acted as leader after its lease: {dict(held)}")
    return _failover(FaultKind.HOLDER_STOPPED, stopped_ns, written_ns, now, board)


async def raft_leader_stopped(nodes: DemoNodes, board: LeadershipBoard) -> Failover | None:
    """Stop the Raft leader. Its connections stay open, so the others notice only that it is silent."""
    now = await roles(nodes, board)
    stopped_ns = nodes.signal(now.raft_leader, STOP)
    try:
        end_ns = await _until_others_go_on(nodes, board, now)
    finally:
        nodes.signal(now.raft_leader, CONTINUE)
    return _failover(FaultKind.RAFT_LEADER_STOPPED, stopped_ns, end_ns, now, board)


async def resigned(nodes: DemoNodes, board: LeadershipBoard) -> Failover | None:
    now = await roles(nodes, board)
    told_ns = CLOCK.now_ns()
    nodes.workers[now.holder].tell("resign")
    return _failover(FaultKind.RESIGNED, told_ns, await board.above(now.token, nodes), now, board)


async def _until_others_go_on(nodes: DemoNodes, board: LeadershipBoard, before: Roles) -> int:
    """The time at which work continued after the Raft leader's fault: the next leader's first write, or the present leader's next read."""
    if before.raft_leader == before.holder:
        return await board.above(before.token, nodes)
    answer = await nodes.workers[before.holder].ask("probe", "probed")
    return int(answer["time_ns"])


def _failover(
    kind: FaultKind, begin_ns: int, end_ns: int, before: Roles, board: LeadershipBoard
) -> Failover | None:
    """The measured failover. None if the leader had already changed before the fault."""
    if end_ns <= begin_ns:
        return None
    of_raft = kind in (FaultKind.RAFT_LEADER_KILLED, FaultKind.RAFT_LEADER_STOPPED)
    node = before.raft_leader if of_raft else before.holder
    both = before.holder == before.raft_leader
    return Failover(kind, wait_ms(begin_ns, end_ns), node, both, board.token)


Fault = Callable[[DemoNodes, LeadershipBoard], Awaitable[Failover | None]]
FAULTS: Final[dict[FaultKind, Fault]] = {
    FaultKind.HOLDER_KILLED: holder_killed,
    FaultKind.RAFT_LEADER_KILLED: raft_leader_killed,
    FaultKind.HOLDER_STOPPED: holder_stopped,
    FaultKind.RAFT_LEADER_STOPPED: raft_leader_stopped,
    FaultKind.RESIGNED: resigned,
}
SHOWN: Final = (
    FaultKind.HOLDER_KILLED,
    FaultKind.RAFT_LEADER_KILLED,
    FaultKind.HOLDER_STOPPED,
    FaultKind.RESIGNED,
)
"""The faults of one round of the demo. Benchmarks use the others, too."""


async def _arrange(nodes: DemoNodes, board: LeadershipBoard, *, both_roles: bool) -> None:
    """Let leaders resign until the same node leads the election and Raft, or until two different nodes do."""
    for _ in range(ARRANGE_MAX):
        now = await roles(nodes, board)
        if (now.holder == now.raft_leader) is both_roles:
            return
        await inject(FaultKind.RESIGNED, nodes, board)
    raise DemoFailed(f"the roles could not be arranged by {ARRANGE_MAX} resignations\n{nodes.tails()}")


async def inject(
    kind: FaultKind, nodes: DemoNodes, board: LeadershipBoard, *, both_roles: bool | None = None
) -> Failover:
    """Inject the fault, and wait until all nodes are candidates again. `both_roles`: whether the node must lead the election and Raft.

    Raises DemoFailed.
    """
    for _ in range(ATTEMPTS_MAX):
        if both_roles is not None:
            await _arrange(nodes, board, both_roles=both_roles)
        failover = await FAULTS[kind](nodes, board)
        await nodes.settle()
        if failover is not None and both_roles in (None, failover.both_roles):
            return failover
    raise DemoFailed(f"{kind}: the leader changed by itself {ATTEMPTS_MAX} times in a row\n{nodes.tails()}")
