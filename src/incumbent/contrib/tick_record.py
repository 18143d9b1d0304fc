"""The last tick of each scheduled job, stored in a cell that only the election's leader can write.

The cell is a JSON object:

- `last`: when each job's last tick was due, as a Unix time. The most recently recorded job comes last.
- `open`: the jobs whose last tick has not been reported as finished.
- `schedules`: for each entry of `last`, in order, a digest of the schedule that produced it, or "".
- `writer`: a random id of the process that wrote the cell.
- `hosts`, `by` and `next`, for listings: for each entry of `last`, the index in `hosts` of the candidate that
  began it, and when its next tick is due. Either may be null.
- `errors` (0.4.0), for listings: for each job whose last run is not known to have succeeded, its `ScheduledJob.error`.
- `took` (0.8.0), for listings: for each entry of `last`, the seconds from the submission of its run to its end, or null.
  Since 0.9.0, an open job has those of its previous run, if that succeeded. Release 0.8.0 doesn't show them for an open job.
- `delays` (0.9.0), for listings: for each entry of `last`, the whole seconds from when its run was due to its submission. While
  runs overlap and none of them ends, the first one's submission counts, so this is negative. It is left out if all are 0.
- `ran` (0.8.0), for listings: for each job whose last tick was skipped because of an earlier run, when that run was due.
- `terms` (0.9.0): for a term's token, the indexes in `last` of the ticks that it has recorded and that may not have begun.
  Without this key, no report in `contrib/unstarted_ticks.py` applies.
- `owed` (0.9.0): the jobs whose next tick was recorded and taken back, although a scheduler's own store may show it as run.
- `keep` (0.9.0): for jobs without a next run, the Unix time until which another process could still start the last one.
- `forgotten` (0.9.0): the latest time of any entry that was dropped. A job without an entry may have run until then.

Release 0.2.0 only knows the first two keys, and a number in parentheses is the later release that added one. A release drops
the keys that it doesn't know when it writes the cell, so all but the first two are optional.
"""

import asyncio
import hashlib
import json
import secrets
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any, Final, NamedTuple

from incumbent.engines.api import Cell, CellWrite
from incumbent.errors import VersionConflict
from incumbent.leadership.context import ClientContext
from incumbent.leadership.reports.scheduled import OVERLAP, SCHEDULER_CELL, slow_time
from incumbent.leadership.state.history import NOT_KNOWN
from incumbent.leadership.term import Term
from incumbent.text import get_logger

logger = get_logger(__name__)

CELL: Final = SCHEDULER_CELL
JOBS_MAX: Final = 2000
"""Above this many entries, the oldest entries of jobs that are no longer scheduled are dropped."""
FINISHED_MAX: Final = 100
"""The same for the jobs that have finished and that nobody can start again, because each write repeats every entry."""


def digest(text: str) -> str:
    """Return a short hash that is the same in every process and release."""
    return hashlib.blake2s(text.encode(errors="backslashreplace"), digest_size=6).hexdigest()


class LastTick(NamedTuple):
    at: float
    schedule: str = ""
    host: str | None = None
    next: float | None = None
    took: float | None = None
    ran: float | None = None
    token: str | None = None  # of the term that recorded it, until it is known what became of it
    is_owed: bool = False
    keep_until: float | None = None
    began: float | None = None  # see `delays`
    previous_took: float | None = None

    @property
    def run_at(self) -> float:
        """When the last run that really began was due."""
        return self.at if self.ran is None else self.ran

    @property
    def began_at(self) -> float:
        return self.run_at if self.began is None else self.began

    def without_earlier_runs(self) -> LastTick:
        """Stop counting from the start of an overlapping run."""
        return self._replace(began=None) if self.began_at < self.run_at else self


class UnstartedTick(NamedTuple):
    """In its term, no tick of the job began at or after `since`. The other fields are the entry before that, if any."""

    since: float
    at: float | None = None
    schedule: str = ""
    host: str | None = None


