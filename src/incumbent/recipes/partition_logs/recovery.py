"""Plans the table when the engine and the disks may disagree. PURE.

1. Every table lists the tables that it descends from. Every node stores the stamp of the newest table that it
   acted on, and publishes it when it joins.
2. A stamp that the table does not descend from proves that the engine has forgotten something. So does a new
   incarnation of the engine, or a leader that lacks committed records. The coordinator then voids all in-sync
   sets, and nobody leads.
3. The nodes send outlines of their copies. A copy leads if it holds every record that may have been
   acknowledged. If there is no such copy, the table says why, and nobody leads until an
   operator forces a node with `unclean`. That node's copy then wins.
"""

from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Final

from msgspec.structs import replace

from incumbent.ids import split_token
from incumbent.recipes.log.insync import InSyncSet
from incumbent.recipes.partition_logs.comparison import complete_copies
from incumbent.recipes.partition_logs.local import CopyOutline
from incumbent.recipes.partitions.plan import PartitionMember, plan_partitions
from incumbent.recipes.partitions.table import (
    EXCEPTIONS_MAX,
    UNKNOWN_DISK,
    PartitionGroup,
    PartitionTable,
    TableSpan,
    is_void,
)

LINEAGE_MAX: Final = 64
"""Spans that a table lists. Stamps older than all of them are trusted."""
FORCE: Final = "to accept the loss of records, restart the node whose copy should win with unclean=True"


@dataclass(slots=True)
class DiskReport:
    """What one process has reported about its disk. See `DiskHead` for the first three fields."""

    is_complete: bool
    torn: tuple[str, ...] = ()
    nodes: tuple[str, ...] = ()
    copies: dict[int, tuple[int, CopyOutline]] = field(default_factory=dict)
    """By partition, each with the leaderless epoch during which the copy does not change."""

    @property
    def is_new(self) -> bool:
        """Whether the disk has never served in any set of nodes."""
        return not self.nodes and not self.is_complete

    def outline(self, partition: int, epoch: int) -> CopyOutline | None:
        found = self.copies.get(partition)
        return found[1] if found is not None and found[0] == epoch else None


def to_compare(table: PartitionTable) -> Iterator[int]:
    """The partitions that get no leader from their in-sync set, and may get one from a comparison."""

    def waits(state: InSyncSet) -> bool:
        if state.leader:
            return False
        return is_void(state) or all(name in table.nodes and table.nodes[name].id for name in state.eligible)

    if any(map(waits, table.states())):
        yield from (number for number in range(table.rules.partitions) if waits(table.at(number)))


def plan_with_disks(
    table: PartitionTable,
    members: Mapping[str, PartitionMember],
    token: int,
    writer: str,
    reports: Mapping[str, DiskReport],
) -> PartitionTable | None:
    """Like `plan_partitions`. `reports` are by membership id. `writer` is a random id, which may be used
    again only to continue from the last table that was planned with it."""
    stamps = {one.stamp for one in members.values() if one.stamp is not None}
    foreign = sorted(stamp for stamp in stamps if not table.descends_from(stamp))
    version = max(table.version + 1, token, *(stamp.version + 1 for stamp in foreign))
    after = replace(plan_partitions(table, members, version) or table, version=version)
    if foreign or _is_doubted(table, members, token) or (table.voided and after.groups and not table.groups):
        after = _voided(after)
    after = _Comparison(_fence_new_replicas(table, after), members, reports).made()
    if replace(after, version=table.version) == table:
        return None
    spans = [*table.lineage, *(TableSpan(one.writer, one.version, one.version) for one in foreign)]
    first = spans.pop().first if spans and spans[-1].writer == writer else version
    spans.append(TableSpan(writer, first, version))
    untracked = table.untracked if table.lineage else table.version
    untracked = max([untracked, *(span.last for span in spans[:-LINEAGE_MAX])])
    return replace(after, lineage=tuple(spans[-LINEAGE_MAX:]), untracked=untracked)


def _is_doubted(table: PartitionTable, members: Mapping[str, PartitionMember], token: int) -> bool:
    if any(one.disputes > table.voided for one in members.values()):
        return True
    was_restored = bool(table.groups) and split_token(token)[0] > split_token(table.version)[0]
    return was_restored and all(one.stamp is not None for one in members.values())


def _voided(table: PartitionTable) -> PartitionTable:
    """The replicas stay eligible with a disk that nobody has: empty sets would let anybody lead."""
    groups = []
    for group in table.groups:
        eligible = dict.fromkeys(group.replicas, UNKNOWN_DISK)
        state = replace(group.state, epoch=table.version, leader="", in_sync={}, eligible=eligible)
        groups.append(PartitionGroup(group.replicas, state))
    return replace(table, groups=tuple(groups), exceptions={}, voided=table.version)


def _fence_new_replicas(before: PartitionTable, after: PartitionTable) -> PartitionTable:
    """Begin an epoch where the replicas change. A node that gets a partition back may have deleted its copy,
    so what it acknowledged earlier must not count."""
    pairs = zip(before.groups, after.groups, strict=False)
    moved = {number for number, (was, now) in enumerate(pairs) if was.replicas != now.replicas}
    if not moved:
        return after

    def fenced(partition: int, state: InSyncSet) -> InSyncSet:
        return replace(state, epoch=after.version) if partition % len(after.groups) in moved else state

    groups = tuple(replace(one, state=fenced(number, one.state)) for number, one in enumerate(after.groups))
    exceptions = {number: fenced(number, state) for number, state in after.exceptions.items()}
    return replace(after, groups=groups, exceptions=exceptions)


