"""Three replicas, one linearizable cell, and chance: does the replicated log keep what it acknowledged?

Connections break, processes crash and lose what was not synced, restarts go unnoticed, former leaders do not know that they are over,
and writes of the cell land late or without an answer. Half of the seeds need two replicas in sync.

    python -m tests.recipes.log.chance SEEDS
"""

import sys
from collections import Counter, deque
from random import Random

from incumbent.errors import StaleToken, StateDiverged
from incumbent.recipes.log.epochs import EpochLog
from incumbent.recipes.log.follower import LogFollower
from incumbent.recipes.log.insync import InSyncSet
from incumbent.recipes.log.leader import LogLeader

NAMES = ("a", "b", "c")
STEPS = 500
KEPT = 6  # records that a leader or follower keeps behind a snapshot


class Replica:
    """One replica: its disk outprocesses its process."""

    def __init__(self, name):
        self.name = name
        self.processes = [f"{name}1"]  # that the disk knows of; the last one runs
        self.log = EpochLog()
        self.disk = (0, 0, [])  # what is durable: start, start epoch, records with their epochs
        self.stored = self.committed = 0
        self.alive = True
        self.starts = 1
        self.image = ([], self.disk)  # a copy of the disk that was made before a start
        self.leads = None
        self.follows = None

    @property
    def process(self):
        return self.processes[-1]

    def content(self, end):
        """Records with their epochs, from the log's start to `end`."""
        return [
            (self.log.epoch_at(at), self.log.read(at, 1).payloads[0]) for at in range(self.log.start, end)
        ]

    def sync(self):
        self.stored = self.log.end
        self.disk = (self.log.start, self.log.start_epoch, self.content(self.log.end))

    def crash(self):
        self.alive = False
        self.leads = self.follows = None

    def restart(self):
        self.image = (self.processes, self.disk)
        self.starts += 1
        self.processes = [*self.processes, f"{self.name}{self.starts}"]
        start, start_epoch, records = self.disk
        self.log = EpochLog(start, start_epoch)
        for epoch, payload in records:
            self.log.append(epoch, [payload])
        self.stored, self.committed = self.log.end, start
        self.alive = True


class Link:
    """One connection. What was sent arrives in order, or the connection breaks."""

    def __init__(self, leader, follower):
        self.leader, self.follower = leader, follower
        self.to_leader, self.to_follower = deque(), deque()


