"""The planner with simulated nodes, while the engine is restored or emptied and disks are lost or torn."""

from collections import Counter
from dataclasses import dataclass, field
from itertools import count, cycle, permutations, product
from random import Random

import pytest
from msgspec.structs import replace

from incumbent.ids import make_token
from incumbent.recipes.partition_logs import recovery
from incumbent.recipes.partition_logs.journal import DiskHead
from incumbent.recipes.partition_logs.local import CopyOutline
from incumbent.recipes.partition_logs.recovery import DiskReport, plan_with_disks, to_compare
from incumbent.recipes.partition_logs.retention import has_moved
from incumbent.recipes.partitions import plan as partition_plan
from incumbent.recipes.partitions.plan import InSyncReport, PartitionMember
from incumbent.recipes.partitions.table import PartitionRules, PartitionTable, TableStamp

PARTITIONS = range(4)
SEEDS = 60


@dataclass
class Disk:
    head: DiskHead
    logs: list = field(default_factory=lambda: [[] for _ in PARTITIONS])  # of (epoch, record or None)
    committed: list = field(default_factory=lambda: [0 for _ in PARTITIONS])
    last_written: int | None = None

    def outline(self, number):
        firsts = {}
        for offset, (epoch, _) in enumerate(self.logs[number]):
            firsts.setdefault(epoch, offset)
        return CopyOutline(0, 0, tuple(firsts.items()), len(self.logs[number]), self.committed[number], 1)


class World:
    """Followers obey their leader blindly, so only the choice of leaders protects the records."""

    def __init__(self, seed, names="abc", minimum=2):
        self.rng, self.ids, self.names = Random(seed), count(1), names
        self.empty = PartitionTable(rules=PartitionRules(partitions=len(PARTITIONS), minimum=minimum))
        self.table, self.backups, self.incarnation = self.empty, [], 0
        self.disks = {name: Disk(DiskHead(self.new_id())) for name in names}
        self.members, self.acknowledged, self.did = {}, [set() for _ in PARTITIONS], Counter()
        self.writer = self.new_id()
        self.heal()

    def new_id(self):
        return str(next(self.ids))

    def plan(self):
        for _ in range(50):
            numbers, reports = list(to_compare(self.table)), {}
            for name, member in self.members.items():
                disk = self.disks[name]
                if self.table.descends_from(disk.head.stamp):
                    disk.head = disk.head.after(self.table, name)
                    self.members[name] = replace(member, heard=self.table.version)
                    copies = {one: (self.table.at(one).epoch, disk.outline(one)) for one in numbers}
                    reports[member.id] = DiskReport(
                        disk.head.is_complete, disk.head.torn, disk.head.nodes, copies
                    )
                    for one in PARTITIONS:
                        if disk.logs[one] and has_moved(self.table, one, name):
                            disk.logs[one], disk.committed[one] = [], 0
            token = make_token(self.incarnation, next(self.ids))
            after = self.members and plan_with_disks(self.table, self.members, token, self.writer, reports)
            if not after:
                return
            self.did["voided"] += after.voided > self.table.voided
            self.table = after
            self.backups.append(after)
        raise AssertionError("the coordinator never stops writing")

    def start(self, name, **options):
        if name not in self.members:
            head = self.disks[name].head
            self.members[name] = PartitionMember("", head.disk, id=self.new_id(), stamp=head.stamp, **options)
            self.plan()

    def stop(self, name):
        self.members.pop(name, None)
        self.writer = self.new_id()
        self.plan()

    def copy(self, leader, name, number):
        source, disk = self.disks[leader], self.disks[name]
        disk.logs[number], disk.committed[number] = list(source.logs[number]), source.committed[number]
        disk.last_written = number

    def write(self, number, reaches=0.9):
        state = self.table.at(number)
        if state.leader not in self.members:
            return
        disk, record = self.disks[state.leader], next(self.ids)
        log = disk.logs[number]
        if not log or log[-1][0] < state.epoch:
            log.append((state.epoch, None))
        log.append((state.epoch, record))
        others = [one for one in self.members if one in (*self.table.replicas(number), *state.in_sync)]
        reached = [one for one in others if one == state.leader or self.rng.random() < reaches]
        for name in reached:
            self.copy(state.leader, name, number)
        if len(state.in_sync) >= state.minimum and set(state.in_sync) <= set(reached):
            assert self.acknowledged[number] <= {one for _, one in log}, "an acknowledged record is lost"
            self.acknowledged[number].add(record)
            if self.rng.random() < 0.5:  # else the commit point never reaches the disk
                disk.committed[number] = len(log)
            self.did["acknowledged"] += 1
        for name in sorted(set(reached) - set(state.in_sync)):
            report = InSyncReport(next(self.ids), self.members[name].id, True, state.epoch, (), (number,))
            self.members[state.leader] = replace(self.members[state.leader], report=report)
            self.plan()

    def wander(self):
        for _ in range(25):
            name, chance = self.rng.choice(self.names), self.rng.random()
            if chance < 0.1:
                self.stop(name)
            elif chance < 0.35:
                self.start(name)
            else:
                self.write(self.rng.choice(PARTITIONS))

    def heal(self):
        """Returns whether all partitions accept writes."""
        for name in self.names:
            self.start(name)
        for _ in range(4):
            before = self.did["acknowledged"]
            for number in PARTITIONS:
                self.write(number, reaches=1)
        return self.did["acknowledged"] == before + len(PARTITIONS)

    def strike(self, faults):
        self.members, self.writer = {}, self.new_id()
        name = self.rng.choice(self.names)
        if "restored" in faults:
            self.table = self.rng.choice(self.backups)
        if "emptied" in faults:
            self.table = self.empty
        if "bumped" in faults:
            self.incarnation += 1
        if "replaced" in faults:
            self.disks[name] = Disk(DiskHead(self.new_id()))
        if "torn" in faults:  # one disk has lost a durable write; the others may look as if they had
            disk = self.disks[name]
            if (number := disk.last_written) is not None:
                del disk.logs[number][-1:]
                disk.committed[number] = min(disk.committed[number], len(disk.logs[number]))
            for other, one in self.disks.items():
                if other == name or self.rng.random() < 0.7:
                    one.head = one.head.after_torn_write()


