"""Reads one election and turns it into the JSON that the page shows."""

import dataclasses
from collections.abc import Collection, Mapping, Sequence
from types import MappingProxyType
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from incumbent.dashboard.rows import (
    LABELS,
    JobRow,
    OverviewRow,
    election_row,
    job_rows,
    sentence,
    warn_of_long_hold,
)
from incumbent.dashboard.systems import read_system
from incumbent.dashboard.terms import term_of
from incumbent.engines.api import Cell, Roster
from incumbent.leadership.context import ClientContext
from incumbent.leadership.pruning import SLOTS_CELL, slot_count
from incumbent.leadership.reports.explanation import StatementCode
from incumbent.leadership.reports.host_roles import has_running_jobs, working_candidates
from incumbent.leadership.reports.leader import Candidate, candidates_of
from incumbent.leadership.reports.scheduled import OUTCOME_CELL, SCHEDULE_CELL
from incumbent.leadership.reports.summary import (
    LEADERLESS,
    LOCKS,
    SUMMARY_CELLS,
    ElectionKind,
    ElectionSummary,
    explain_election,
    is_semaphore_queue,
    leads_since_ms,
    may_idle,
    summary_of,
)
from incumbent.leadership.state import control as controls
from incumbent.leadership.state import history as histories
from incumbent.leadership.state.control import CONTROL_CELL, Control, drained_names
from incumbent.leadership.state.history import HISTORY_CELL, Record
from incumbent.leadership.state.names import host_of, is_called, process_of
from incumbent.leadership.state.queue import QueueEntry, queue_of

CANDIDATES_SHOWN_MAX: Final = 50
VALUE_CHARS_MAX: Final = 200
_SHOWN_FOR_LOCKS: Final = (StatementCode.PAUSED, StatementCode.STUCK, StatementCode.DRAINED)
"""The other statements repeat a lock's queue, and call its holder a leader."""


class Observations(NamedTuple):
    """What the engine doesn't store, so that the dashboard has to note when it first saw it."""

    # The token of a term without a record of its end, and the time.
    unrecorded_end: tuple[int, int] | None = None
    waiters: Mapping[int, int] = MappingProxyType({})  # by their order
    # The time for waiters that the next read finds. All names of the first listing share it, so that none wins by chance.
    arrival_ms: int | None = None


class ElectionPage(NamedTuple):
    row: OverviewRow
    detail: dict[str, Any]
    words: str  # what a search matches
    cells: tuple[str, ...]
    observations: Observations = Observations()
    jobs: tuple[JobRow, ...] = ()
    hosts: Mapping[str, bool] = MappingProxyType({})  # whether each one's work may be running
    drained: tuple[str, ...] = ()


