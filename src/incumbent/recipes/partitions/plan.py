"""How the table of partitions follows its nodes. PURE.

The coordinator compares the table with the members that live now, never with what changed since. So a new coordinator misses nothing.

- The next leader is in sync; else it left the set while too few remained, and has every committed record all the same; else it is one that
  was started with `unclean=True`; else there is none.
- A process that joins anew counts after a leader has reported it.
- What a leader reports counts only if it has led since the epoch that it names.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Final

import msgspec

from incumbent.errors import InvalidInput
from incumbent.recipes.log.insync import InSyncSet
from incumbent.recipes.partitions.table import (
    EXCEPTIONS_MAX,
    GROUPS_MAX,
    PARTITION_NODES_MAX,
    PartitionGroup,
    PartitionNode,
    PartitionTable,
    TableStamp,
    is_void,
)

LEADERS_MOVED_MAX: Final = 16
"""Groups and exceptions that change their leader, and groups that change a replica, at one time, though all nodes are well. The next go
when all nodes have heard of these."""


class InSyncReport(msgspec.Struct, frozen=True, array_like=True):
    """A leader says that a follower has caught up, or has fallen behind, in some of the partitions that it leads."""

    number: int  # rises with each report of one process
    follower: str  # its id: what another process of that node has is not known
    in_sync: bool
    epoch: int  # since when the reporter leads, as far as it knows
    groups: tuple[int, ...] = ()  # all partitions of these, but for those below
    partitions: tuple[int, ...] = ()  # and those of other groups that are named here


def reported_partitions(
    table: PartitionTable, partitions: Sequence[int] | None
) -> tuple[tuple[int, ...], tuple[int, ...]]:
    """The `groups` and `partitions` of a report on these; None stands for all. Raises InvalidInput."""
    count, every = len(table.groups), range(table.rules.partitions)
    if partitions is None:
        return tuple(range(count)), ()
    if not all(partition in every for partition in partitions):
        raise InvalidInput(
            "partitions", "includes one that does not exist", f"pass numbers from 0 to {every[-1]}"
        )
    by_group = dict[int, set[int]]()
    for partition in partitions if count else ():
        by_group.setdefault(partition % count, set()).add(partition)
    groups, single = list[int](), list[int]()
    for number, named in by_group.items():
        others = set(every[number::count]) - named
        if len(others) < len(named):
            groups.append(number)
        single += others if len(others) < len(named) else named
    if len(single) > EXCEPTIONS_MAX:
        raise InvalidInput(
            "partitions",
            f"{len(single)} would differ from the rest of their groups",
            f"report at most {EXCEPTIONS_MAX} at a time",
        )
    return tuple(groups), tuple(single)


class PartitionMember(msgspec.Struct, frozen=True, array_like=True):
    """What a living node says of itself."""

    address: str
    disk: str  # names its copies. A node that comes with another disk has lost them
    unclean: bool = False
    drains: bool = False  # it leads only what nobody else can
    heard: int = 0  # its program has been told all up to this version
    report: InSyncReport | None = None
    id: str = ""  # of its membership
    removes: tuple[str, ...] = ()  # nodes that never come back
    stamp: TableStamp | None = None  # of a table that it acted on; None if it cannot compare copies
    disputes: int = 0  # an epoch whose leader lacks records that this node knows to be committed
    collected: int = 0  # the coordinator raises it when outlines arrive, which makes it plan again


class NodeRemoval(msgspec.Struct, frozen=True):
    """The value of an operator's member, which requests what `PartitionMember.removes` does."""

    removes: str


def check_removal(table: PartitionTable, node: str) -> None:
    """Raises InvalidInput if too few nodes would remain."""
    nodes, replicas = table.nodes, table.rules.replicas
    if node in nodes and len(nodes) <= replicas:
        problem = f"removing {node} would leave {len(nodes) - 1} nodes, but each partition needs {replicas}"
        raise InvalidInput("node", problem, "start another node first")


def plan_partitions(
    table: PartitionTable, members: Mapping[str, PartitionMember], token: int
) -> PartitionTable | None:
    """The next table, or None when this one is right. `token` is the coordinator's: versions rise with it when the table is lost."""
    after = _Plan(table, members, max(table.version + 1, token)).made()
    return None if msgspec.structs.replace(after, version=table.version) == table else after


