"""Which replica leads which partition, for millions of them. PURE.

Partition p belongs to group `p % len(groups)`. A group has one set of replicas and one state, which all its partitions share but for the
exceptions. So what a dead node costs does not grow with the number of partitions.

A state is an `InSyncSet`: who has every committed record, and so may lead. Its epoch is the version of the table that made its leader.
"""

from __future__ import annotations

import zlib
from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from typing import Final

import msgspec

from incumbent.errors import InvalidInput
from incumbent.recipes.log.insync import REPLICAS_MAX, InSyncSet

GROUPS_MAX: Final = 256
PARTITIONS_MAX: Final = 10_000_000
PARTITION_NODES_MAX: Final = 64
EXCEPTIONS_MAX: Final = 1000
"""Partitions whose state differs from their group's. Beyond it, a replica that leaves one in-sync set leaves those of the whole group."""
UNKNOWN_DISK: Final = "?"
"""In `eligible`: the replica's copy has to be compared with the others before it may lead."""
_FORMAT: Final = 1
_NO_STATE: Final = InSyncSet()


class PartitionRules(msgspec.Struct, frozen=True, kw_only=True):
    """What all nodes must agree on. Set once."""

    partitions: int = 1
    replicas: int = 3
    minimum: int = 2

    def check(self) -> None:
        """Raises InvalidInput."""
        for field, most in (
            ("partitions", PARTITIONS_MAX),
            ("replicas", REPLICAS_MAX),
            ("minimum", self.replicas),
        ):
            if not 1 <= getattr(self, field) <= most:
                raise InvalidInput(field, f"is {getattr(self, field)}", f"give 1 to {most}")


class PartitionNode(msgspec.Struct, frozen=True, array_like=True):
    """A node that has joined at some time."""

    id: str  # of its membership; "" while it is away
    address: str = ""
    decided: int = 0  # the number of its last report that was decided on


class PartitionGroup(msgspec.Struct, frozen=True, array_like=True):
    replicas: tuple[
        str, ...
    ]  # the names of the nodes that should have a copy; the first is preferred as leader
    state: InSyncSet


class TableStamp(msgspec.Struct, frozen=True, array_like=True, order=True):
    """Identifies one table. A version alone does not: a restored engine may use it again."""

    writer: str = ""  # "" if unknown
    version: int = 0


class TableSpan(msgspec.Struct, frozen=True, array_like=True):
    """Consecutive versions that one coordinator wrote."""

    writer: str
    first: int
    last: int


class PartitionTable(msgspec.Struct, frozen=True, kw_only=True):
    """All partitions at one version. A higher version replaces a lower one, also after the engine was restored from a backup."""

    format: int = _FORMAT
    version: int = 0
    rules: PartitionRules = PartitionRules()
    nodes: dict[str, PartitionNode] = {}
    groups: tuple[PartitionGroup, ...] = ()  # none until there are enough nodes
    exceptions: dict[int, InSyncSet] = {}
    moved: int = 0  # the version that last moved leaders between living nodes
    # Only `PartitionLogs` sets these. A coordinator of release 0.2.0 ignores and drops them.
    lineage: tuple[TableSpan, ...] = ()  # the tables that this one accounts for; it is the last itself
    untracked: int = 0  # the versions up to here are older than the lineage
    voided: int = 0  # the version that last voided all in-sync sets
    problem: str = ""  # why a comparison of the copies finds no leader, and what to do

    @property
    def stamp(self) -> TableStamp:
        return TableStamp(self.lineage[-1].writer if self.lineage else "", self.version)

    def descends_from(self, stamp: TableStamp) -> bool:
        """False if the engine has forgotten that table, or this one is older."""
        if stamp.version <= (self.untracked if self.lineage else self.version):
            return True
        return any(
            span.first <= stamp.version <= span.last and stamp.writer in ("", span.writer)
            for span in reversed(self.lineage)
        )

    @property
    def forced(self) -> int:
        """How often a replica that may lack acknowledged records was made the leader of a partition."""
        return sum(count * (state.history - 1) for count, _, state in self.counted())

    def at(self, partition: int) -> InSyncSet:
        """Who leads the partition since which epoch, and who is in sync."""
        if not self.groups:
            return InSyncSet()
        return self.exceptions.get(partition) or self.groups[partition % len(self.groups)].state

    def replicas(self, partition: int) -> tuple[str, ...]:
        return self.groups[partition % len(self.groups)].replicas if self.groups else ()

    def leads(self, node: str) -> bool:
        """Whether the node leads any partition."""
        return any(state.leader == node for state in self.states())

    def states(self) -> tuple[InSyncSet, ...]:
        return *(group.state for group in self.groups), *self.exceptions.values()

    def counted(self) -> Iterator[tuple[int, tuple[str, ...], InSyncSet]]:
        """Partitions that are alike: how many they are, their replicas and their state."""
        apart = Counter(partition % len(self.groups) for partition in self.exceptions)
        for number, group in enumerate(self.groups):
            if count := len(range(number, self.rules.partitions, len(self.groups))) - apart[number]:
                yield count, group.replicas, group.state
        for partition, state in self.exceptions.items():
            yield 1, self.replicas(partition), state

    @property
    def blocked(self) -> int:
        """How many partitions accept no writes."""
        able = (count for count, _, one in self.counted() if one.leader and len(one.in_sync) >= one.minimum)
        return self.rules.partitions - sum(able)

    def why_blocked(self, up: Collection[str]) -> str:
        """The reason and the remedy. `up`: the nodes that are running."""
        if not self.groups:
            return f"{len(up)} of at least {self.rules.replicas} nodes have joined; start the others"
        if self.problem and up:
            return self.problem
        if down := sorted(name for name in self.nodes if name not in up):
            remedy = f"start {', '.join(down)}"
        elif all(state.leader for state in self.states()):
            remedy = "if they do not catch up, check their disks and connections"
        else:
            remedy = "none is complete; to accept the loss of records, restart one with unclean=True"
        return f"fewer than {self.rules.minimum} replicas are in sync: {remedy}"

    def lagging(self, node: str, disk: str) -> int:
        """In how many of the node's partitions this disk is not in sync."""
        return sum(
            count
            for count, replicas, state in self.counted()
            if node in replicas and state.in_sync.get(node) != disk
        )