async def read_page(
    context: ClientContext,
    name: str,
    cells: Collection[str],
    look_for: Collection[str],
    before: Observations | None,
    expected: Collection[StatementCode] = (),
) -> ElectionPage | None:
    """Returns None if the election has no members or cells.

    `cells` are known to exist, and `look_for` may. An `expected` statement is not shown.
    """
    now_ms = context.environment.wall_ms()
    before = before or Observations()
    roster, values = await _read(context, name, cells, look_for)
    cells = tuple(sorted({*cells, *values}))
    if not roster.members and not cells:
        return None
    summary = summary_of(name, roster, cells, values, now_ms)
    if summary.problem is not None and summary.problem.code is StatementCode.ENGINE:
        return unreadable_page(name, cells, summary.problem.text)
    if summary.problem is not None and summary.problem.code in expected:
        summary = dataclasses.replace(summary, problem=None)
    if has_running_jobs(name):  # it only has the name of a semaphore
        summary = dataclasses.replace(
            summary, kind=ElectionKind.MEMBERSHIP, leader=None, token=None, problem=None
        )
    control = controls.read(Cell(values.get(CONTROL_CELL), 0))
    records = histories.as_told(histories.read(Cell(values.get(HISTORY_CELL), 0)), now_ms)
    observations = Observations(_unrecorded_end(summary, records, before, now_ms))
    system = await read_system(context, summary, roster, control)
    candidates = candidates_of(roster, control, records)[:CANDIDATES_SHOWN_MAX]
    has_leader = summary.kind not in LEADERLESS
    is_explained = summary.kind is not ElectionKind.MEMBERSHIP
    why = explain_election(name, roster, control, records, values, now_ms) if is_explained else ()
    why = tuple(statement for statement in why if statement.code not in expected)
    if is_semaphore_queue(name):
        summary = dataclasses.replace(summary, leader=None, token=None, since_ms=None)
        has_leader = False
    if summary.kind in LOCKS:
        why = tuple(statement for statement in why if statement.code in _SHOWN_FOR_LOCKS)
    row = election_row(summary, why, system)
    queue = queue_of(roster)
    if summary.kind in LOCKS:
        row = _with_holder(row, queue, roster.token, records, values)
        waiters = {
            one.order: before.waiters.get(one.order, before.arrival_ms or now_ms)
            for one in queue[row.held : CANDIDATES_SHOWN_MAX]
        }
        observations = observations._replace(waiters=waiters)
        row = replace(row, waited_since=min(waiters.values(), default=None))
        reason = f"{row.leader} has held it for over a minute, and others are waiting."
        row = warn_of_long_hold(row, row.since if row.held else None, now_ms, reason)
    jobs = job_rows(summary, row)
    detail = {
        "token": str(roster.token) if roster.token and (row.leader is not None or row.command) else None,
        "paused": control.paused is not None,
        "candidates": [
            _candidate(one, entry, control, observations, has_leader=has_leader)
            for one, entry in zip(candidates, queue, strict=False)
        ],
        "absent": [
            drained
            for drained in drained_names(control)
            if not any(is_called(candidate, drained) for candidate in summary.candidates)
        ],
        "terms": _terms(summary, records, observations.unrecorded_end, values),
        "why": [statement.text for statement in why[:CANDIDATES_SHOWN_MAX]],
        **system.data,
    }
    words = "\n".join((name, summary.kind, *summary.candidates[:CANDIDATES_SHOWN_MAX])).casefold()
    hosts = await _read_hosts(context, summary, roster)
    drained = tuple(one for one in control.drained if host_of(one) == one)  # not single processes
    return ElectionPage(row, detail, words, cells, observations, jobs, hosts, drained)


async def _read(
    context: ClientContext, name: str, cells: Collection[str], look_for: Collection[str]
) -> tuple[Roster, dict[str, bytes]]:
    wanted = dict.fromkeys((*(cell for cell in SUMMARY_CELLS if cell in cells), *look_for))
    if SCHEDULE_CELL in cells:
        wanted[OUTCOME_CELL] = None  # the first run's end creates it, long before the next listing
    if is_semaphore_queue(name):
        wanted[SLOTS_CELL] = None
    values = dict[str, bytes | None]()
    # The drains come first. A queue from before them could show a host as drained and idle although it leads.
    if CONTROL_CELL in wanted:
        values[CONTROL_CELL] = (await context.engine.read_cell(name, CONTROL_CELL)).value
    roster = await context.engine.roster(name)
    for cell in wanted:
        if cell not in values:
            values[cell] = (await context.engine.read_cell(name, cell)).value
    return roster, {cell: value for cell, value in values.items() if value is not None}


def unreadable_page(name: str, cells: Collection[str], error: str) -> ElectionPage:
    code = StatementCode.ENGINE
    row = OverviewRow(name, ElectionKind.ELECTION, "problem", LABELS[code], reason=sentence(error), code=code)
    empty: dict[str, Any] = {key: [] for key in ("candidates", "absent", "terms", "why")}
    return ElectionPage(row, empty, name.casefold(), tuple(cells))


def _unrecorded_end(
    summary: ElectionSummary, records: Sequence[Record], before: Observations, now_ms: int
) -> tuple[int, int] | None:
    if not records or records[-1].ended_ms is not None or records[-1].token == summary.token:
        return None
    if before.unrecorded_end is not None and before.unrecorded_end[0] == records[-1].token:
        return before.unrecorded_end
    return records[-1].token, now_ms


