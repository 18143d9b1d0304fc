"""Three nodes with copies of their own, a coordinator that is late, and chance: is every acknowledged record with the next leader?"""

from collections import Counter
from random import Random

import msgspec
import pytest

from incumbent.errors import InvalidInput
from incumbent.recipes.partitions import plan as partition_plan
from incumbent.recipes.partitions.plan import (
    InSyncReport,
    PartitionMember,
    plan_partitions,
    reported_partitions,
)
from incumbent.recipes.partitions.table import PartitionRules, PartitionTable

NAMES = "abcd"
PARTITIONS = 5


class World:
    """Each node copies its partitions as a user's data path would: a write counts when all in sync have it."""

    def __init__(self, seed):
        self.rng = Random(seed)
        rules = PartitionRules(partitions=PARTITIONS, replicas=3, minimum=1 + seed % 2)
        self.table = PartitionTable(rules=rules)
        self.views = dict.fromkeys(NAMES, self.table)
        self.members = {}
        self.joined = self.records = 0
        self.read = []
        self.copies = {name: [set() for _ in range(PARTITIONS)] for name in NAMES}
        self.epochs = {name: [0] * PARTITIONS for name in NAMES}  # the newest that each copy has heard of
        self.disks = dict.fromkeys(NAMES, "1")
        self.asked = {name: (0, frozenset()) for name in NAMES}  # the last report, and whom it adds where
        self.acknowledged = [set() for _ in range(PARTITIONS)]
        self.did = Counter()

    def run(self):
        acts = {
            self.join: 10,
            self.end: 3,
            self.look: 12,
            self.decide: 14,
            self.see: 30,
            self.write: 30,
            self.report: 25,
        }
        for _ in range(400):
            (act,) = self.rng.choices(list(acts), list(acts.values()))
            act()
        self.come_to_rest()
        return self

    def come_to_rest(self):
        members = {name: msgspec.structs.replace(one, heard=2**62) for name, one in self.members.items()}
        for _ in range(50):
            after = plan_partitions(self.table, members, 0)
            if after is None:
                return
            self.table = after
        raise AssertionError("the coordinator writes for ever")

    def leads(self, name, partition):
        """As the node believes, while its lease holds."""
        view = self.views[name]
        return (
            name in self.members
            and view.at(partition).leader == name
            and view.nodes[name].id == self.members[name].id
        )

    def join(self):
        name = self.rng.choice(NAMES)
        if name not in self.members:
            if self.rng.random() < 0.1:
                self.disks[name] += "1"
                self.copies[name] = [set() for _ in range(PARTITIONS)]
            self.joined += 1
            self.asked[name] = (0, frozenset())
            removes = (self.rng.choice(NAMES),) if self.rng.random() < 0.2 else ()
            self.members[name] = PartitionMember(
                "",
                self.disks[name],
                drains=self.rng.random() < 0.1,
                id=f"{name}{self.joined}",
                removes=removes,
            )

    def end(self):
        if self.members:
            del self.members[self.rng.choice(list(self.members))]

    def look(self):
        self.read = [*self.read[-2:], (self.table, dict(self.members))]

    def decide(self):
        if not self.read:
            return
        table, members = self.read.pop(self.rng.randrange(len(self.read)))
        after = plan_partitions(table, members, 0)
        if (
            after is None or table.version != self.table.version
        ):  # the write is guarded by the version that was read
            return
        self.table = after
        for partition in range(PARTITIONS):
            before, now = table.at(partition), after.at(partition)
            assert now.epoch >= before.epoch
            assert not now.leader or now.leader in now.in_sync, "the leader is not in sync"
            assert (before.leader, before.epoch) == (now.leader, now.epoch) or now.epoch == after.version, (
                "no new epoch"
            )
            if now.leader != before.leader:
                self.did["led anew"] += 1
                able = {"", *before.in_sync, *before.eligible}
                assert now.leader in able or not table.groups, "the new leader may lack records"

    def see(self):
        name = self.rng.choice(NAMES)
        self.views[name] = self.table
        for partition in range(PARTITIONS):
            self.epochs[name][partition] = max(self.epochs[name][partition], self.table.at(partition).epoch)
        if name in self.members:
            self.members[name] = msgspec.structs.replace(self.members[name], heard=self.table.version)

    def copy(self, leader, follower, partition):
        """Whether the follower takes the leader's copy."""
        epoch = self.views[leader].at(partition).epoch
        if follower not in self.members or self.epochs[follower][partition] > epoch:
            return False
        self.epochs[follower][partition] = epoch
        self.copies[follower][partition] = set(self.copies[leader][partition])
        return True

    def write(self):
        partition = self.rng.randrange(PARTITIONS)
        leaders = [name for name in NAMES if self.leads(name, partition)]
        epochs = [self.views[name].at(partition).epoch for name in leaders]
        assert len(set(epochs)) == len(epochs), "two leaders in one epoch"
        for name, epoch in zip(leaders, epochs, strict=True):
            if self.epochs[name][partition] > epoch:
                continue
            self.records += 1
            self.copies[name][partition].add(self.records)
            in_sync = set(self.views[name].at(partition).in_sync)
            number, added = self.asked[name]
            if self.views[name].nodes[name].decided < number:
                in_sync |= {follower for follower, where in added if where == partition}
            have = [self.copy(name, follower, partition) for follower in sorted(in_sync - {name})]
            if all(have) and len(self.views[name].at(partition).in_sync) >= self.table.rules.minimum:
                # A leader that has not heard of its successor may lack records, but gets no follower of the set to confirm a new one.
                assert self.acknowledged[partition] < self.copies[name][partition], "a record is lost"
                self.acknowledged[partition].add(self.records)
                self.did["acknowledged"] += 1

    def report(self):
        name = self.rng.choice(NAMES)
        led = [partition for partition in range(PARTITIONS) if self.leads(name, partition)]
        followers = [other for other in self.members if other != name]
        if not led or not followers or self.views[name].nodes[name].decided < self.asked[name][0]:
            return
        follower, all_, in_sync = self.rng.choice(followers), self.rng.random() < 0.5, self.rng.random() < 0.8
        chosen = led if all_ else self.rng.sample(led, self.rng.randint(1, len(led)))
        if in_sync and not all(self.copy(name, follower, partition) for partition in chosen):
            return
        try:
            where = reported_partitions(self.views[name], None if all_ else chosen)
        except InvalidInput:  # too many that differ
            return
        number = self.asked[name][0] + 1
        self.asked[name] = number, frozenset((follower, partition) for partition in chosen if in_sync)
        said = InSyncReport(number, self.members[follower].id, in_sync, self.views[name].version, *where)
        self.members[name] = msgspec.structs.replace(self.members[name], report=said)
        self.did["reported"] += 1


@pytest.mark.slow
@pytest.mark.parametrize("exceptions", [1, 1000])
def test_chance_finds_no_lost_record_and_no_two_leaders_in_one_epoch(exceptions, monkeypatch):
    """P60. P62. P63."""
    monkeypatch.setattr(partition_plan, "GROUPS_MAX", 2)
    monkeypatch.setattr(partition_plan, "LEADERS_MOVED_MAX", 1)
    monkeypatch.setattr(partition_plan, "EXCEPTIONS_MAX", exceptions)
    did = Counter()
    for seed in range(400):
        did += World(seed).run().did
    assert min(did["led anew"], did["acknowledged"], did["reported"]) > 500, did
