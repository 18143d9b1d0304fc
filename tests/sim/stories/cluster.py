"""The cluster of a story: nodes, messages on their way, and a clock. Nothing happens without a command."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from msgspec import Struct, structs

from incumbent.consensus.api import DeadlinePassed, Envelope, Event, Message, Received
from incumbent.consensus.leader_log.messages import InstallSnapshot
from incumbent.consensus.paxos.messages import Alive, AliveReply
from incumbent.consensus.protocols import protocol_named
from incumbent.consensus.raft.messages import Heartbeat, HeartbeatReply
from incumbent.consensus.zab.messages import LeaderPing, PingAnswer
from incumbent.errors import InvalidInput, invariant
from incumbent.ids import NodeId, RequestId
from tests.sim.stories import words
from tests.sim.stories.node import StoryNode, StorySetup, TracePart
from tests.sim.stories.promises import Promises

START_NS: Final = 1_000_000_000_000  # not 0, as on a host that has been running for a while
ROUTINE: Final = (Heartbeat, HeartbeatReply, Alive, AliveReply, LeaderPing, PingAnswer)
"""A healthy cluster sends these all the time."""
STEPS_MAX: Final = 10_000
"""For one command. A cluster that needs more is going in circles."""
DRAWS: Final = 6
LINE_MAX: Final = 106
"""The length of a line in the trace. Longer ones are broken between their parts."""
CONTINUED: Final = 15
"""The indentation of a continued line."""


@dataclass(slots=True)
class MessageInFlight:
    """A message on its way."""

    sender: NodeId
    to: NodeId
    message: Message
    held: bool = False  # only `deliver` delivers it


class Selection(NamedTuple):
    """A choice of messages on their way. None: any."""

    sender: NodeId | None = None
    to: NodeId | None = None
    kind: type[Struct] | None = None

    def holds(self, wire: MessageInFlight) -> bool:
        return (
            self.sender in (None, wire.sender)
            and self.to in (None, wire.to)
            and (self.kind is None or isinstance(wire.message, self.kind))
        )


class StoryCluster:
    def __init__(self) -> None:
        self.now_ns = START_NS
        self.nodes: dict[NodeId, StoryNode] = {}
        self.terms: StorySetup | None = None  # None: the story has no cluster yet
        self.wires: list[MessageInFlight] = []
        self.cuts: set[tuple[NodeId, NodeId]] = set()
        self.requests = 0
        self._promises = Promises()
        self._lines: list[str] = []

    def node(self, name: str) -> StoryNode:
        """Raises InvalidInput when there is no such node."""
        found = self.nodes.get(NodeId(name))
        if found is None:
            raise InvalidInput(
                "node", f"there is no node {name!r}", f"the nodes are {' '.join(self.nodes) or 'none'}"
            )
        return found

    def running(self, name: str) -> StoryNode:
        """Raises InvalidInput when the node does not run."""
        node = self.node(name)
        if node.replica is None:
            raise InvalidInput("node", f"{name} does not run", f"restart {name} first")
        return node

    def add(self, name: str, *, priority: int = 0) -> StoryNode:
        assert self.terms is not None
        draw = len(self.nodes) % DRAWS
        timing = self.terms.timing
        span_ns = timing.election_timeout_max_ns - timing.election_timeout_min_ns
        # half a nanosecond more, so that rounding down gives the intended value
        fraction = (span_ns * draw // DRAWS + 0.5) / span_ns
        node = StoryNode(NodeId(name), self.terms, draw=fraction, priority=priority)
        self.nodes[node.me] = node
        return node

    def request(self) -> RequestId:
        self.requests += 1
        return RequestId(self.requests)

    # --- what is told ------------------------------------------------------------------------------------------------

    def take_lines(self) -> list[str]:
        lines, self._lines = self._lines, []
        return lines

    def tell(self, text: str) -> None:
        self._lines.append(text)

    def tell_of(self, who: str, cause: str, parts: Sequence[TracePart] = ()) -> None:
        """Add a line to the trace, broken where it is too long."""
        line = f"{words.of_moment(self.now_ns - START_NS):>8}  {who:<2} {cause}"
        separator = ": "
        for part in parts:
            if len(line) + len(separator) + len(part.text) > LINE_MAX:
                self.tell(line + separator.rstrip())
                line = " " * CONTINUED + part.text
            else:
                line += separator + part.text
            separator = "; "
        self.tell(line)

    # --- one step ----------------------------------------------------------------------------------------------------

    def do(self, node: StoryNode, cause: str, event: Event, *, routine: bool = False) -> None:
        """A running node handles an event. The trace leaves it out if cause and effects are `routine`."""
        parts = node.step(event, self.now_ns, self.send)
        if not routine or not all(part.routine for part in parts):
            self.tell_of(node.me, cause, parts)
        self._promises.check(node, self.nodes)

    def resume(self, node: StoryNode, cause: str, act: Callable[[], list[TracePart]]) -> None:
        """A node does something without an event: it starts, or continues after a write."""
        self.tell_of(node.me, cause, act())
        self._promises.check(node, self.nodes)

    def send(self, sender: NodeId, envelopes: Sequence[Envelope]) -> list[TracePart]:
        """Messages pass through the codec, so a story can only use messages that really exist."""
        assert self.terms is not None
        protocol = protocol_named(self.terms.protocol)
        told: dict[str, list[str]] = {}
        routine: set[str] = set()
        for to, message in envelopes:
            text = words.of_message(message)
            lost = (sender, to) in self.cuts
            told.setdefault(text, []).append(f"{to} (cut off)" if lost else to)
            if isinstance(message, ROUTINE):
                routine.add(text)
            if not lost:
                self.wires.append(MessageInFlight(sender, to, protocol.decode(protocol.encode(message))))
        return [TracePart(f"→ {text} to {' '.join(names)}", text in routine) for text, names in told.items()]

    # --- the network -------------------------------------------------------------------------------------------------

    def selected(self, selection: Selection) -> list[MessageInFlight]:
        """Raises InvalidInput when no such message is on its way."""
        found = [wire for wire in self.wires if selection.holds(wire)]
        if not found:
            raise InvalidInput("message", "no such message is on its way", "`show messages` tells what is")
        return found

    def remove(self, wire: MessageInFlight) -> None:
        """Remove exactly this message; another one may be equal."""
        self.wires = [other for other in self.wires if other is not wire]

    def duplicate(self, selection: Selection) -> None:
        for wire in self.selected(selection):
            self.wires.append(MessageInFlight(wire.sender, wire.to, wire.message))

    def damage(self, selection: Selection) -> None:
        """Raises InvalidInput when no part of a snapshot is among them."""
        for wire in self.selected(selection._replace(kind=InstallSnapshot)):
            message = wire.message
            assert isinstance(message, InstallSnapshot)
            wire.message = structs.replace(message, chunk=bytes(255 - byte for byte in message.chunk))

    def arrive(self, wire: MessageInFlight, *, routine: bool = False) -> None:
        self.remove(wire)
        receiver = self.nodes.get(wire.to)
        cause = f"{words.of_message(wire.message)} from {wire.sender}"
        routine = routine and isinstance(wire.message, ROUTINE)
        if receiver is not None and receiver.replica is not None:
            self.do(receiver, cause, Received(wire.sender, wire.message), routine=routine)
        elif not routine:
            self.tell_of(wire.to, f"is down, so lost: {cause}")

    def settle(self) -> None:
        """Deliver all messages that are not held, and those that follow from them."""
        for _ in range(STEPS_MAX):
            wire = next((wire for wire in self.wires if not wire.held), None)
            if wire is None:
                return
            self.arrive(wire, routine=True)
        invariant(False, "the cluster comes to rest")

    def cut(self, links: set[tuple[NodeId, NodeId]]) -> None:
        """Nothing passes these links any more. Messages on their way there are lost."""
        self.cuts |= links
        self.wires = [wire for wire in self.wires if (wire.sender, wire.to) not in self.cuts]

    # --- time --------------------------------------------------------------------------------------------------------

    def ring(self, node: StoryNode, *, routine: bool = False) -> None:
        self.do(node, "alarm", DeadlinePassed(), routine=routine)

    def pass_time(self, duration_ns: int, *, settling: bool) -> None:
        """Let time pass, with alarms when they are due. With `settling`, messages arrive at once."""
        until_ns = self.now_ns + duration_ns
        for _ in range(STEPS_MAX):
            if settling:
                self.settle()
            due = self._next_alarm()
            if due is None or due[0] > until_ns:
                self.now_ns = until_ns
                return
            self.now_ns = max(self.now_ns, due[0])
            self.ring(due[1], routine=True)
        invariant(False, "alarms are set for later")

    def _next_alarm(self) -> tuple[int, StoryNode] | None:
        return min(
            ((node.replica.deadline_ns, node) for node in self.nodes.values() if node.replica is not None),
            key=lambda due: due[0],
            default=None,
        )