def _with_holder(
    row: OverviewRow,
    queue: Sequence[QueueEntry],
    token: int | None,
    records: tuple[Record, ...],
    values: Mapping[str, bytes],
) -> OverviewRow:
    """A member whose term has ended holds the lock until its work stops."""
    if is_semaphore_queue(row.name):
        return replace(row, waiters=len(queue), slots=slot_count(values.get(SLOTS_CELL)))
    if queue and (row.leader is not None or queue[0].ended):
        since_ms = leads_since_ms(queue[0], token or 0, records)
        return replace(row, leader=queue[0].candidate, since=since_ms, held=1, waiters=len(queue) - 1)
    if records and records[-1].outlasted:
        row = replace(row, since=records[-1].released_ms)
    return replace(row, waiters=len(queue))


async def _read_hosts(context: ClientContext, summary: ElectionSummary, roster: Roster) -> dict[str, bool]:
    """Return for each host whether it works here, or can begin to although it is drained."""
    # The host of a cron job is only in the queue during a run.
    present = (*summary.candidates, *(job.host for job in summary.jobs if job.host))
    working = working_candidates(summary.name, summary.kind, roster)
    working += (one.candidate for one in queue_of(roster) if one.info is None or summary.kind in LOCKS)
    if summary.kind in (ElectionKind.PARTITIONS, ElectionKind.CACHE):  # their nodes need not be candidates
        nodes = await context.engine.roster(f"membership/{summary.name}")
        working += (one.candidate for one in queue_of(nodes))
    return dict.fromkeys(map(host_of, present), False) | dict.fromkeys(map(host_of, working), True)


def _candidate(
    one: Candidate, entry: QueueEntry, control: Control, observations: Observations, *, has_leader: bool
) -> dict[str, Any]:
    host = host_of(one.candidate)
    process = process_of(one.candidate)
    pid = process.removeprefix(host).lstrip("-")
    facts = [
        f"process {pid} on {host}" if pid else "",
        f"priority {one.priority}" if one.priority else "",
        "" if one.eligible else "not eligible",
        "" if one.ours else "from another library",
        *(f"{key}={value}" for key, value in sorted(one.tags.items())),
        one.value.decode(errors="replace") if has_leader else "",
    ]
    return {
        "key": f"{entry.order}/{one.candidate}",
        "name": one.candidate,
        "leads": one.leads and has_leader,
        "host": host,
        "lane": process,
        "ended": one.ended,
        "may_force": may_force(entry, control),
        "waited_since": observations.waiters.get(entry.order),
        "drained": one.drained,
        "drained_as": next((name for name in (host, one.candidate) if name in control.drained), None),
        "facts": [fact[:VALUE_CHARS_MAX] for fact in facts if fact],
    }


def may_force(first: QueueEntry, control: Control) -> bool:
    """Force is the last resort: for work that has been told to stop, or another library's, which can't be told."""
    ask = control.ask
    was_asked = ask is not None and ask.verb == "evict" and (ask.id, ask.order) == (first.id, first.order)
    return was_asked or first.ended is not None or first.info is None


def _terms(
    summary: ElectionSummary,
    records: Sequence[Record],
    unrecorded_end: tuple[int, int] | None,
    values: Mapping[str, bytes],
) -> list[dict[str, Any]]:
    if unrecorded_end is not None:
        last = records[-1]
        closed = replace(last, ended_ms=unrecorded_end[1], ended_after_ms=last.began_ms)
        records = (*records[:-1], closed)
    is_awaited = summary.leader is None and bool(
        summary.candidates or any(job.overdue for job in summary.jobs)
    )

    def is_idle_after(record: Record) -> bool:
        if is_awaited and record is records[-1]:
            return False
        return may_idle(summary.kind, (record,), values)

    return [
        term_of(one, leads=one.token == summary.token and one.ended_ms is None, idle_after=is_idle_after(one))
        for one in records
    ]
