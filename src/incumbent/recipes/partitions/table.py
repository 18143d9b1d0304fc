"""Which replica leads which partition, for millions of them. PURE.

Partition p belongs to group `p % len(groups)`. A group has one set of replicas and one state, which all its partitions share but for the
exceptions. So what a dead node costs does not grow with the number of partitions.

A state is an `InSyncSet`: who has every committed record, and so may lead. Its epoch is the version of the table that made its leader.
"""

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
    """The settings that all nodes must share. They are stored once and cannot be changed."""

    partitions: int = 1
    """The number of partitions."""
    replicas: int = 3
    """The number of nodes that store each partition."""
    minimum: int = 2
    """The number of in-sync replicas needed to commit a record."""

    def check(self) -> None:
        """Raise `InvalidInput` if a value is out of range."""
        for field, most in (
            ("partitions", PARTITIONS_MAX),
            ("replicas", REPLICAS_MAX),
            ("minimum", self.replicas),
        ):
            if not 1 <= getattr(self, field) <= most:
                raise InvalidInput(field, f"is {getattr(self, field)}", f"pass a number from 1 to {most}")


class PartitionNode(msgspec.Struct, frozen=True, array_like=True):
    """A node that has joined at some point. It may be down now."""

    id: str
    """The ID of the node's current membership, or an empty string while it is down."""
    address: str = ""
    """Where clients reach the node."""
    decided: int = 0
    """The number of the node's last report that the coordinator has processed."""


class PartitionGroup(msgspec.Struct, frozen=True, array_like=True):
    """Partitions that share their replicas and state. Partition `p` is in group ``p % len(groups)``."""

    replicas: tuple[str, ...]
    """The names of the nodes that should store a copy. The first is the preferred leader."""
    state: InSyncSet
    """The leader and the in-sync replicas."""


class TableStamp(msgspec.Struct, frozen=True, array_like=True, order=True):
    """Identifies one table. The version alone is not enough, because a restored engine can reuse it."""

    writer: str = ""
    """The coordinator that wrote the table, or an empty string if unknown."""
    version: int = 0


class TableSpan(msgspec.Struct, frozen=True, array_like=True):
    """A range of consecutive table versions written by one coordinator."""

    writer: str
    first: int
    last: int


class PartitionTable(msgspec.Struct, frozen=True, kw_only=True):
    """The leaders and replicas of all partitions at one version.

    A higher version always replaces a lower one, even after the engine is restored from a backup.
    """

    format: int = _FORMAT
    version: int = 0
    rules: PartitionRules = PartitionRules()
    nodes: dict[str, PartitionNode] = {}
    """The nodes by name."""
    groups: tuple[PartitionGroup, ...] = ()
    """The partition groups. Empty until enough nodes have joined."""
    exceptions: dict[int, InSyncSet] = {}
    """The partitions whose state differs from that of their group."""
    moved: int = 0
    """The last version that moved leaders between live nodes."""
    # Only `PartitionLogs` sets these. A coordinator of release 0.2.0 ignores and drops them.
    lineage: tuple[TableSpan, ...] = ()
    """The tables that this one descends from, ending with itself."""
    untracked: int = 0
    """Versions up to this one are older than the lineage."""
    voided: int = 0
    """The last version that invalidated all in-sync sets."""
    problem: str = ""
    """Why comparing the replicas found no leader, and how to fix it."""

    @property
    def stamp(self) -> TableStamp:
        """The writer and version that identify this table."""
        return TableStamp(self.lineage[-1].writer if self.lineage else "", self.version)

    def descends_from(self, stamp: TableStamp) -> bool:
        """Return False if the engine has lost the table identified by `stamp`, or this table is older."""
        if stamp.version <= (self.untracked if self.lineage else self.version):
            return True
        return any(
            span.first <= stamp.version <= span.last and stamp.writer in ("", span.writer)
            for span in reversed(self.lineage)
        )

    @property
    def forced(self) -> int:
        """The number of times that a replica which may lack acknowledged records became a partition's leader."""
        return sum(count * (state.history - 1) for count, _, state in self.counted())

    def at(self, partition: int) -> InSyncSet:
        """Return a partition's leader, epoch and in-sync replicas."""
        if not self.groups:
            return InSyncSet()
        return self.exceptions.get(partition) or self.groups[partition % len(self.groups)].state

    def replicas(self, partition: int) -> tuple[str, ...]:
        """Return the names of the nodes that should store a partition."""
        return self.groups[partition % len(self.groups)].replicas if self.groups else ()

    def leads(self, node: str) -> bool:
        """Whether the node leads any partition."""
        return any(state.leader == node for state in self.states())

    def states(self) -> tuple[InSyncSet, ...]:
        """Return the state of every group, followed by those of the exceptions."""
        return *(group.state for group in self.groups), *self.exceptions.values()

    def counted(self) -> Iterator[tuple[int, tuple[str, ...], InSyncSet]]:
        """Yield ``(count, replicas, state)`` for each set of partitions that have the same state."""
        apart = Counter(partition % len(self.groups) for partition in self.exceptions)
        for number, group in enumerate(self.groups):
            if count := len(range(number, self.rules.partitions, len(self.groups))) - apart[number]:
                yield count, group.replicas, group.state
        for partition, state in self.exceptions.items():
            yield 1, self.replicas(partition), state

    @property
    def blocked(self) -> int:
        """The number of partitions that can't accept writes."""
        able = (count for count, _, one in self.counted() if one.leader and len(one.in_sync) >= one.minimum)
        return self.rules.partitions - sum(able)

    def why_blocked(self, up: Collection[str]) -> str:
        """Explain why writes are blocked and how to fix it, given the names of the running nodes."""
        if not self.groups:
            return f"{len(up)} of the {self.rules.replicas} required nodes have joined; start the others"
        if self.problem and up:
            return self.problem
        if down := sorted(name for name in self.nodes if name not in up):
            remedy = f"start {', '.join(down)}"
        elif all(state.leader for state in self.states()):
            remedy = "if they do not catch up, check their disks and connections"
        else:
            remedy = (
                "no replica has all records; to accept the loss of records, restart one with unclean=True"
            )
        return f"fewer than {self.rules.minimum} replicas are in sync: {remedy}"

    def lagging(self, node: str, disk: str) -> int:
        """Return the number of the node's partitions in which `disk` is not in sync."""
        return sum(
            count
            for count, replicas, state in self.counted()
            if node in replicas and state.in_sync.get(node) != disk
        )


