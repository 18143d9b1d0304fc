"""A cluster of Multi-Paxos voters in which nothing happens by itself, and which judges all that comes out of it.

Judged is what users rely on: one value a slot, nothing acknowledged lost, one serving leader a term, and reads that see every write
before them. Messages travel as bytes.
"""

from random import Random
from typing import Any

from incumbent.consensus.api import (
    CommittedEntry,
    DeadlinePassed,
    Event,
    Membership,
    MembershipChange,
    MembershipProposed,
    Message,
    Placed,
    Proposed,
    Ready,
    Received,
    ReplicaLimits,
    Role,
    Timing,
)
from incumbent.consensus.paxos.messages import (
    Accepted,
    AliveReply,
    Prepare,
    Promise,
    decode,
    decode_acceptor_state,
    encode,
)
from incumbent.consensus.paxos.replica import Paxos
from incumbent.consensus.paxos.values import read_tag
from incumbent.ids import Index, NodeId, RequestId
from incumbent.sim.disk import SimDisk

MS = 1_000_000
SMALL = ReplicaLimits(
    append_entries_max=3, in_flight_appends_max=4, committed_max=5, snapshot_chunk_bytes=4, compaction_tail=2,
    promotion_lag_max=3,
)  # fmt: skip


class Broken(AssertionError):
    pass


def require(holds: object, what: str, *facts: object) -> None:
    if not holds:
        raise Broken(what, *facts)


class Node:
    def __init__(self, name: NodeId) -> None:
        self.name = name
        self.disk = SimDisk()
        self.replica: Any = None
        self.ready: Ready | None = None
        self.persisted = False
        self.applied = 0
        self.serving = False
        self.placed: dict[int, Placed] = {}
        self.open: set[RequestId] = set()


