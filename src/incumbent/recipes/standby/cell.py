"""What a standby stores in the engine, and how replicas repair it when it disagrees with their disks.

A number in parentheses is the release that added something, and earlier releases ignore it. A standby has these cells:

    in-sync             a `StandbyCell`. Earlier releases drop its field `starts` and its reports' field `disputes` (both 0.6.0)
                        when they write it.
    lag (0.3.0)         how far replicas are behind: see `lag`. It is stored data since commit 16d8ddd.
    replicas (0.4.0)    the names of the replicas: see `known_replicas`.
    shards (0.5.0)      only for a `ShardedStandby`, the number of shards. Each shard is an ordinary standby: see `keys`.

Each replica's candidate has the tag `rules_version` (0.6.0), with the newest version of the rules that it knows.

Three values order what was written, from coarse to fine:

- The **history** rises only when an operator forces a replica. Records of a lower history are set aside without
  a comparison, so the other two values only matter within one history.
- The **epoch** is a leader's fencing token, and is stored with each of its records. It rises with each term, also
  across histories, and shows where two logs part.
- The **lineage** lists the recent epochs, each with its leader's process and number of writes to this cell. Its
  last term is the cell's epoch. A disk that has seen a write outside it proves that the engine has lost data.

None of them reveals a copy of a directory that was made while the cell's process was running. If such a copy leads,
a follower that is told to cut committed records disputes its epoch, and logs that reach that epoch cannot win. So does
one that finds a later epoch's start among its committed records, because a snapshot would replace them without a cut.
"""

import re
from typing import Final

import msgspec
from msgspec.structs import replace

from incumbent.recipes.log.comparison import REPORTED_MAX, LogReport, compare_logs, compare_torn_logs
from incumbent.recipes.log.epochs import EpochLog
from incumbent.recipes.log.insync import InSyncSet, ProcessId, decode_set
from incumbent.recipes.log.journal import Journal, JournalHead
from incumbent.recipes.log.lineage import Lineage, LineageTerm
from incumbent.recipes.standby.sequencer import RecordKind

CELL: Final = "in-sync"
NO_PROCESS: Final = "-"
"""Keeps a replica's place in the set without letting it lead. A set that is smaller than the minimum would
mean that nothing was ever acknowledged."""
STARTS_MAX: Final = 16
FORCE_ADVICE: Final = "To continue with one replica's data, restart it once with force=True"


class StandbyCell(InSyncSet, frozen=True, kw_only=True, omit_defaults=True):
    """Release 0.2.0 ignores these fields, and drops them when it writes the cell."""

    written: Lineage | None = msgspec.field(default=None, name="lineage")
    reports: dict[str, LogReport] = msgspec.field(default_factory=dict)  # if any, nobody leads or follows
    overruled: dict[str, ProcessId] = msgspec.field(
        default_factory=dict
    )  # these must set their journals aside
    problem: str = ""  # why no replica leads, for operators
    starts: tuple[tuple[int, int], ...] = ()  # the last epochs of the leader's log, with their first offsets

    @property
    def lineage(self) -> Lineage:
        if self.written is not None:
            return self.written
        term = LineageTerm(self.epoch, self.in_sync.get(self.leader, ""))
        return Lineage(0, (term,) if self.epoch else ())

    @property
    def members(self) -> dict[str, ProcessId]:
        """The replicas that have every acknowledged record."""
        return {name: one for name, one in (self.eligible | self.in_sync).items() if one != NO_PROCESS}

    def agrees_with(self, disk: JournalHead | LogReport) -> bool:
        """False if the disk has seen a write that this cell lacks."""
        if disk.history != self.history:
            return disk.history < self.history
        return self.lineage.covers(disk.lineage.last)

    def starts_with(self, epoch: int, log: EpochLog) -> tuple[tuple[int, int], ...]:
        """`starts` once `log` is led in `epoch`. A term that left no record in it is omitted."""
        return (*(start for start in self.starts if start[0] <= log.newest), (epoch, log.end))[-STARTS_MAX:]

    def with_minimum(self, minimum: int) -> StandbyCell | None:
        """None if it is unchanged or must wait: a set below its minimum would let an empty replica lead."""
        if minimum == self.minimum or len(self.in_sync.keys() & self.members.keys()) < minimum:
            return None
        return replace(self, minimum=minimum, eligible={})  # commits continue without the eligible replicas

    def forced(self, node: str, head: JournalHead) -> StandbyCell:
        """A new history, in which only `node` is complete."""
        disks: list[JournalHead | LogReport] = [head, *self.reports.values()]
        return StandbyCell(
            history=max(self.history, *(disk.history for disk in disks)) + 1,
            epoch=max(self.epoch, *(disk.lineage.last.epoch for disk in disks)),
            minimum=self.minimum,
            in_sync={node: head.processes[-1]},
            written=head.lineage if head.lineage.terms else self.lineage,
        )

    def with_report(self, node: str, report: LogReport) -> StandbyCell:
        """Add a report. If that decides the comparison, the result lists who may lead and has no reports."""
        cell = replace(self, reports={**self.reports, node: report})
        if all(self.agrees_with(one) and not one.disputes for one in cell.reports.values()):
            return _without_torn_logs(cell)
        return _rebuilt(cell)