def is_void(state: InSyncSet) -> bool:
    """Whether the set was voided, and has not reached its minimum since."""
    return UNKNOWN_DISK in state.eligible.values()


@dataclass(frozen=True, slots=True)
class PartitionChange:
    """What is new for some partitions of this node. They are all alike."""

    partitions: Sequence[int]
    leads: bool  # this node leads them, in `epoch`
    epoch: int
    leader: str  # "" for none
    in_sync: frozenset[str]
    replicas: tuple[str, ...]  # who should have a copy. If this node is not among them, it can drop its own
    history: int  # rises when acknowledged records may have been lost, because a replica that lacks some was forced to lead
    state: InSyncSet = _NO_STATE  # the same, with the disks of the replicas


def partition_changes(
    node: str, before: PartitionTable, after: PartitionTable, *, served: bool, serves: bool
) -> Iterator[PartitionChange]:
    """What is new for `node`, new leaders first: clients wait for them. `served` and `serves`: whether it was, and is, the process that each table
    names."""
    later = list[PartitionChange]()

    def news(partitions: Sequence[int]) -> PartitionChange | None:
        partition = partitions[0]
        was, now = before.at(partition), after.at(partition)
        had, replicas = before.replicas(partition), after.replicas(partition)
        led, leads = served and was.leader == node, serves and now.leader == node
        if (led, was, had) == (leads, now, replicas):
            return None
        if not any(node in names for names in (had, replicas, was.in_sync, now.in_sync)):
            return None
        in_sync = frozenset(now.in_sync)
        return PartitionChange(partitions, leads, now.epoch, now.leader, in_sync, replicas, now.history, now)

    def parts() -> Iterator[Sequence[int]]:
        """Partitions that are alike in both tables."""
        apart = {*before.exceptions, *after.exceptions}
        yield from ((partition,) for partition in sorted(apart))
        crowded = {partition % len(after.groups) for partition in apart if after.groups}
        for number in range(len(after.groups)):
            every = range(number, after.rules.partitions, len(after.groups))
            yield tuple(one for one in every if one not in apart) if number in crowded else every

    for partitions in parts():
        found = news(partitions) if partitions else None
        if found is not None and found.epoch == before.at(partitions[0]).epoch:
            later.append(found)
        elif found is not None:
            yield found
    yield from later


def encode_partitions(table: PartitionTable) -> bytes:
    return zlib.compress(msgspec.msgpack.encode(table), 1)


def decode_partitions(value: bytes) -> PartitionTable:
    """Raises InvalidInput when `value` is something else, or comes from a later release."""
    try:
        found = msgspec.msgpack.decode(zlib.decompress(value), type=PartitionTable)
        if found.format != _FORMAT:
            raise ValueError(f"format {found.format}")
    except (zlib.error, ValueError) as error:
        raise InvalidInput("name", f"its cell holds no partitions ({error})", "use another name") from error
    return found


STATES_MAX: Final = GROUPS_MAX + EXCEPTIONS_MAX


def partitions_bytes(replicas: int, name: int) -> int:
    """The size of the largest table, if node and disk names take `name` bytes. Repeated names are compressed."""
    return PARTITION_NODES_MAX * (3 * name + 40) + STATES_MAX * (16 + name // 3 + replicas * (2 + name // 5))
