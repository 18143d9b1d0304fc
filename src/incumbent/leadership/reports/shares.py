"""PURE. Explains a share as a whole, from what its workers report."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

import msgspec

from incumbent.engines.api import Roster
from incumbent.leadership.reports.explanation import Statement, StatementCode
from incumbent.leadership.state.control import Control, drained_names, is_drained
from incumbent.leadership.state.queue import queue_of
from incumbent.leadership.state.shares import KEYS_NAMED_MAX, WorkerReport, read_report

_NOTES: Final = (StatementCode.LEADS, StatementCode.DRAINED, StatementCode.PAUSED)


class ShareWorkerStatus(NamedTuple):
    name: str
    report: WorkerReport
    is_drained: bool
    is_silent: bool  # it has stopped renewing, so its report may be old

    @property
    def may_work(self) -> bool:
        """False only once it has seen that it must stop, and has reported that it has."""
        report = self.report
        return not report.is_stopping or any((report.owned, report.failing, report.waiting, report.stuck))


@dataclass(frozen=True)
class ShareStatus:
    name: str
    workers: tuple[ShareWorkerStatus, ...]
    control: Control

    @property
    def keys(self) -> int:
        """While a new list spreads, this is the length of the shorter one."""
        reports = [worker.report for worker in self.workers]
        staying = [report for report in reports if not report.is_stopping]
        return min((report.listed for report in staying or reports), default=0)

    @property
    def unowned(self) -> int:
        """Apart from the failing and the stuck keys."""
        reports = (worker.report for worker in self.workers if not worker.is_silent)
        return max(0, self.keys - sum(report.owned + report.failing + report.stuck for report in reports))

    @property
    def problems(self) -> list[Statement]:
        """The most important one is first."""
        return [statement for statement in self.statements() if statement.code not in _NOTES]

    def as_data(self) -> dict[str, Any]:
        workers = [
            msgspec.structs.asdict(worker.report)
            | {"name": worker.name, "drained": worker.is_drained, "silent": worker.is_silent}
            for worker in self.workers
        ]
        return {"keys": self.keys, "unowned": self.unowned, "workers": workers}

    def statements(self) -> Iterator[Statement]:
        if not self.workers:
            yield Statement(StatementCode.NO_CANDIDATES, f"{self.name} has no workers. Start one.")
        else:
            counts = f"{_counted(self.keys, 'key')} and {_counted(len(self.workers), 'worker')}"
            yield Statement(StatementCode.LEADS, f"{self.name} has {counts}.")
        for worker in self.workers:
            yield from _about_worker(worker)
        yield from self._about_failing()
        yield from self._about_unowned()
        yield from self._about_lists()
        if self.control.paused is not None:
            text = "The share is paused. Owners keep their keys, but no key gets a new one until you run `incumbent resume`."
            yield Statement(StatementCode.PAUSED, text)
        if self.control.drained:
            yield Statement(StatementCode.DRAINED, f"Drained: {', '.join(drained_names(self.control))}.")

    def _about_failing(self) -> Iterator[Statement]:
        if count := sum(worker.report.failing for worker in self.workers):
            keys = (
                f"{key} ({error} on {worker.name})"
                for worker in self.workers
                for key, error in worker.report.failing_keys.items()
            )
            text = f"The work of {_counted(count, 'key')} keeps failing{_listed(keys, count)}. Read the workers' logs."
            yield Statement(StatementCode.FAILING, text)

    def _about_unowned(self) -> Iterator[Statement]:
        if not (count := self.unowned):
            return
        if all(worker.is_drained for worker in self.workers):
            text = (
                "All workers are drained, so no key has an owner. Start another, or run `incumbent undrain`."
            )
            yield Statement(StatementCode.NOBODY_MAY, text)
            return
        if any(worker.report.excess for worker in self.workers):
            text = f"Nobody owns {_counted(count, 'key')}, because there are too few threads. Start more workers, or use async work."
            yield Statement(StatementCode.UNOWNED, text)
            return
        keys = (key for worker in self.workers for key in worker.report.waiting_keys)
        yield Statement(StatementCode.UNOWNED, f"Nobody owns {_counted(count, 'key')}{_listed(keys, count)}.")

    def _about_lists(self) -> Iterator[Statement]:
        if failed := [worker for worker in self.workers if worker.report.list_error]:
            names = _listed((f"{worker.name} ({worker.report.list_error})" for worker in failed), len(failed))
            text = f"The list of keys can't be read on {_counted(len(failed), 'worker')}{names}. Read their logs."
            yield Statement(StatementCode.STALE_KEYS, text)
        elif any(worker.report.adopted for worker in self.workers):
            text = "The workers have different lists of keys, so the load may be uneven. Pass the same keys to all."
            yield Statement(StatementCode.STALE_KEYS, text)


def share_status(name: str, roster: Roster, control: Control) -> ShareStatus:
    workers = (
        ShareWorkerStatus(
            entry.candidate,
            read_report(entry.value) or WorkerReport(),
            is_drained(entry.candidate, control),
            member.expires_in is not None,
        )
        for entry, member in zip(queue_of(roster), roster.members, strict=True)
    )
    return ShareStatus(name, tuple(workers), control)


def _about_worker(worker: ShareWorkerStatus) -> Iterator[Statement]:
    if worker.is_silent:
        yield Statement(
            StatementCode.SILENT, f"{worker.name} has stopped renewing its lease, and may be dead."
        )
    elif count := worker.report.stuck:
        keys = f"{_counted(count, 'key')} on {worker.name} doesn't stop{_listed(worker.report.stuck_keys, count)}"
        yield Statement(
            StatementCode.STUCK, f"The work of {keys}. Restart that worker, so that others can take over."
        )


def _counted(count: int, noun: str) -> str:
    return f"{count} {noun}" if count == 1 else f"{count} {noun}s"


def _listed(names: Iterable[str], count: int) -> str:
    """Return the end of a sentence that names some of `count` things."""
    shown = sorted(names)[: min(count, KEYS_NAMED_MAX)]
    if not shown:
        return ""
    more = count - len(shown)
    return f": {', '.join(shown)} and {more} more" if more else f": {', '.join(shown)}"
