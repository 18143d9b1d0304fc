"""Finds the replicas that have every acknowledged record when the engine cannot be trusted to know. PURE.

Each replica stops writing and reports on its log. The newest log is not always the most complete one: a stale
replica that led after the engine was restored has the highest epoch.
"""

from collections.abc import Collection, Mapping
from typing import Final, NamedTuple

import msgspec

from incumbent.recipes.log.lineage import Lineage, LineageTerm

REPORTED_MAX: Final = 64
"""Processes, and epochs, in one report."""


class LogReport(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What one replica has on disk."""

    processes: tuple[str, ...]  # the IDs by which an in-sync set may refer to this disk, the current one last
    history: int = 0
    lineage: Lineage = Lineage()  # of the last cell that it saw
    members: dict[str, str] = {}  # the in-sync and eligible replicas of that cell
    minimum: int = 1
    position: tuple[int, int] = (0, 0)  # the epoch of its last record, and the end of its log
    runs: tuple[tuple[int, int], ...] = ((0, 0),)  # `EpochLog.runs`, up to the last record with user data
    torn: bool = False  # a damaged final write was removed, and may have been acknowledged
    disputes: int = 0  # the epoch of a leader that lacks records which this replica knows to be committed


class LogComparison(NamedTuple):
    complete: tuple[str, ...] = ()  # replicas that may lead; continue with the lineage of the first
    problem: str = ""  # why there are none


def compare_logs(reports: Mapping[str, LogReport], members: Mapping[str, str]) -> LogComparison:
    """`members`: the in-sync and eligible replicas according to the engine."""
    named = {*members.items(), *(member for one in reports.values() for member in one.members.items())}
    if missing := {name for name, _ in named} - reports.keys():
        return LogComparison(problem=f"waiting for {_listed(missing)} to start")
    lost = {name for name, process in named if process not in reports[name].processes}
    disputed = [one.disputes for one in reports.values() if one.disputes]
    stale = {name for name, one in reports.items() if disputed and one.position[0] >= min(disputed)}
    lost |= stale | {name for name, one in reports.items() if one.torn}
    current = {name: one for name, one in reports.items() if not _was_overruled(one, reports.values())}
    current = {name: one for name, one in current.items() if name not in stale}
    needed = [_last_acknowledged(one, reports, lost) for one in current.values()]
    complete = [
        name
        for name, one in current.items()
        if all(one.position >= (term.epoch, end) and one.lineage.covers(term) for term, end in needed)
    ]
    if not complete:
        return LogComparison(problem="the logs have diverged, and several may hold acknowledged records")
    complete.sort(key=lambda name: (reports[name].history, reports[name].lineage.last, name), reverse=True)
    best = reports[complete[0]]
    if len(reports) < best.minimum:
        return LogComparison(problem=f"waiting for {best.minimum} replicas to start")
    if len(lost) >= best.minimum:
        return LogComparison(problem=f"{_listed(lost)} lost records that may have had no other copy")
    return LogComparison(tuple(name for name in complete if best.lineage.covers(reports[name].lineage.last)))


def compare_torn_logs(reports: Mapping[str, LogReport], members: Mapping[str, str]) -> LogComparison:
    """For an engine that lost nothing: all `members` had every acknowledged record, but some logs are torn."""
    same_disk = {name: one for name, one in reports.items() if members.get(name) in one.processes}
    if intact := [name for name, one in same_disk.items() if not one.torn]:
        return LogComparison(tuple(intact))
    if missing := members.keys() - reports.keys():
        return LogComparison(problem=f"waiting for {_listed(missing)} to start")
    if not same_disk:
        return LogComparison(problem=f"{_listed(members)} lost records that may have had no other copy")
    # A power failure can tear every log. No better copy exists than the longest one.
    longest = max(one.position for one in same_disk.values())
    return LogComparison(tuple(name for name, one in same_disk.items() if one.position == longest))


def _was_overruled(report: LogReport, reports: Collection[LogReport]) -> bool:
    """Whether an operator has forced a later history of the same data set."""
    return any(
        other.history > report.history and other.lineage.founded == report.lineage.founded
        for other in reports
    )


def _last_acknowledged(
    report: LogReport, reports: Mapping[str, LogReport], lost: Collection[str]
) -> tuple[LineageTerm, int]:
    """The last write of the cell under which this log may have been acknowledged, and up to which offset.

    Nothing was committed under a write that fewer than `minimum` replicas have seen.
    """
    for epoch, end in reversed(report.runs):
        own = report.lineage.term(epoch)
        if not report.members:  # a journal of release 0.2.0: there may be replicas that nobody knows of
            return own, end
        seen = {min(own.changes, one.lineage.term(epoch).changes) for one in reports.values()}
        for changes in sorted(seen, reverse=True):
            write = LineageTerm(epoch, own.process, changes)
            witnesses = sum(name in lost or one.lineage.covers(write) for name, one in reports.items())
            if witnesses >= report.minimum:
                return write, end
    epoch, end = report.runs[0]  # a snapshot holds committed records only
    return report.lineage.term(epoch), end


def _listed(names: Collection[str]) -> str:
    return ", ".join(sorted(names))