def _without_torn_logs(cell: StandbyCell) -> StandbyCell:
    complete, problem = compare_torn_logs(cell.reports, cell.members)
    if problem and cell.members:
        return _undecided(cell, "the last write of a journal is damaged", problem)
    now = {name: one.processes[-1] if name in complete else NO_PROCESS for name, one in cell.reports.items()}
    in_sync = {name: now.get(name, process) for name, process in cell.in_sync.items()}
    eligible = {name: now.get(name, process) for name, process in cell.eligible.items()}
    return replace(cell, in_sync=in_sync, eligible=eligible, reports={}, problem="")


def _rebuilt(cell: StandbyCell) -> StandbyCell:
    reports = cell.reports
    complete, problem = compare_logs(reports, cell.members)
    if problem:
        cause = "the engine was restored or emptied, or the name was reused"
        if any(one.disputes for one in reports.values()):
            cause = (
                "the last leader lacks acknowledged commands, as after a start from a copy of its directory"
            )
        return _undecided(cell, cause, problem)
    best = reports[complete[0]]
    lacking = [name for name in reports if name not in complete]
    rebuilt = StandbyCell(
        history=max(best.history, 1),
        epoch=max(cell.epoch, *(one.lineage.last.epoch for one in reports.values())),
        minimum=best.minimum,
        in_sync={name: reports[name].processes[-1] for name in complete},
        eligible=dict.fromkeys(lacking, NO_PROCESS) if len(complete) < best.minimum else {},
        written=best.lineage,
    )
    overruled = {name: one.processes[-1] for name, one in reports.items() if not rebuilt.agrees_with(one)}
    return replace(rebuilt, overruled=overruled)


def _undecided(cell: StandbyCell, cause: str, problem: str) -> StandbyCell:
    logs = ", ".join(f"{name} has {one.position[1]} records" for name, one in sorted(cell.reports.items()))
    return replace(cell, problem=f"{cause}: {problem} ({logs}). {FORCE_ADVICE}")


def problem_for(name: str, problem: str) -> str:
    """Adapt FORCE_ADVICE to a shard, which is forced by its number."""
    shard = re.search(r"/(\d+)-of-\d+$", name)
    return problem.replace("force=True", f"force=[{shard[1]}]") if shard else problem


def shortage(in_sync: int, minimum: int) -> str:
    """Why nothing is committed. The group has already stored its minimum, so a lower one needs both options."""
    return (
        f"{in_sync} of {minimum} required replicas are in sync: start the others. To accept fewer copies of "
        f"each command, restart the replicas with minimum={max(in_sync, 1)} and lower_minimum=True"
    )


def decode_cell(value: bytes | None) -> StandbyCell:
    """Raises InvalidInput."""
    return StandbyCell() if value is None else decode_set(value, StandbyCell)


def report_on(journal: Journal, minimum: int) -> LogReport:
    """Describe a journal that has nothing left to write. `minimum` applies if it has not stored one."""
    head, log = journal.head, journal.log
    if not head.history:  # empty, or its state diverged
        return LogReport(processes=(journal.process,), minimum=minimum)
    end = log.end
    while end > log.start and log.read(end - 1, 1).payloads[0][0] not in _USER_DATA:
        end -= 1
    return LogReport(
        processes=head.processes[-REPORTED_MAX:],
        history=head.history,
        lineage=head.lineage,
        members=head.members,
        minimum=head.minimum or minimum,
        position=(log.newest, log.end),
        runs=log.runs(end)[-REPORTED_MAX:],
        torn=head.torn,
    )


_USER_DATA: Final = (RecordKind.ORDER, RecordKind.ORDER_REJECTED)