@pytest.fixture(autouse=True)
def _few_groups(monkeypatch):
    monkeypatch.setattr(partition_plan, "GROUPS_MAX", 2)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("faults", "names", "minimum", "recovers"),
    [
        ("restored", "abc", 2, 0.9),
        ("restored bumped", "abcde", 2, 0.8),
        ("restored bumped", "abc", 1, 0.7),
        ("restored bumped replaced", "abc", 2, 0.5),
        ("emptied", "abcd", 2, 0.9),
        ("emptied replaced", "abc", 2, 0.5),
        ("replaced", "abc", 2, 1),
        ("torn", "abc", 2, 1),
    ],
)
def test_no_acknowledged_record_is_lost(faults, names, minimum, recovers):
    """P60. Ambiguous runs have to stop with a reason, and all others have to resume."""
    seeds, resumed = range(SEEDS), 0
    for seed in seeds:
        world = World(seed, names, minimum)
        world.wander()
        assert not world.did["voided"]
        world.strike(faults)
        world.wander()
        if world.heal():
            resumed += 1
        else:
            assert "unclean=True" in world.table.problem, seed
        assert not world.table.forced
    assert resumed >= recovers * len(seeds)


def test_node_older_than_the_lineage_is_trusted(monkeypatch):
    monkeypatch.setattr(recovery, "LINEAGE_MAX", 3)
    world = World(0)
    world.stop("c")
    for _ in range(6):
        world.stop("b")
        world.start("b")
    assert world.heal()
    assert (len(world.table.lineage), world.did["voided"]) == (3, 0)


def test_unclean_node_does_not_override_a_comparison():
    world = World(0)
    world.stop("a")
    world.write(0, reaches=1)
    world.strike("emptied")
    world.start("a", unclean=True)
    assert world.heal()
    assert not world.table.forced


def copy_of(end, epoch=5):
    return CopyOutline(0, 0, ((epoch, 0),), end, end, 1)


EMPTY = CopyOutline()


def compared(copies, forced, *, new="", missing=("y", "z")):
    """The table after an engine was emptied. `copies` has each node's outline of each partition."""
    members = {
        name: PartitionMember("", name, name in forced, id=name, stamp=TableStamp("lost", 9))
        for name in copies
    }
    empty = PartitionTable(rules=PartitionRules(partitions=len(copies["a"])))
    table = plan_with_disks(empty, members, 1, "w", {})
    reports = {
        name: DiskReport(
            is_complete=name not in new,
            nodes=() if name in new else (*copies, *missing),
            copies={number: (table.version, one) for number, one in enumerate(outlines)},
        )
        for name, outlines in copies.items()
    }
    return plan_with_disks(table, members, 1, "w", reports)