def are_related(one: PartitionTable, other: PartitionTable) -> bool:
    """Whether either table continues the other. A copy of the disks under another engine begins by voiding."""
    if not one.lineage or not other.lineage:
        return True  # it is empty, or release 0.2.0 wrote it
    writers = {span.writer for span in one.lineage}
    if one.voided != other.voided or writers.isdisjoint(span.writer for span in other.lineage):
        return False
    return one.descends_from(other.stamp) or other.descends_from(one.stamp)


def is_void(state: InSyncSet) -> bool:
    """Whether the set was voided, and has not reached its minimum since."""
    return UNKNOWN_DISK in state.eligible.values()


def leaders_of_new_histories(before: PartitionTable, after: PartitionTable) -> list[str]:
    """The nodes that lead a partition whose history is higher than in the table before."""
    if after.forced <= before.forced:
        return []
    pairs = [(was.state, now.state) for was, now in zip(before.groups, after.groups, strict=False)]
    pairs += [(before.at(one), after.at(one)) for one in {*before.exceptions, *after.exceptions}]
    return sorted({now.leader for was, now in pairs if now.leader and now.history > was.history})


@dataclass(frozen=True, slots=True)
class PartitionChange:
    """The new state of some of this node's partitions, as yielded by `Partitions.changes`."""

    partitions: Sequence[int]
    """The partitions that this state applies to."""
    leads: bool
    """Whether this node leads them."""
    epoch: int
    """The leader's epoch. Send it with every record."""
    leader: str
    """The leader's name, or an empty string if there is none."""
    in_sync: frozenset[str]
    """The names of the replicas that have every committed record."""
    replicas: tuple[str, ...]
    """The nodes that should store a copy. A node that is not listed can delete its copy."""
    history: int
    """Increases when an incomplete replica was forced to lead, so acknowledged records may have been lost."""
    state: InSyncSet = _NO_STATE
    """The same state, including the replicas' disk IDs."""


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
        raise InvalidInput(
            "name", f"the data stored under this name is not a partition table ({error})", "use another name"
        ) from error
    return found


STATES_MAX: Final = GROUPS_MAX + EXCEPTIONS_MAX


def partitions_bytes(replicas: int, name: int) -> int:
    """The size of the largest table, if node and disk names take `name` bytes. Repeated names are compressed."""
    return PARTITION_NODES_MAX * (3 * name + 40) + STATES_MAX * (16 + name // 3 + replicas * (2 + name // 5))