class QueuedTick(NamedTuple):
    """A recorded tick whose run waits for a thread, and the entry that it has replaced."""

    job: str
    at: float
    previous: LastTick | None


class TickRecord:
    """This process's copy of the record, kept across terms. Does no I/O and is not thread-safe."""

    def __init__(self, election: str, scheduled: Callable[[], Collection[str]]) -> None:
        self.last = dict[str, LastTick]()
        self.forgotten = 0.0
        self.unsaved = False
        self._election = election
        self._scheduled = scheduled
        self._open = set[str]()
        self.errors = dict[str, str]()
        self._previous = dict[str, LastTick | None]()  # what the latest `begin` replaced
        self.due_again = dict[str, LastTick]()  # what `take_back` has removed, until the job's next tick
        self._unstarted = dict[str, UnstartedTick]()  # taken back here, but perhaps still stored
        self._writer = secrets.token_hex(8)
        self._reported_full = False

    def load(
        self,
        value: bytes | None,
        running: Collection[str] = (),
        elsewhere: Callable[[str], int] = lambda _: 0,
        reports: Mapping[str, Mapping[str, UnstartedTick]] | None = None,
    ) -> None:
        """Take over the stored record, and log the ticks that the previous leader may have lost.

        `running` are the jobs that this process began in an earlier term and has not finished.
        `elsewhere` counts such runs in other processes. `reports` is for `take_back`.
        """
        if value is None:
            return
        content = json.loads(value)
        # If this process wrote last, its copy is better: it knows which unconfirmed ticks never began.
        if content.get("writer") != self._writer:
            self.last = _entries_in(content)
            self.forgotten = max(self.forgotten, content.get("forgotten", 0.0))
            self._open = set(content["open"])
            self.errors = content.get("errors", {})
            self._previous.clear()
            self.due_again.clear()
            running = ()  # the open ticks are another process's
        self.take_back(reports or {})
        for job in sorted(self._open.difference(running)):
            self._close(job, NOT_KNOWN)  # so that the next leader does not report it again
            if elsewhere(job):
                logger.warning(
                    "%s: the tick of %s at %s is still running on a former leader",
                    self._election,
                    job,
                    self.last[job].at,
                )
                continue
            logger.warning(
                "%s: the tick of %s at %s may be lost, because its leader stopped during the run",
                self._election,
                job,
                self.last[job].at,
            )

    def take_back(self, reports: Mapping[str, Mapping[str, UnstartedTick]]) -> bool:
        """Make the ticks due again that never began, as their own terms report by token. Returns whether there are any."""
        found = dict[str, UnstartedTick]()
        for token, ticks in reports.items():
            for job, unstarted in ticks.items():
                tick = self.last.get(job)
                if tick is not None and tick.token == token and tick.at >= unstarted.since:
                    found[job] = unstarted
        for job, unstarted in found.items():
            logger.warning(
                "%s: the tick of %s at %s was recorded but never began, so it is due again",
                self._election,
                job,
                self.last[job].at,
            )
            self.due_again[job] = self.last[job]
            self._drop_entry(job)
            if unstarted.at is not None:
                self.last[job] = LastTick(
                    unstarted.at, unstarted.schedule, unstarted.host, unstarted.since, is_owed=True
                )
            self.unsaved = True
        return bool(found)

    def is_in_doubt(self, job: str) -> bool:
        """Whether a former leader can still report that the job's last tick never began."""
        tick = self.last.get(job)
        return tick is not None and tick.token is not None and job not in self._open

    def on_saved(self) -> None:
        """The engine has confirmed `dump`, so it applies no earlier write."""
        self.unsaved = False
        self._unstarted.clear()

    def take_unstarted(self) -> dict[str, UnstartedTick]:
        """Return what a term that has ended must report."""
        unstarted = self._unstarted
        self._unstarted = {}
        return unstarted

    def queued(self, job: str, at: float) -> QueuedTick:
        """Describe a tick of the latest `begin`, for `never_began`."""
        return QueuedTick(job, at, self._previous.get(job))

    def never_began(self, withdrawn: Sequence[QueuedTick]) -> dict[str, UnstartedTick]:
        """Return what a term must report for these ticks, oldest first. A tick is left out if a later one may have begun.

        The entries stay, because `take_back` also makes the next leader rewind the jobs that were advanced.
        """
        entries = dict[str, LastTick | None](self.last)
        unstarted = dict[str, UnstartedTick]()
        for tick in reversed(withdrawn):
            entry = entries.get(tick.job)
            if entry is not None and entry.run_at == tick.at:
                unstarted[tick.job] = _unstarted(tick.at, tick.previous)
                entries[tick.job] = tick.previous
        return unstarted

    def begin(self, ticks: Mapping[str, LastTick]) -> None:
        self._previous = {job: self.last.pop(job, None) for job in ticks}
        self.last.update({job: self._following(job, tick) for job, tick in ticks.items()})
        self.due_again = {job: tick for job, tick in self.due_again.items() if job not in ticks}
        self._open.update(ticks)
        self.unsaved = True

    def _following(self, job: str, tick: LastTick) -> LastTick:
        """Add what shows whether the new run is slow."""
        previous = self._previous[job]
        if previous is None:
            return tick
        if job in self._open:  # all of the overlapping runs may hang
            return tick._replace(began=previous.began_at, previous_took=previous.previous_took)
        return tick if job in self.errors else tick._replace(previous_took=previous.took)

    def slow_times(self) -> dict[str, float]:
        """Return when the run of each open job becomes slow. Another thread may call this."""
        times = dict[str, float]()
        for job in self._open.copy():
            if (tick := self.last.get(job)) is not None:
                interval_s = None if tick.next is None else tick.next - tick.at
                times[job] = slow_time(tick.began_at, tick.previous_took, interval_s)
        return times

    def amend(self, job: str, tick: LastTick) -> None:
        before = self.last.get(job)
        if before is not None:
            tick = tick._replace(
                host=before.host,
                next=before.next if before.schedule == tick.schedule else None,
                took=before.took,
            )
            if before.at == tick.at:
                tick = tick._replace(
                    token=before.token,
                    is_owed=before.is_owed,
                    began=before.began,
                    previous_took=before.previous_took,
                )
        if before != tick:
            self.last[job] = tick
            self.unsaved = True

    def forget_next(self, before: float) -> None:
        """Stop expecting the ticks that were due before that time."""
        for job, tick in self.last.items():
            if tick.next is not None and tick.next < before:
                self.last[job] = tick._replace(next=None)
                self.unsaved = True

    def expect_no_run(self, job: str) -> None:
        if job in self.last:
            self.last[job] = self.last[job]._replace(next=None)
            self.unsaved = True

    def overlap(self, job: str, *, runs_here: bool) -> None:
        """The job's tick of the latest `begin` didn't start, so the run that has prevented it stays its last one."""
        if job not in self.last:
            return
        previous = self._previous.get(job)
        if previous is not None:
            self.last[job] = self.last[job]._replace(
                host=previous.host, took=previous.took, ran=previous.run_at, began=previous.began
            )
        has_ended = self.last[job].took is not None  # just after the executor rejected this tick
        if has_ended or not runs_here:  # otherwise that run may still be waiting for a thread
            self.last[job] = self.last[job]._replace(token=None)
            self._open.discard(job)
        if not has_ended:
            self.errors.setdefault(job, OVERLAP)  # it is no fault, so it must not hide one
        self.unsaved = True

    def undo(self, job: str) -> None:
        """Take back the job's tick, if it is from the latest `begin`."""
        if job not in self._previous:
            return
        tick = self.last.pop(job, None)
        if (previous := self._previous.pop(job)) is not None:
            self.last[job] = previous
        self._open.discard(job)
        self.unsaved = True
        if tick is not None:
            earlier = self._unstarted.get(job)
            self._unstarted[job] = _unstarted(min(tick.at, earlier.since) if earlier else tick.at, previous)

    def owe(self, job: str, default: LastTick) -> None:
        """Like `undo`, and mark the entry before that tick, which is `default` if there was none."""
        if job in self._previous:
            self._previous[job] = (self._previous[job] or default)._replace(is_owed=True)
            self.undo(job)

    def end_run(self, job: str, due: float, error: str | None, took: float) -> None:
        """Only the run that began last decides the outcome. While that is going, an earlier one counts as the previous run."""
        tick = self.last.get(job)
        if tick is not None and tick.run_at == due:
            self.last[job] = tick.without_earlier_runs()._replace(took=took)
            self.unsaved = True
            self.finish(job, error)
        elif job in self._open:
            self._set_error(job, error)
            previous_took = took if error is None else None
            self.last[job] = self.last[job].without_earlier_runs()._replace(previous_took=previous_took)
            self.unsaved = True
            previous = self._previous.get(job)
            if previous is not None and previous.run_at == due:  # for `overlap` and `undo`
                self._previous[job] = previous._replace(took=took)

    def finish(self, job: str, error: str | None = None) -> None:
        if job in self._open:
            self.last[job] = self.last[job]._replace(token=None)
        self._close(job, error)

    def _close(self, job: str, error: str | None) -> None:
        if job in self._open:
            self._open.remove(job)
            self.unsaved = True
        self._set_error(job, error)

    def _set_error(self, job: str, error: str | None) -> None:
        if job in self.last and error != self.errors.get(job):
            self.errors.pop(job, None)
            if error is not None:
                self.errors[job] = error
            self.unsaved = True

    def dump(self, bytes_max: int) -> bytes:
        """Return the value to store, dropping the least useful entries if the record is too large."""
        self._forget_finished()
        if len(self.last) <= JOBS_MAX and len(value := self._encode(details=True)) <= bytes_max:
            return value
        needed = {*self._scheduled(), *self._previous}
        obsolete = [job for job in self.last if job not in needed]
        self._drop(obsolete, len(self.last) - JOBS_MAX)
        if len(value := self._encode(details=True)) <= bytes_max:
            return value
        while len(value := self._encode(details=False)) > bytes_max:
            count = len(self.last) // 10 + 1
            if obsolete:
                self._drop(obsolete, count)
                continue
            self._report_full(bytes_max)
            if self._open:
                self._open.clear()
            else:
                self._drop(list(self.last), count)
        return value

    def _forget_finished(self) -> None:
        finished = [job for job, tick in self.last.items() if tick.next is None and tick.took is not None]
        if len(finished) <= FINISHED_MAX:
            return
        needed = self._open.union(self._scheduled())
        now = time.time()
        unneeded = [job for job in finished if job not in needed and (self.last[job].keep_until or 0.0) < now]
        self._drop(unneeded, len(unneeded) - FINISHED_MAX)

    def _drop(self, jobs: list[str], count: int) -> None:
        for _ in range(min(count, len(jobs))):
            job = jobs.pop(0)
            self.forgotten = max(self.forgotten, self.last[job].at)
            self._drop_entry(job)

    def _drop_entry(self, job: str) -> None:
        del self.last[job]
        self._open.discard(job)
        self.errors.pop(job, None)

    def _report_full(self, bytes_max: int) -> None:
        if not self._reported_full:
            self._reported_full = True
            logger.error(
                "%s: the record of %d jobs exceeds this engine's limit of %d bytes, so a failover may repeat "
                "a run or lose one unreported; use shorter job ids, or split the jobs between elections",
                self._election,
                len(self.last),
                bytes_max,
            )

    def _encode(self, *, details: bool) -> bytes:
        content: dict[str, object] = {
            "last": {job: tick.at for job, tick in self.last.items()},
            "open": sorted(self._open),
            "schedules": [tick.schedule for tick in self.last.values()],
            "writer": self._writer,
        }
        terms = dict[str, list[int]]()
        for index, tick in enumerate(self.last.values()):
            if tick.token is not None:
                terms.setdefault(tick.token, []).append(index)
        if terms:
            content["terms"] = terms
        if owed := [job for job, tick in self.last.items() if tick.is_owed]:
            content["owed"] = owed
        if self.forgotten:
            content["forgotten"] = self.forgotten
        if details:
            ticks, hosts = self.last.values(), dict[str, int]()
            content["by"] = [None if t.host is None else hosts.setdefault(t.host, len(hosts)) for t in ticks]
            content |= {"hosts": list(hosts), "next": [tick.next for tick in ticks]}
            took = [tick.previous_took if job in self._open else tick.took for job, tick in self.last.items()]
            if any(each is not None for each in took):
                content["took"] = took
            if any(delays := [int(tick.began_at - tick.run_at) for tick in ticks]):
                content["delays"] = delays
            if ran := {job: tick.ran for job, tick in self.last.items() if tick.ran is not None}:
                content["ran"] = ran
            if keep := {job: tick.keep_until for job, tick in self.last.items() if tick.keep_until}:
                content["keep"] = keep
            if self.errors:
                content["errors"] = self.errors
        return json.dumps(content, separators=(",", ":")).encode()