class Cluster:
    def __init__(self, voters: str = "abc", spare: str = "", *, limits: ReplicaLimits = SMALL) -> None:
        self.limits = limits
        self.now_ns = 1_000_000 * MS
        self.first = Membership(frozenset(NodeId(n) for n in voters))
        self.nodes = {NodeId(n): Node(NodeId(n)) for n in voters + spare}
        self.wires: list[tuple[NodeId, NodeId, Message]] = []
        self.requests = 0
        self.lives = 0
        self.data: dict[int, bytes] = {}  # proposed, by request
        self.truth: list[CommittedEntry] = [CommittedEntry(Index(0), 0, None)]
        self.chosen: dict[int, tuple[object, ...]] = {}  # the value of each slot, as the protocol stores it
        self.leaders: dict[int, NodeId] = {}
        self.seen: dict[RequestId, int] = {}
        self.acknowledged = 0
        self.notes: set[str] = set()
        for name in self.nodes:
            self.start(name)

    # --- processes -------------------------------------------------------------------------------------------------

    def start(self, name: NodeId) -> None:
        node = self.nodes[name]
        self.lives += 1
        node.ready, node.persisted, node.applied, node.serving = None, False, 0, False
        node.placed, node.open = {}, set()
        node.replica = Paxos(
            name, self.first, node.disk.saved(), random=Random(self.lives), now_ns=self.now_ns, limits=self.limits,
            timing=Timing(preemption_delay_ns=2000 * MS), priority=int(name == "b"),
        )  # fmt: skip

    @property
    def up(self) -> list[Node]:
        return [node for node in self.nodes.values() if node.replica is not None]

    def step(self, node: Node, event: Event) -> None:
        node.replica.step(event, self.now_ns)
        self.look(node)

    def take(self, node: Node) -> bool:
        ready = node.replica.ready()
        if ready is None:
            return False
        node.ready, node.persisted = ready, False
        self.send(node, ready.now)
        return True

    def persist(self, node: Node) -> None:
        assert node.ready is not None
        if node.ready.record is not None:
            node.disk.apply(node.ready.record)
        self.send(node, node.ready.messages)
        node.persisted = True

    def send(self, node: Node, envelopes: Any) -> None:
        for to, message in envelopes:
            self.judge_durable(node, to, message)
            self.wires.append((node.name, to, decode(encode(message))))

    def advance(self, node: Node) -> None:
        ready, node.ready = node.ready, None
        assert ready is not None
        self.notes |= {note.code for note in ready.notes}
        node.placed |= {placed.index: placed for placed in ready.placed}
        for placed in ready.placed:
            self.judge_placed(placed)
        if ready.install is not None:
            require(ready.install.index >= node.applied, "a snapshot takes nothing back", node.name)
            state = node.disk.snapshot
            require(state is not None and state.state == b"%d" % state.index, "a snapshot is whole", state)
            node.applied = ready.install.index
        for entry in ready.committed:
            self.apply(node, entry)
        for read in ready.reads:
            self.answer_read(node, read)
        if ready.leadership is not None:
            node.serving = ready.leadership.serving
            if node.serving:
                term = ready.leadership.term
                require(self.leaders.setdefault(term, node.name) == node.name, "one serving leader", term)
        answered = [r.request for r in (*ready.placed, *ready.refused)] + list(ready.transferred)
        for request in answered:
            require(request in node.open, "a request ends once", request)
            node.open.discard(request)
        node.replica.advance(node.disk.snapshot if ready.record and ready.record.snapshot else None)
        self.look(node)

    def answer_read(self, node: Node, read: Any) -> None:
        require(read.index >= self.seen[read.request], "a read sees all that was acknowledged before", read)
        require(read.request in node.open, "a read ends once", read)
        node.open.discard(read.request)

    # --- what must hold --------------------------------------------------------------------------------------------

    def apply(self, node: Node, entry: CommittedEntry) -> None:
        require(entry.index == node.applied + 1, "applied in order", node.name, entry)
        node.applied = entry.index
        if entry.index == len(self.truth):
            require(entry.term >= self.truth[-1].term, "terms never fall", self.truth[-1], entry)
            self.truth.append(entry)
            for other in self.nodes.values():
                if entry.index in other.placed:
                    self.judge_placed(other.placed[entry.index])
        require(self.truth[entry.index] == entry, "everybody applies the same", node.name, entry)
        mine = node.placed.get(entry.index)
        if mine is not None and mine.term == entry.term:
            self.acknowledged = max(self.acknowledged, entry.index)

    def judge_durable(self, node: Node, to: NodeId, message: Message) -> None:
        """Nothing is promised, asked for or acknowledged before it is on the disk."""
        state = decode_acceptor_state(node.disk.hard_state)
        if isinstance(message, Promise | Prepare):
            owner = to if isinstance(message, Promise) else node.name
            held = state.promised > message.ballot or (state.promised, state.to) == (message.ballot, owner)
            require(held, "a promise is durable", node.name, state, message)
        elif isinstance(message, Accepted) and message.ballot == state.promised:
            value = node.disk.entries.get(message.index)
            held = message.index < node.disk.first_index or value is not None
            require(held, "what is accepted is durable", node.name, message)
        elif isinstance(message, AliveReply):
            require(state.promised >= message.ballot, "a read is confirmed by who is bound", node.name)

    def judge_placed(self, placed: Placed) -> None:
        """The same term at the same index means: done."""
        if placed.index < len(self.truth) and self.truth[placed.index].term == placed.term:
            found = self.truth[placed.index].data
            require(found == self.data.get(placed.request), "done means done", placed, found)

    def look(self, node: Node) -> None:
        replica = node.replica
        replica.invariants()
        log, commit = replica.state.log, replica.state.commit
        for value in log.between(max(commit - 4, 1), commit):
            tag = read_tag(value.tag)
            raw = (value.term, value.data, tag.after, tag.membership)
            known = self.chosen.setdefault(value.index, raw)
            require(known == raw, "one value a slot", node.name, value.index, known, raw)

    def flush(self, node: Node) -> None:
        for _ in range(1000):
            if node.ready is None and not self.take(node):
                return
            if not node.persisted:
                self.persist(node)
            self.advance(node)
        raise Broken("a voter never comes to rest", node.name)

    def leader(self) -> Node | None:
        leaders = [node for node in self.up if node.replica.state.role is Role.LEADER]
        return max(leaders, key=lambda node: node.replica.state.term) if leaders else None

    def request(self, node: Node) -> RequestId:
        self.requests += 1
        node.open.add(RequestId(self.requests))
        return RequestId(self.requests)

    # --- stories -----------------------------------------------------------------------------------------------------

    def __getitem__(self, name: str) -> Node:
        return self.nodes[NodeId(name)]

    def do(self, name: str, event: Event) -> None:
        self.step(self[name], event)
        self.flush(self[name])

    def stop(self, name: str) -> None:
        self[name].replica = None

    def keep(self, kind: type, *, sender: str = "", to: str = "") -> list[tuple[NodeId, NodeId, Message]]:
        """Take matching messages off the wire: to deliver them later, or never."""
        found = [
            wire
            for wire in self.wires
            if isinstance(wire[2], kind) and (not sender or wire[0] in sender) and (not to or wire[1] in to)
        ]
        self.wires = [wire for wire in self.wires if wire not in found]
        return found

    def deliver(self, wires: list[tuple[NodeId, NodeId, Message]]) -> None:
        for sender, to, message in wires:
            if self.nodes[to].replica is not None:
                self.do(to, Received(sender, message))

    def settle(self, among: str = "") -> None:
        """Deliver everything, and what comes of it, among these. The rest is lost."""
        among = among or "".join(self.nodes)
        for _ in range(2000):
            self.wires = [wire for wire in self.wires if wire[0] in among and wire[1] in among]
            if not self.wires:
                return
            self.deliver([self.wires.pop(0)])
        raise Broken("the cluster never comes to rest")

    def ring(self, name: str) -> None:
        self.now_ns = max(self.now_ns, self[name].replica.deadline_ns)
        self.do(name, DeadlinePassed())

    def elect(self, name: str, among: str = "") -> None:
        """Let `name` lead, when nobody hears a leader any more."""
        self.now_ns += 600 * MS
        self.ring(name)
        self.settle(among)
        require(self[name].replica.state.role is Role.LEADER, "elected", name)

    def win(self, name: str, among: str) -> list[tuple[NodeId, NodeId, Message]]:
        """Let `name` win, and take off the wire what it tells the others as their leader."""
        self.now_ns += 600 * MS
        self.ring(name)
        while self[name].replica.state.role is not Role.LEADER:
            self.wires = [wire for wire in self.wires if wire[0] in among and wire[1] in among]
            self.deliver([self.wires.pop(0)])
        told, self.wires = self.wires, []
        return told

    def beat(self, name: str, among: str = "") -> None:
        self.ring(name)
        self.settle(among)

    def propose(self, name: str, data: bytes = b"x") -> RequestId:
        request = self.request(self[name])
        self.data[request] = data
        self.do(name, Proposed(request, data))
        return request

    def change(self, name: str, voters: str, learners: str = "") -> RequestId:
        request = self.request(self[name])
        wanted = MembershipChange(frozenset(map(NodeId, voters)), frozenset(map(NodeId, learners)))
        self.do(name, MembershipProposed(request, wanted))
        return request

    def applied(self, name: str) -> list[bytes]:
        """The commands that the machine of `name` got."""
        return [entry.data for entry in self.truth[: self[name].applied + 1] if entry.data is not None]