class _Plan:
    def __init__(self, table: PartitionTable, members: Mapping[str, PartitionMember], version: int) -> None:
        self.table = table
        self.version = version
        self.nodes = dict(table.nodes)
        for name in sorted(members):
            if name in self.nodes or len(self.nodes) < PARTITION_NODES_MAX:
                self.nodes.setdefault(name, PartitionNode(""))
        self.members = {name: one for name, one in members.items() if name in self.nodes}
        self.over = list[str]()  # nodes whose process of the last table is over; another one may live
        for name, node in self.nodes.items():
            one = self.members.get(name)
            if one is None or one.id != node.id:
                if node.id:
                    self.over.append(name)
                self.nodes[name] = (
                    PartitionNode("", node.address) if one is None else PartitionNode(one.id, one.address)
                )
        self.groups = list(table.groups)
        self.exceptions = dict(table.exceptions)
        calm = all(one.heard >= table.moved for one in self.members.values())
        self.moves = LEADERS_MOVED_MAX if calm else 0
        self.moved = table.moved

    def made(self) -> PartitionTable:
        if not self.groups and len(self.members) >= self.table.rules.replicas:
            self.groups = self.first_groups()
        for lost in sorted({name for one in self.members.values() for name in one.removes}):
            self.remove(lost)
        self.spread()
        apart = self.by_group(self.exceptions)
        for number, group in enumerate(self.groups):
            self.follow(number, group, apart.get(number, {}))
        for name, one in self.members.items():
            if one.report is not None and one.report.number > self.nodes[name].decided:
                self.nodes[name] = msgspec.structs.replace(self.nodes[name], decided=one.report.number)
                self.decide(name, one.report)
        self.settle()
        return msgspec.structs.replace(
            self.table,
            version=self.version,
            nodes=self.nodes,
            groups=tuple(self.groups),
            exceptions=self.exceptions,
            moved=self.moved,
        )

    # --- who should have a copy

    def first_groups(self) -> list[PartitionGroup]:
        """Nobody has anything yet, so all are in sync. The followers of one leader's groups are spread over all other nodes."""
        names, rules = sorted(self.members), self.table.rules
        groups = []
        for number in range(min(GROUPS_MAX, rules.partitions)):
            turn, first = divmod(number, len(names))
            others = names[first + 1 :] + names[:first]
            replicas = (
                names[first],
                *(others[(turn + at) % len(others)] for at in range(rules.replicas - 1)),
            )
            in_sync = {name: self.members[name].disk for name in replicas}
            groups.append(PartitionGroup(replicas, InSyncSet(minimum=rules.minimum, in_sync=in_sync)))
        return groups

    def spread(self) -> None:
        """A node that is new gets its share of each place in the lists of replicas, from those who have most."""
        if not self.groups:
            return
        share = len(self.groups) // len(self.nodes)
        joining = sum(not set(group.state.in_sync) <= set(group.replicas) for group in self.groups)
        for place in range(self.table.rules.replicas):
            has = Counter(group.replicas[place] for group in self.groups)
            for name in sorted(name for name in self.members if has[name] < share):
                for number, group in enumerate(self.groups):
                    giver = group.replicas[place]
                    if joining == LEADERS_MOVED_MAX or has[name] == share:
                        break
                    if (
                        has[giver] > share
                        and name not in group.replicas
                        and set(group.state.in_sync) == set(group.replicas)
                    ):
                        replicas = (*group.replicas[:place], name, *group.replicas[place + 1 :])
                        self.groups[number] = PartitionGroup(replicas, group.state)
                        has[name] += 1
                        has[giver] -= 1
                        joining += 1

    def remove(self, lost: str) -> None:
        """Give the copies of a node that never comes back to others. Not while it lives, or while these are too few."""
        others = [name for name in sorted(self.nodes) if name != lost]
        if lost not in self.nodes or lost in self.members or len(others) < self.table.rules.replicas:
            return
        copies = Counter(name for group in self.groups for name in group.replicas)
        for number, group in enumerate(self.groups):
            if lost in group.replicas:
                able = [name for name in others if name not in group.replicas]
                new = min(able, key=lambda name: (name not in self.members, copies[name]))
                copies[new] += 1
                replicas = tuple(new if name == lost else name for name in group.replicas)
                self.groups[number] = PartitionGroup(replicas, group.state)
        del self.nodes[lost]

    # --- who leads

    def follow(self, number: int, group: PartitionGroup, exceptions: Mapping[int, InSyncSet]) -> None:
        """Bring one group up to date. A new leader takes the exceptions too, where it may lead them: so they become like the others."""
        state = self.next(group.replicas, group.state)
        if len(self.exceptions) > EXCEPTIONS_MAX // 2 and any(
            msgspec.structs.replace(one, epoch=state.epoch) == state for one in exceptions.values()
        ):
            state = msgspec.structs.replace(state, epoch=self.version)
        self.groups[number] = PartitionGroup(group.replicas, state)
        for partition, one in exceptions.items():
            own = self.next(group.replicas, one)
            if state.epoch == self.version and state.leader in own.in_sync:
                own = msgspec.structs.replace(own, leader=state.leader, epoch=self.version)
            self.put(partition, own)

    def next(self, replicas: Sequence[str], state: InSyncSet) -> InSyncSet:
        """The state without those who are over, with a leader if there can be one."""
        orphaned = not state.leader or state.leader in self.over
        left = state
        for name in self.over:
            left = left.without(name)
        if len(left.in_sync) < state.minimum:  # who left in one step had the same
            gone = {name: disk for name, disk in state.in_sync.items() if name in self.over}
            left = msgspec.structs.replace(left, eligible={**left.eligible, **gone})
        state = left
        if orphaned:
            return self.led_anew(replicas, state)
        wanted = next(
            (name for name in replicas if name in state.in_sync and not self.members[name].drains), ""
        )
        if wanted and wanted != state.leader and self.moves:
            self.moves -= 1
            self.moved = self.version
            state = msgspec.structs.replace(state, leader=wanted, epoch=self.version)
        if state.in_sync.keys() > set(replicas):  # the new replicas have everything: the former ones can go
            for name in state.in_sync.keys() - {*replicas, state.leader}:
                state = state.without(name)
        return state

    def led_anew(self, replicas: Sequence[str], state: InSyncSet) -> InSyncSet:
        here = [
            name
            for name in dict.fromkeys((*replicas, *state.in_sync, *state.eligible))
            if name in self.members
        ]
        able = [name for name in here if state.may_lead(name, (self.members[name].disk,))]
        if able:
            leader = min(able, key=lambda name: (name not in state.in_sync, self.members[name].drains))
            state = state.having(leader, self.members[leader].disk)
        elif is_void(state):  # a comparison comes before force
            leader = ""
        else:
            leader = next((name for name in here if self.members[name].unclean), "")
            if leader:
                in_sync = {leader: self.members[leader].disk}
                state = InSyncSet(history=state.history + 1, minimum=state.minimum, in_sync=in_sync)
        if not leader and not state.leader:
            return state
        return msgspec.structs.replace(state, leader=leader, epoch=self.version)

    # --- what leaders report

    def decide(self, reporter: str, report: InSyncReport) -> None:
        """Change the sets as reported, where the reporter still leads."""
        follower = next((name for name, one in self.members.items() if one.id == report.follower), "")
        if follower in ("", reporter):
            return

        def changed(replicas: Sequence[str], state: InSyncSet) -> InSyncSet:
            if state.leader != reporter or state.epoch > report.epoch:
                return state
            if not report.in_sync:
                return state.without(follower)
            return state.having(follower, self.members[follower].disk) if follower in replicas else state

        every = range(self.table.rules.partitions if self.groups else 0)
        named = self.by_group(
            {partition: self.at(partition) for partition in report.partitions if partition in every}
        )
        apart = self.by_group(self.exceptions)
        for number, group in enumerate(self.groups):
            replicas, state = group.replicas, group.state
            whole, here = number in report.groups, named.get(number, {})
            if not whole and not here:
                continue
            own = {**apart.get(number, {}), **here}
            after = {
                partition: changed(replicas, one) if (partition in here) != whole else one
                for partition, one in own.items()
            }
            shared = changed(replicas, state) if whole else state
            more = sum(one != shared and partition not in self.exceptions for partition, one in after.items())
            if more and len(self.exceptions) + more > EXCEPTIONS_MAX:
                if report.in_sync:
                    continue
                after = {partition: changed(replicas, one) for partition, one in own.items()}
                shared = changed(replicas, state)
            self.groups[number] = PartitionGroup(replicas, shared)
            for partition, one in after.items():
                self.put(partition, one)

    # --- groups and exceptions

    def at(self, partition: int) -> InSyncSet:
        return self.exceptions.get(partition) or self.groups[partition % len(self.groups)].state

    def by_group(self, states: Mapping[int, InSyncSet]) -> dict[int, dict[int, InSyncSet]]:
        found = dict[int, dict[int, InSyncSet]]()
        for partition, state in states.items():
            found.setdefault(partition % len(self.groups), {})[partition] = state
        return found

    def put(self, partition: int, state: InSyncSet) -> None:
        if state == self.groups[partition % len(self.groups)].state:
            self.exceptions.pop(partition, None)
        else:
            self.exceptions[partition] = state

    def settle(self) -> None:
        """What most partitions of a group have becomes its state."""
        alike = dict[tuple[object, ...], list[int]]()
        for partition, state in self.exceptions.items():
            sets = frozenset(state.in_sync.items()), frozenset(state.eligible.items())
            kind = (partition % len(self.groups), state.leader, state.epoch, state.history, *sets)
            alike.setdefault(kind, []).append(partition)
        apart = Counter(partition % len(self.groups) for partition in self.exceptions)
        for partitions in sorted(alike.values(), key=len, reverse=True):
            number = partitions[0] % len(self.groups)
            every = range(number, self.table.rules.partitions, len(self.groups))
            if len(partitions) > len(every) - apart.pop(number, 0):  # once: most come first
                replicas, former = self.groups[number].replicas, self.groups[number].state
                self.groups[number] = PartitionGroup(replicas, self.exceptions[partitions[0]])
                for partition in every:
                    self.put(partition, self.exceptions.get(partition, former))
