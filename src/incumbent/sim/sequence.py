"""A run as data for a sequence diagram: the messages between the voters, what became durable, and why each voter did what it did."""

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any, Final, NamedTuple

from incumbent.consensus.api import DurableRecord, Envelope, Message, ReplicaSummary, Role
from incumbent.consensus.protocols import protocol_named
from incumbent.ids import NodeId
from incumbent.kv.api import PutKey
from incumbent.node.api import Applied, RequestDone, RequestResult
from incumbent.sim.run import build
from incumbent.sim.run_config import RunConfig
from incumbent.sim.trace import RunTrace
from incumbent.sim.voter import SimVoter
from incumbent.sim.world import SimWorld, WorldConfig

STEPS_MAX: Final = 20_000
"""Events of one step of the lesson. Each step needs some hundred."""

OF_CLIENTS: Final = ("proposal_refused", "read_refused")
"""Reasons that would fill a diagram: clients ask voters that do not lead all the time."""
NUMBER_SHOWN_MAX: Final = 1_000_000
"""Larger ones are times or random."""

CLEAR_SEED: Final = 5
"""With which a single voter campaigns first, in all protocols."""


class MarkKind(StrEnum):
    REASON = "reason"  # a branch that the protocol took
    DURABLE = "durable"  # a record is on the disk
    SERVING = "serving"  # the voter may act as the leader from here on
    DOWN = "down"  # the process was killed
    FAULT = "fault"  # something else was done to the voters


class Arrow(NamedTuple):
    sent_ns: int
    arrived_ns: int | None  # None: the message was lost
    sender: NodeId
    to: NodeId
    text: str


class LaneMark(NamedTuple):
    at_ns: int
    voter: NodeId
    kind: MarkKind
    text: str


@dataclass(slots=True)
class DiagramPhase:
    """A part of the diagram with a title of its own."""

    title: str
    arrows: list[Arrow] = field(default_factory=list)
    marks: list[LaneMark] = field(default_factory=list)


@dataclass(slots=True)
class Diagram:
    title: str
    voters: tuple[NodeId, ...]
    phases: list[DiagramPhase]


def in_words(message: Message) -> str:
    """The kind of a message, its term, ballot or epoch, and the entries that it carries: "vote reply 2", "accept 2 #5"."""
    kind = re.sub(r"(?<!^)(?=[A-Z])", " ", type(message).__name__).lower()
    fields = [getattr(message, name) for name in message.__struct_fields__]
    number = next((str(value) for value in fields if type(value) is int and 0 < value < NUMBER_SHOWN_MAX), "")
    entries: Any = next((value for value in fields if isinstance(value, tuple) and value), ())
    carried = f"#{entries[0].index}" if entries and hasattr(entries[0], "index") else ""
    if len(entries) > 1 and carried:
        carried += f" to #{entries[-1].index}"
    return " ".join(part for part in (kind, number, carried) if part)


class SequenceRecorder(RunTrace):
    """Keeps what a diagram shows of a world. Set it as the world's trace."""

    def __init__(self, world: SimWorld, title: str) -> None:
        super().__init__(world.kernel)
        self.phases = [DiagramPhase(title)]
        self._world = world
        codes: Any = protocol_named(world.setting.protocol).notes
        self._meaning: Callable[[str], str] = lambda code: codes(code).meaning

    def begin(self, title: str) -> None:
        """What follows belongs to the next phase."""
        self.phases.append(DiagramPhase(title))

    def diagram(self, title: str) -> Diagram:
        return Diagram(title, tuple(self._world.voters), self.phases)

    def _mark(self, voter: NodeId, kind: MarkKind, text: str = "") -> None:
        self.phases[-1].marks.append(LaneMark(self._world.kernel.now_ns, voter, kind, text))

    def world(self, what: str) -> None:
        self._mark(NodeId("*"), MarkKind.FAULT, what)

    def started(self, voter: SimVoter) -> None:
        self._mark(voter.me, MarkKind.FAULT, f"{voter.me} starts")

    def crashed(self, voter: SimVoter) -> None:
        self._mark(voter.me, MarkKind.DOWN, f"{voter.me} is killed")

    def sent(self, voter: SimVoter, envelope: Envelope, delays_ns: Sequence[int]) -> None:
        now_ns = self._world.kernel.now_ns
        text = in_words(envelope.message)
        for delay_ns in delays_ns or (None,):
            arrived_ns = None if delay_ns is None else now_ns + delay_ns
            self.phases[-1].arrows.append(Arrow(now_ns, arrived_ns, voter.me, envelope.to, text))

    def durable(self, voter: SimVoter, _record: DurableRecord) -> None:
        self._mark(voter.me, MarkKind.DURABLE)

    def advanced(self, voter: SimVoter, _before: ReplicaSummary, applied: Applied) -> None:
        for note in applied.notes:
            if note.code in OF_CLIENTS:
                continue
            self._mark(voter.me, MarkKind.REASON, self._meaning(note.code))
        if applied.leadership is not None and applied.leadership.serving:
            self._mark(voter.me, MarkKind.SERVING)

    def answered(self, voter: SimVoter, outcomes: object) -> None:
        """Clients are not in the diagram."""


def diagram_of_run(config: RunConfig) -> Diagram:
    """The first events of any run, with its faults."""
    world, _ = build(config)
    recorder = SequenceRecorder(world, f"the first {config.events} events")
    world.trace = recorder
    try:
        world.kernel.run_events(config.events)
    finally:
        world.close()
    return recorder.diagram(f"{config.protocol}, seed {config.seed}")


def lesson(protocol: str, seed: int = CLEAR_SEED) -> Diagram:
    """An election, a write and the death of the leader, among three voters that nothing else disturbs."""
    world = SimWorld(WorldConfig(seed=seed, protocol=protocol, nodes=3, clients=0, retriers=0, candidates=0))
    world.network.delay_min_ns, world.network.delay_span_ns, world.fsync_max_ns = 500_000, 0, 0
    recorder = SequenceRecorder(world, "A leader is elected")
    world.trace = recorder
    _run_until(world, lambda: _serving(world) is not None and _all_applied(world))
    leader = _serving(world)
    assert leader is not None
    recorder.begin("A client writes")
    done: list[RequestResult] = []
    request = world.requests.open(done.append)
    leader.ask(lambda node, now_ns: node.submit(request, PutKey(b"x", b"1"), now_ns))
    _run_until(world, lambda: bool(done) and _all_applied(world))
    assert isinstance(done[0], RequestDone)
    recorder.begin("The leader is killed")
    leader.crash()
    for voter in world.running():
        world.hint(voter, leader.me)
    _run_until(world, lambda: _serving(world) is not None and _all_applied(world))
    return recorder.diagram(protocol)


def _run_until(world: SimWorld, reached: Callable[[], bool]) -> None:
    for _ in range(STEPS_MAX):
        if reached():
            return
        world.kernel.run_one()
    raise AssertionError("the voters do not get there")


def _serving(world: SimWorld) -> SimVoter | None:
    leader = world.leader()
    if (
        leader is None
        or leader.node is None
        or leader.summary is None
        or leader.summary.role is not Role.LEADER
    ):
        return None
    return leader if leader.node.status().replica.serving else None


def _all_applied(world: SimWorld) -> bool:
    summaries = [voter.summary for voter in world.running() if voter.summary is not None]
    last = max(summary.last_index for summary in summaries)
    return all(summary.applied == last for summary in summaries)