class _Comparison:
    def __init__(
        self, table: PartitionTable, members: Mapping[str, PartitionMember], reports: Mapping[str, DiskReport]
    ) -> None:
        self.table = table
        self.members = {
            name: one for name, one in members.items() if one.stamp is not None and name in table.nodes
        }
        self.reports = {name: reports[one.id] for name, one in self.members.items() if one.id in reports}
        known = set(table.nodes).union(*(one.nodes for one in self.reports.values()))
        self.missing = sorted(known - self.reports.keys())
        self.incomplete = sorted(name for name, one in self.reports.items() if not one.is_complete)
        self.problem = ""

    def made(self) -> PartitionTable:
        table = self.table
        decided = {number: state for number in to_compare(table) if (state := self.decide(number))}
        groups, exceptions = list(table.groups), table.exceptions
        for group in sorted({number % len(groups) for number in decided}):
            every = range(group, table.rules.partitions, len(groups))
            states = {number: decided.get(number) or table.at(number) for number in every}
            leaders = Counter(state.leader for state in states.values())
            shared = max(states.values(), key=lambda state: leaders[state.leader])
            apart = {number: state for number, state in exceptions.items() if number not in every}
            apart |= {number: state for number, state in states.items() if state != shared}
            if len(apart) <= EXCEPTIONS_MAX:  # else later, when other exceptions have ended
                groups[group], exceptions = replace(groups[group], state=shared), apart
        return replace(table, groups=tuple(groups), exceptions=exceptions, problem=self.problem)

    def decide(self, number: int) -> InSyncSet | None:
        state = self.table.at(number)
        outlines = {
            name: outline
            for name, report in self.reports.items()
            if (outline := report.outline(number, state.epoch)) is not None
        }
        if not outlines or len(outlines) < len(self.members):
            self.problem = self.problem or (
                "the nodes are comparing their copies; if this lasts, stop any node whose disk or network hangs"
            )
            return None
        history = max(state.history, *(one.history for one in outlines.values()))
        able = self.after_engine_loss(outlines) if is_void(state) else self.after_torn_writes(state, outlines)
        if not able:
            able, history = self.forced(number, outlines), history + 1
        if not able:
            self.problem = self.problem or f"{self.reason(state)}; {self.advice(number)}"
            return None
        leader = next(name for name in (*self.table.replicas(number), *sorted(able)) if name in able)
        state = state.having(leader, self.members[leader].disk)
        return replace(state, leader=leader, epoch=self.table.version, history=history)

    def after_engine_loss(self, outlines: Mapping[str, CopyOutline]) -> list[str]:
        """An acknowledged record reached `minimum` disks, any of which may be missing or incomplete now."""
        holders = self.table.rules.minimum - len(self.missing) - len(self.incomplete)
        return complete_copies(outlines, holders)

    def after_torn_writes(self, state: InSyncSet, outlines: Mapping[str, CopyOutline]) -> list[str]:
        """After a power failure every eligible replica may have cut its last write. The epochs are still
        trustworthy, so the newest log has all that any disk has kept."""
        if not state.eligible.keys() <= outlines.keys():
            return []
        if not any(disk in self.reports[name].torn for name, disk in state.eligible.items()):
            return []
        ranks = {name: (one.newest, one.end) for name, one in outlines.items()}
        return [name for name, rank in ranks.items() if rank == max(ranks.values())]

    def forced(self, number: int, outlines: Mapping[str, CopyOutline]) -> list[str]:
        """The forced nodes with the most complete copy, even if other nodes have more."""
        if any(one.end for one in outlines.values()):
            # Forcing a new disk means starting empty. A used one must not empty partitions that it never stored.
            holders = [name for name, one in outlines.items() if one.end or self.reports[name].is_new]
        else:
            holders = [name for name in outlines if name in self.table.replicas(number)]
        copies = {name: outlines[name] for name in holders if self.members[name].unclean}
        longest = max((one.end for one in copies.values()), default=0)
        return complete_copies(copies, 1) or [name for name, one in copies.items() if one.end == longest]

    def advice(self, number: int) -> str:
        forced = ", ".join(sorted(name for name, one in self.members.items() if one.unclean))
        return f"partition {number} has no copy on {forced}; {FORCE}" if forced else FORCE

    def reason(self, state: InSyncSet) -> str:
        if not is_void(state):
            return f"the last complete replicas ({', '.join(sorted(state.eligible))}) have lost records"
        if self.missing:
            found = f"the copies of {', '.join(self.missing)} are needed: start or upgrade those nodes"
        elif len(self.incomplete) >= state.minimum:
            found = f"the disks of {', '.join(self.incomplete)} are new or have lost records"
        else:
            found = (
                "the copies hold different records: stop any node that has a directory of another data set"
            )
        return f"the engine and the disks disagree, and {found}"