@pytest.mark.parametrize(
    ("a", "b", "c", "forced", "winner"),
    [
        pytest.param(copy_of(4), EMPTY, EMPTY, "", "", id="nobody is forced"),
        pytest.param(copy_of(4), EMPTY, EMPTY, "b", "b", id="empty"),
        pytest.param(copy_of(4), copy_of(2), copy_of(4), "b", "b", id="prefix"),
        pytest.param(copy_of(4), copy_of(2, epoch=7), copy_of(4), "b", "b", id="conflict"),
        pytest.param(copy_of(4), copy_of(2), copy_of(3), "bc", "c", id="best of the forced"),
        pytest.param(EMPTY, copy_of(2), copy_of(4), "abc", "c", id="all forced"),
        pytest.param(EMPTY, copy_of(2, epoch=7), copy_of(4), "abc", "c", id="all forced, conflict"),
        pytest.param(EMPTY, EMPTY, EMPTY, "c", "c", id="all empty"),
    ],
)
def test_copy_of_the_forced_node_wins(a, b, c, forced, winner):
    copies = {"a": [a] * 4, "b": [b] * 4, "c": [c] * 4}
    table = compared(copies, forced, new=[name for name in copies if copies[name][0] == EMPTY])
    assert {table.at(number).leader for number in PARTITIONS} == {winner}
    assert table.forced == (4 if winner else 0)


def test_forced_node_wins_in_all_partitions_whichever_copy_is_longest():
    short, long = copy_of(2), copy_of(4)
    table = compared({"a": [long, short, short], "b": [short, long, short], "c": [short, short, long]}, "b")
    assert [table.at(number).leader for number in range(3)] == ["b", "b", "b"]


def test_forced_node_does_not_empty_a_partition_that_it_never_stored():
    copies = {"a": [copy_of(2), EMPTY], "b": [copy_of(4), copy_of(4)], "c": [EMPTY, copy_of(4)]}
    table = compared(copies, "a")
    assert [table.at(number).leader for number in range(2)] == ["a", ""]
    assert "partition 1 " in table.problem
    assert compared(copies, "ac").at(1).leader == "c"


def test_forced_prefix_loses_a_comparison_that_is_decided():
    table = compared({"a": [copy_of(2)], "b": [copy_of(4)], "c": [copy_of(4)]}, "a", missing=())
    assert (table.at(0).leader, table.forced) == ("b", 0)


def test_change_of_replicas_begins_an_epoch():
    world = World(0, "abcd")
    world.stop("c")
    before = world.table.at(0)
    world.members["a"] = replace(world.members["a"], removes=("c",))
    world.plan()
    assert "d" in world.table.replicas(0)
    assert world.table.at(0).leader == before.leader
    assert world.table.at(0).epoch > before.epoch


@pytest.mark.slow
def test_many_partitions_with_different_winners_recover_within_the_size_of_a_table(monkeypatch):
    monkeypatch.undo()
    rng, numbers = Random(0), range(3000)
    longest = [rng.choice("abc") for _ in numbers]
    members = {
        name: PartitionMember("", name, heard=1 << 50, id=name, stamp=TableStamp("lost", 5)) for name in "abc"
    }
    table = plan_with_disks(
        PartitionTable(rules=PartitionRules(partitions=len(numbers))), members, 1, "w", {}
    )
    reports = {name: DiskReport(is_complete=True) for name in members}
    for name, number in product(members, numbers):
        reports[name].copies[number] = (
            table.version,
            CopyOutline(0, 0, ((5, 0),), 2 + (longest[number] == name)),
        )
    for step, (leader, follower) in zip(range(1, 300), cycle(permutations("abc", 2))):
        report = InSyncReport(step, follower, True, table.version, tuple(range(len(table.groups))))
        members[leader] = replace(members[leader], report=report)
        waiting, table = list(to_compare(table)), plan_with_disks(table, members, 1, "w", reports)
        assert all(table.at(number).leader in ("", longest[number]) for number in waiting)
        assert len(table.exceptions) <= recovery.EXCEPTIONS_MAX
        if not table.blocked:
            break
    assert not table.blocked