def _unstarted(since: float, previous: LastTick | None) -> UnstartedTick:
    if previous is None:
        return UnstartedTick(since)
    return UnstartedTick(since, previous.at, previous.schedule, previous.host)


def _entries_in(content: Mapping[str, Any]) -> dict[str, LastTick]:
    schedules = content.get("schedules") or [""] * len(content["last"])
    unknown = [None] * len(schedules)
    hosts = [None if index is None else content["hosts"][index] for index in content.get("by", unknown)]
    details = zip(schedules, hosts, content.get("next", unknown), content.get("took", unknown), strict=True)
    tokens = {index: token for token, indexes in content.get("terms", {}).items() for index in indexes}
    owed = set(content.get("owed", ()))
    opened = {*content["open"]}
    delays = content.get("delays", unknown)
    entries = dict[str, LastTick]()
    for index, ((job, at), detail) in enumerate(zip(content["last"].items(), details, strict=True)):
        tick = LastTick(
            at,
            *detail,
            ran=content.get("ran", {}).get(job),
            token=tokens.get(index),
            is_owed=job in owed,
            keep_until=content.get("keep", {}).get(job),
        )
        if delays[index]:
            tick = tick._replace(began=tick.run_at + delays[index])
        if job in opened:
            tick = tick._replace(took=None, previous_took=tick.took)
        entries[job] = tick
    return entries


class TickCell:
    """Reads and writes the record during one term. Raises TimeoutError if the engine does not respond.

    Writes are conditional although there is one writer: a delayed request must not overwrite a newer one.
    """

    def __init__(self, context: ClientContext, term: Term) -> None:
        self._context = context
        self._term = term
        self._version = 0

    async def read(self) -> bytes | None:
        async with asyncio.timeout(self._term.remaining()):
            cell = await self._context.ask(self._read_once)
        self._version = cell.version
        return cell.value

    async def write(self, value: bytes) -> None:
        async with asyncio.timeout(self._term.remaining()):
            while True:
                try:
                    self._version = (await self._context.ask(lambda: self._write_once(value))).version
                except VersionConflict:  # a request whose response was lost has been applied
                    if await self.read() != value:
                        continue
                return

    async def _read_once(self) -> Cell:
        self._term.check()
        return await self._context.engine.read_cell(self._term.election, CELL)

    async def _write_once(self, value: bytes) -> Cell:
        self._term.check()
        write = CellWrite(CELL, value, self._version)
        (cell,) = await self._context.engine.write_cells(self._term.election, [write], self._term.claimed)
        return cell
