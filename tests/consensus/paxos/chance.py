"""Chance drives a Multi-Paxos cluster: crashes, messages that are lost, late, doubled and out of order, and changes of voters.

A voter that a finished change left out is destroyed. In the end everything works, and the cluster must, too.
"""

from random import Random

from incumbent.consensus.api import (
    DeadlinePassed,
    MembershipChange,
    MembershipProposed,
    PeerLost,
    Proposed,
    ReadRequested,
    Received,
    SnapshotTaken,
    TransferRequested,
)
from incumbent.ids import Index, NodeId
from tests.consensus.paxos.cluster import MS, Cluster, Node, require

HEALING_STEPS = 400


class Walk(Cluster):
    def __init__(self, seed: int, steps: int = 1500, *, changes: bool = True) -> None:
        self.random = Random(seed)
        super().__init__(self.random.choice(("abc", "abc", "abcde", "ab", "a")), "uvwxyz" if changes else "")
        self.steps = steps
        self.changes = changes
        self.retired: set[NodeId] = set()
        self.cut: set[tuple[NodeId, NodeId]] = set()
        self.asleep: NodeId | None = None

    # --- what may happen -------------------------------------------------------------------------------------------

    def go(self) -> None:
        happenings = {
            self.write: 60.0, self.deliver: 60.0, self.tick: 9.0, self.propose: 8.0, self.read: 2.0, self.compact: 1.0,
            self.end: 0.4, self.begin: 0.8, self.part: 0.5, self.transfer: 0.2, self.hint: 0.2,
            self.change: 4.0 if self.changes else 0.0, self.retire: 3.0 if self.changes else 0.0,
        }  # fmt: skip
        for happens in self.random.choices([*happenings], [*happenings.values()], k=self.steps):
            happens()
        self.heal()

    def write(self) -> None:
        if not self.up:
            return
        node = self.random.choice(self.up)
        if node.ready is None and (not self.take(node) or self.random.random() < 0.5):
            if node.ready is None:
                return
            urgent = node.replica.urgent()
            self.send(node, urgent.now)
            for read in urgent.reads:
                self.answer_read(node, read)
            return
        if not node.persisted:
            self.persist(node)
            if self.random.random() < 0.3:
                return
        self.advance(node)

    def deliver(self) -> None:
        if not self.wires:
            return
        wire = self.wires.pop(self.random.randrange(min(len(self.wires), self.random.choice((1, 3, 30)))))
        sender, to, message = wire
        chance = self.random.random()
        if chance < 0.03 or self.nodes[to].replica is None or (sender, to) in self.cut:
            return
        if chance < 0.06:
            self.wires.append(wire)
        self.step(self.nodes[to], Received(sender, message))

    def tick(self) -> None:
        self.now_ns += self.random.choice((1, 5, 20, 50, 100)) * MS
        for node in self.up:
            due = node.replica.deadline_ns <= self.now_ns and node.name != self.asleep
            if due and self.random.random() < 0.8:
                self.step(node, DeadlinePassed())

    def propose(self) -> None:
        if (node := self.leader()) is not None:
            request = self.request(node)
            self.data[request] = b"%d" % request
            self.step(node, Proposed(request, self.data[request]))

    def read(self) -> None:
        if (node := self.leader()) is not None:
            request = self.request(node)
            self.seen[request] = self.acknowledged
            self.step(node, ReadRequested(request))

    def compact(self) -> None:
        node = self.random.choice([*self.nodes.values()])
        if node.replica is not None and node.ready is None and node.replica.state.applied == node.applied > 0:
            self.step(node, SnapshotTaken(Index(node.applied), b"%d" % node.applied))

    def end(self) -> None:
        if self.up and len(self.up) > len(self.nodes) - len(self.retired) - 2:
            node = self.leader() if self.random.random() < 0.5 else None
            node = node or self.random.choice(self.up)
            writing = node.ready.record if node.ready is not None and not node.persisted else None
            if writing is not None and self.random.random() < 0.5:
                node.disk.apply(writing)  # the crash came after the write
            node.replica = None

    def begin(self) -> None:
        down = [n for n, node in self.nodes.items() if node.replica is None and n not in self.retired]
        if down:
            self.start(self.random.choice(down))

    def part(self) -> None:
        self.asleep = None
        if self.cut and self.random.random() < 0.6:
            self.cut = set()
            return
        names = [*self.nodes]
        one = set(self.random.sample(names, self.random.choice((1, len(names) // 2))))
        if (leader := self.leader()) is not None and self.random.random() < 0.5:
            self.asleep, one = leader.name, {leader.name}
        self.cut = {(a, b) for a in names for b in names if (a in one) != (b in one)}

    def transfer(self) -> None:
        if (node := self.leader()) is not None:
            to = self.random.choice([*self.nodes])
            self.step(node, TransferRequested(self.request(node), to))

    def hint(self) -> None:
        if self.up:
            self.step(self.random.choice(self.up), PeerLost(self.random.choice([*self.nodes])))

    def change(self) -> None:
        """Somebody comes as a learner, moves up, or leaves."""
        node = self.leader()
        if node is None:
            return
        present = node.replica.summary().membership
        voters, learners = set(present.voters), set(present.learners)
        for _ in range(self.random.choice((1, 1, 2, 3))):
            who = self.random.choice([n for n in self.nodes if n not in self.retired])
            if who in learners:
                learners.remove(who)
                voters.add(who)
            elif who in voters:
                if len(voters) > 1:
                    voters.remove(who)
            elif self.nodes[who].replica is not None:
                learners.add(who)
        wanted = MembershipChange(frozenset(voters), frozenset(learners))
        self.step(node, MembershipProposed(self.request(node), wanted))

    def retire(self) -> None:
        """Destroy a former voter, as soon as the serving leader shows that the change is over."""
        node = self.leader()
        if node is None or not node.serving or node.replica.state.term != max(self.leaders):
            return
        membership = node.replica.summary().membership
        state = node.replica.state
        if membership.joint or membership == self.first or state.configured[-1].index > state.commit:
            return
        for name, other in self.nodes.items():
            left_out = name not in membership.everyone and name not in self.retired
            if left_out and other.disk.syncs and self.random.random() < 0.5:
                other.replica = None
                self.retired.add(name)

    # --- in the end ------------------------------------------------------------------------------------------------

    def heal(self) -> None:
        """Everything works from now on: soon a leader serves, its members have everything, and no request is open."""
        self.cut, self.asleep = set(), None
        for name, node in self.nodes.items():
            if node.replica is None and name not in self.retired:
                self.start(name)
        for step in range(HEALING_STEPS):
            self.now_ns += 20 * MS
            for node in self.up:
                if node.replica.deadline_ns <= self.now_ns:
                    self.step(node, DeadlinePassed())
                self.flush(node)
            for _ in range(3):
                arriving, self.wires = self.wires, []
                for sender, to, message in arriving:
                    if self.nodes[to].replica is not None:
                        self.step(self.nodes[to], Received(sender, message))
                        self.flush(self.nodes[to])
            if step > 100 and step % 20 == 0 and any(self.settled(node) for node in self.up):
                break
        leaders = [(node.name, node.replica.summary()) for node in self.up if node.serving]
        require(any(self.settled(node) for node in self.up), "a leader serves, its members know all", leaders)
        require(not any(node.open for node in self.up), "every request ends", [n.open for n in self.up])
        for node in self.up:
            node.replica.invariants_at_rest()

    def settled(self, node: Node) -> bool:
        summary = node.replica.summary()
        everyone = [self.nodes[name] for name in summary.membership.everyone]
        return (
            node.serving
            and not summary.membership.joint
            and not node.open
            and all(each.replica is not None for each in everyone)
            and all(each.replica.summary().commit == summary.last_index for each in everyone)
            and summary.term == max(each.replica.summary().term for each in everyone)
        )


def run(first: int, count: int, steps: int = 1500, *, changes: bool = True) -> dict[str, int]:
    """Walk `count` seeds. Raises Broken, with the seed."""
    total = {"chosen": 0, "retired": 0, "leaders": 0}
    for seed in range(first, first + count):
        walk = Walk(seed, steps, changes=changes)
        try:
            walk.go()
        except Exception as error:
            error.add_note(f"seed {seed}")
            raise
        total["chosen"] += len(walk.truth)
        total["retired"] += len(walk.retired)
        total["leaders"] += len(walk.leaders)
    return total


if __name__ == "__main__":
    import sys

    print(run(int(sys.argv[1]), int(sys.argv[2]), changes=len(sys.argv) < 4))