class World:
    def __init__(self, seed):
        self.rng = Random(seed)
        self.replicas = {name: Replica(name) for name in NAMES}
        processes = {name: one.process for name, one in self.replicas.items()}
        if seed % 4 == 1:  # the first start: one replica founds a set of at least two
            del processes["b"], processes["c"]
        self.cell = InSyncSet(minimum=1 + seed % 2, in_sync=processes)
        self.version = 1
        self.late = []  # writes of the cell that got no answer: (guarding version, value)
        self.unsettled = {}  # leader's name -> its LogLeader, whose last write got no answer
        self.links = []
        self.acknowledged = {}  # payload -> offset
        self.records = 0
        self.did = Counter()

    def run(self, steps=STEPS):
        acts = {
            self.elect: 5, self.append: 20, self.deliver: 60, self.sync: 25, self.crash: 3, self.restart: 15, self.change_set: 12,
            self.settle: 10, self.land: 4, self.connect: 15, self.push: 25, self.snapshot: 2, self.cut_off: 2,
        }  # fmt: skip
        for _ in range(steps):
            (act,) = self.rng.choices(list(acts), list(acts.values()))
            self.did[act.__name__] += 1
            act()
        self.check()
        return self

    def any(self, wanted):
        found = [one for one in self.replicas.values() if wanted(one)]
        return self.rng.choice(found) if found else None

    # --- the engine

    def elect(self):
        """The election has a new winner, perhaps although the leader processes. It writes itself into the cell, or is not elected."""
        new = self.any(
            lambda one: one.alive and one.leads is None and self.cell.may_lead(one.name, one.processes)
        )
        before = self.replicas.get(self.cell.leader)
        if new is None or (before and before.leads and before.alive and self.rng.random() < 0.7):
            return
        self.put(self.cell.led_by(new.name, new.process, epoch=self.cell.epoch + 1, address=""))
        self.close([link for link in self.links if link.follower is new])
        new.leads = LogLeader(
            new.name,
            new.log,
            self.cell,
            b"epoch %d" % self.cell.epoch,
            stored=new.stored,
            committed=new.committed,
        )
        self.unsettled.pop(new.name, None)
        self.note(new)
        self.check()

    def put(self, value):
        self.cell, self.version = value, self.version + 1

    def change_set(self):
        """A leader adds a follower that has everything, or removes one."""
        one = self.any(lambda one: one.alive and one.leads and one.name not in self.unsettled)
        if one is None:
            return
        if self.cell.epoch != one.leads.epoch:  # the engine refuses the write: another candidate leads
            one.leads = None
            return
        joinable = one.leads.joinable()
        others = [name for name in self.cell.in_sync if name != one.name]
        if joinable and self.rng.random() < 0.7:
            name = self.rng.choice(sorted(joinable))
            wanted = self.cell.having(name, joinable[name])
        elif others:
            wanted = self.cell.without(self.rng.choice(others))
        else:
            return
        one.leads.intends(wanted)
        if self.rng.random() < 0.3:  # no answer
            self.unsettled[one.name] = one.leads
            self.late.append((self.version, wanted))
        else:
            self.put(wanted)
            one.leads.knows(wanted)
            self.note(one)

    def land(self):
        for write in [write for write in self.late if self.rng.random() < 0.5]:
            self.late.remove(write)
            if write[0] == self.version:
                self.put(write[1])

    def settle(self):
        """After a write without an answer the leader writes the cell as it is: then the old write is refused for good."""
        for name, leader in list(self.unsettled.items()):
            one = self.replicas[name]
            if one.leads is not leader:
                del self.unsettled[name]
            elif self.cell.epoch != leader.epoch:
                del self.unsettled[name]
                one.leads = None
            elif self.rng.random() < 0.5:
                del self.unsettled[name]
                self.put(self.cell)
                leader.knows(self.cell)
                self.note(one)

    # --- processes and disks

    def append(self):
        one = self.any(lambda one: one.alive and one.leads)
        if one is not None:
            self.records += 1
            one.leads.append([b"%s%d" % (one.name.encode(), self.records)])

    def sync(self):
        one = self.any(lambda one: one.alive and one.stored < one.log.end)
        if one is None:
            return
        one.sync()
        if one.leads:
            one.leads.disk_has(one.log.end)
            self.note(one)
        elif one.follows:
            one.follows.stored = one.log.end
            self.link_of(one).to_leader.append(one.follows.acknowledgement)

    def crash(self):
        one = self.any(lambda one: one.alive)
        if one is not None:
            self.close([link for link in self.links if one in (link.leader, link.follower)])
            one.crash()

    def restart(self):
        one = self.any(lambda one: not one.alive)
        if one is None:
            return
        if self.rng.random() < 0.1:  # on an empty disk
            one.disk, one.processes = (0, 0, []), []
        elif self.rng.random() < 0.1 and not self.cell.may_lead(
            one.name, one.image[0]
        ):  # on an older copy of the disk
            one.processes, one.disk = one.image
        one.restart()

    def snapshot(self):
        one = self.any(lambda one: one.alive and one.committed - one.log.start > KEPT)
        if one is not None and one.stored >= one.committed:
            one.log.forget(one.committed - self.rng.randrange(KEPT))
            one.sync()

    # --- the network

    def link_of(self, follower):
        return next(link for link in self.links if link.follower is follower)

    def cut_off(self):
        if self.links:
            self.close([self.rng.choice(self.links)])

    def close(self, links):
        for link in links:
            self.links.remove(link)
            link.follower.follows = None

    def connect(self):
        """A follower finds a leader: the one that the cell names, or one that does not know that it is over."""
        leader = self.any(lambda one: one.alive and one.leads and one.leads.epoch < self.cell.epoch)
        if leader is None or self.rng.random() < 0.5:
            leader = self.any(lambda one: one.alive and one.leads)
        follower = self.any(lambda one: one.alive and not one.leads and one.follows is None)
        if leader is None or follower is None:
            return
        try:
            follower.follows = LogFollower(
                follower.log, epoch=leader.leads.epoch, stored=follower.stored, committed=follower.committed
            )
        except StaleToken:
            return
        link = Link(leader, follower)
        link.to_leader.append(follower.follows.position)
        leader.leads.joined(follower.name, follower.process)
        self.links.append(link)

    def push(self):
        for link in self.links:
            leads = link.leader.leads
            if leads and leads.epoch == link.follower.follows.epoch and self.rng.random() < 0.7:
                if leads.needs_snapshot(link.follower.name):
                    link.to_follower.append((leads.log.start, leads.log.start_epoch))
                    leads.installed(link.follower.name, leads.log.start)
                message = leads.next_records(link.follower.name)
                if message:
                    link.to_follower.append(message)

    def deliver(self):
        links = [link for link in self.links if link.to_leader or link.to_follower]
        if not links:
            return
        link = self.rng.choice(links)
        if link.to_leader and (not link.to_follower or self.rng.random() < 0.5):
            message = link.to_leader.popleft()
            leads = link.leader.leads
            if leads and leads.epoch == link.follower.follows.epoch:
                answer = leads.heard(link.follower.name, message)
                self.note(link.leader)
                if answer:
                    link.to_follower.append(answer)
            return
        self.follow(link, link.to_follower.popleft())

    def follow(self, link, message):
        one, follows = link.follower, link.follower.follows
        if isinstance(message, tuple):  # a snapshot: replaces the whole log
            start, epoch = message
            if start > one.committed:
                one.log.restart(start, epoch)
                follows.committed = follows.matched = start
                one.sync()
                follows.stored = start
        elif hasattr(message, "floor"):
            follows.cut_by(message)
            link.to_leader.append(follows.position)
        else:
            follows.take(message)
        one.stored, one.committed = follows.stored, follows.committed
        if self.rng.random() < 0.5:
            link.to_leader.append(follows.acknowledgement)

    # --- what has to be true

    def note(self, one):
        """Clients hear that these records are done."""
        one.committed = one.leads.committed
        for offset in range(max(one.log.start, 0), one.committed):
            self.acknowledged.setdefault(one.log.read(offset, 1).payloads[0], offset)

    def check(self):
        alive = [one for one in self.replicas.values() if one.alive]
        for one in alive:
            for other in alive:
                first, last = max(one.log.start, other.log.start), min(one.committed, other.committed)
                for at in (first, last - 1) if first < last else ():
                    assert one.log.read(at, 1).payloads == other.log.read(at, 1).payloads, (
                        "two replicas committed different records"
                    )
        leader = self.replicas.get(self.cell.leader)
        if leader and leader.alive and leader.leads and leader.leads.epoch == self.cell.epoch:
            log = leader.log
            for payload, offset in self.acknowledged.items():
                assert offset < log.end, f"the leader lacks {payload}, which was acknowledged at {offset}"
                assert offset < log.start or log.read(offset, 1).payloads[0] == payload, (
                    f"{payload} was acknowledged and replaced"
                )


def main():
    failed, total, acknowledged = Counter(), Counter(), 0
    for seed in range(int(sys.argv[1])):
        world = World(seed)
        try:
            world.run()
        except (AssertionError, StateDiverged) as error:
            failed[type(error).__name__] += 1
            if sum(failed.values()) <= 3:
                print(f"seed {seed}: {error}")
        total.update(world.did)
        acknowledged += len(world.acknowledged)
    print(f"{sum(failed.values())} seeds failed; {acknowledged:,} records acknowledged; {dict(total)}")
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main())
