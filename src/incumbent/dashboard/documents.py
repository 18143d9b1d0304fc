"""Reads one election and turns it into the JSON that the page shows."""

from __future__ import annotations

import dataclasses
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import asdict
from typing import Any, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from incumbent.dashboard.terms import term_of
from incumbent.engines.api import Cell, Roster
from incumbent.errors import InvalidInput
from incumbent.leadership.context import ClientContext
from incumbent.leadership.reports.explanation import Statement, StatementCode, describe_run
from incumbent.leadership.reports.leader import Candidate, candidates_of
from incumbent.leadership.reports.scheduled import OUTCOME_CELL, SCHEDULE_CELL, RunOutcome, ScheduledJob
from incumbent.leadership.reports.shares import share_status
from incumbent.leadership.reports.summary import (
    LEADERLESS,
    LOCKS,
    SUMMARY_CELLS,
    ElectionKind,
    ElectionSummary,
    explain_election,
    is_semaphore_queue,
    may_idle,
    summary_of,
)
from incumbent.leadership.state import control as controls
from incumbent.leadership.state import history as histories
from incumbent.leadership.state.control import CONTROL_CELL, Control, drained_names
from incumbent.leadership.state.history import HISTORY_CELL, Record
from incumbent.leadership.state.member_value import candidate_of
from incumbent.leadership.state.names import host_of, is_called, process_of
from incumbent.recipes.cache_ring.node import SLOTS_CELL
from incumbent.recipes.cache_ring.slots import decode_slots
from incumbent.recipes.partitions.admin import read_overview
from incumbent.recipes.standby.lag import read_lag
from incumbent.recipes.standby.status import read_standby_status

CANDIDATES_SHOWN_MAX: Final = 50
VALUE_CHARS_MAX: Final = 200
STATES: Final = ("problem", "warning", "ok", "idle")
"""In the order of the overview."""
LABELS: Final[Mapping[StatementCode, str]] = {
    StatementCode.ENGINE: "Unreadable",
    StatementCode.BLOCKED: "Writes blocked",
    StatementCode.DEGRADED: "Degraded",
    StatementCode.SILENT: "Not renewing",
    StatementCode.OVERDUE: "Overdue",
    StatementCode.STOPPING: "Stopping",
    StatementCode.STUCK: "Stuck",
    StatementCode.FAILED: "Failed",
    StatementCode.FAILING: "Failing",
    StatementCode.UNOWNED: "Keys unowned",
    StatementCode.STALE_KEYS: "Stale list",
}
"""The label of any other problem is "No leader"."""
SILENT_REMEDY: Final = "A waiting candidate takes over when the lease expires. Start one if there is none."
_SHOWN_FOR_LOCKS: Final = (StatementCode.PAUSED, StatementCode.STUCK, StatementCode.DRAINED)
"""The other statements repeat a lock's queue, and call its holder a leader."""


class OverviewRow(msgspec.Struct, frozen=True, gc=False):
    name: str
    kind: str
    state: str  # one of STATES
    label: str
    leader: str | None = None
    since: int | None = None
    candidates: int = 0
    reason: str = ""
    remedy: str = ""
    code: str | None = None  # the StatementCode of the reason


class ElectionPage(NamedTuple):
    row: OverviewRow
    detail: dict[str, Any]
    words: str  # what a search matches
    cells: tuple[str, ...]
    # The token of a term that ended without a record of its end, and when that was first noticed.
    unrecorded_end: tuple[int, int] | None = None


class _SystemView(NamedTuple):
    data: dict[str, Any]
    blocked: str = ""
    degraded: str = ""  # one more failure would block writes
    behind: str = ""  # a replica is down or out of sync


async def read_page(
    context: ClientContext,
    name: str,
    cells: Collection[str],
    look_for: Collection[str],
    unrecorded_end: tuple[int, int] | None,
) -> ElectionPage | None:
    """Returns None if the election has no members or cells. `cells` are known to exist; `look_for` may."""
    engine, now_ms = context.engine, context.environment.wall_ms()
    roster = await engine.roster(name)
    if SCHEDULE_CELL in cells:
        look_for = (*look_for, OUTCOME_CELL)  # the first run's end creates it, long before the next listing
    values = {
        cell: value
        for cell in dict.fromkeys((*(cell for cell in SUMMARY_CELLS if cell in cells), *look_for))
        if (value := (await engine.read_cell(name, cell)).value) is not None
    }
    cells = tuple(sorted({*cells, *values}))
    if not roster.members and not cells:
        return None
    summary = summary_of(name, roster, cells, values, now_ms)
    if summary.problem is not None and summary.problem.code is StatementCode.ENGINE:
        return unreadable_page(name, cells, summary.problem.text)
    control = controls.read(Cell(values.get(CONTROL_CELL), 0))
    records = histories.as_told(histories.read(Cell(values.get(HISTORY_CELL), 0)), now_ms)
    last = records[-1] if records else None
    if last is None or last.ended_ms is not None or last.token == summary.token:
        unrecorded_end = None
    elif unrecorded_end is None or unrecorded_end[0] != last.token:
        unrecorded_end = (last.token, now_ms)
    system = await _read_system(context, summary, roster, control)
    candidates = candidates_of(roster, control, records)[:CANDIDATES_SHOWN_MAX]
    has_leader = summary.kind not in LEADERLESS
    is_explained = summary.kind is not ElectionKind.MEMBERSHIP
    why = explain_election(name, roster, control, records, values, now_ms) if is_explained else ()
    if is_semaphore_queue(name):
        summary = dataclasses.replace(summary, leader=None, token=None, since_ms=None)
        has_leader = False
    if summary.kind in LOCKS:
        why = tuple(statement for statement in why if statement.code in _SHOWN_FOR_LOCKS)
    row = _row(summary, why, system)
    detail = {
        "token": str(summary.token) if summary.token else None,
        "paused": control.paused is not None,
        "candidates": [
            _candidate(one, entry.order, control, has_leader=has_leader)
            for one, entry in zip(candidates, roster.members, strict=False)
        ],
        "absent": [
            drained
            for drained in drained_names(control)
            if not any(is_called(candidate, drained) for candidate in summary.candidates)
        ],
        "terms": _terms(summary, records, unrecorded_end, values),
        "why": [statement.text for statement in why[:CANDIDATES_SHOWN_MAX]],
        "jobs": [_job(job) for job in summary.jobs],
        **system.data,
    }
    words = "\n".join((name, summary.kind, *summary.candidates[:CANDIDATES_SHOWN_MAX])).casefold()
    return ElectionPage(row, detail, words, cells, unrecorded_end)


def unreadable_page(name: str, cells: Collection[str], error: str) -> ElectionPage:
    code = StatementCode.ENGINE
    row = OverviewRow(
        name, ElectionKind.ELECTION, "problem", LABELS[code], reason=_sentence(error), code=code
    )
    empty: dict[str, Any] = {key: [] for key in ("candidates", "absent", "terms", "why", "jobs")}
    return ElectionPage(row, empty, name.casefold(), tuple(cells))


def _row(summary: ElectionSummary, why: Sequence[Statement], system: _SystemView) -> OverviewRow:
    def row(
        state: str, label: str, reason: str = "", remedy: str = "", code: str | None = None
    ) -> OverviewRow:
        count = len(summary.candidates)
        return OverviewRow(
            summary.name,
            summary.kind,
            state,
            label,
            summary.leader,
            summary.since_ms,
            count,
            reason,
            remedy,
            code,
        )

    problem = summary.problem
    if system.blocked or (system.degraded and problem is None):
        code = StatementCode.BLOCKED if system.blocked else StatementCode.DEGRADED
        reason, _, remedy = _sentence(system.blocked or system.degraded).partition(". ")
        return row("problem", LABELS[code], _sentence(reason), remedy, code)
    if problem is not None:
        state = "warning" if problem.code is StatementCode.STOPPING else "problem"
        vacant = "No workers" if summary.kind is ElectionKind.SHARE else "No leader"
        return row(state, LABELS.get(problem.code, vacant), *_reason_and_remedy(problem), problem.code)
    if paused := next((statement for statement in why if statement.code is StatementCode.PAUSED), None):
        return row("warning", "Paused", *_reason_and_remedy(paused), paused.code)
    if system.behind:
        return row("warning", "Out of sync", _sentence(system.behind))
    if is_semaphore_queue(summary.name) and summary.candidates:
        return row("ok", "Waiting")
    if summary.kind in LOCKS:
        return row("ok", "Held") if summary.candidates else row("idle", "Free")
    if summary.candidates:
        return row("ok", "Active" if summary.leader is None else "Leading")
    return row("idle", "Idle")


def _reason_and_remedy(statement: Statement) -> tuple[str, str]:
    """The last of a statement's sentences says what to do."""
    if statement.code is StatementCode.SILENT:
        return statement.text, SILENT_REMEDY
    reason, stop, remedy = statement.text.rpartition(". ")
    return (f"{reason}.", remedy) if stop else (statement.text, "")


def _sentence(text: str) -> str:
    return f"{text[:1].upper()}{text[1:].removesuffix('.')}."


def _candidate(one: Candidate, order: int, control: Control, *, has_leader: bool) -> dict[str, Any]:
    host = host_of(one.candidate)
    pid = process_of(one.candidate).removeprefix(host).lstrip("-")
    facts = [
        f"process {pid} on {host}" if pid else "",
        f"priority {one.priority}" if one.priority else "",
        "" if one.eligible else "not eligible",
        "" if one.ours else "from another library",
        *(f"{key}={value}" for key, value in sorted(one.tags.items())),
        one.value.decode(errors="replace") if has_leader else "",
    ]
    return {
        "key": f"{order}/{one.candidate}",
        "name": one.candidate,
        "leads": one.leads and has_leader,
        "host": host,
        "ended": one.ended,
        "drained": one.drained,
        "drained_as": next((name for name in (host, one.candidate) if name in control.drained), None),
        "facts": [fact[:VALUE_CHARS_MAX] for fact in facts if fact],
    }


def _job(job: ScheduledJob) -> dict[str, Any]:
    data = asdict(job) | {"failure": job.error and describe_run(job), "description": describe_run(job)}
    if job.outcome == RunOutcome.RUNNING:
        data["duration_ms"] = None  # it would change the page at every read; the browser shows the run's age
    return data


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


async def _read_system(
    context: ClientContext, summary: ElectionSummary, roster: Roster, control: Control
) -> _SystemView:
    if summary.kind is ElectionKind.SHARE:
        return _SystemView({"share": share_status(summary.name, roster, control).as_data()})
    try:
        if summary.kind is ElectionKind.PARTITIONS:
            return await _partitions(context, summary.name)
        if summary.kind is ElectionKind.CACHE:
            return await _slots(context, summary.name)
        if summary.kind is ElectionKind.STANDBY:
            return await _standby(context, summary, roster)
    except InvalidInput:  # a program may use these names for something else
        pass
    return _SystemView({})


async def _partitions(context: ClientContext, name: str) -> _SystemView:
    found = await read_overview(context, name)
    if found is None:
        return _SystemView({})
    short = sum(one.count for one in found.sets if len(one.in_sync) < len(one.replicas))
    return _SystemView(
        {"partitions": asdict(found)},
        f"writes are blocked in {found.blocked} partitions: {found.problem}" if found.blocked else "",
        found.degraded,
        f"{short} of {found.count} partitions have a replica that is down or out of sync" if short else "",
    )


async def _slots(context: ClientContext, name: str) -> _SystemView:
    value = (await context.engine.read_cell(name, SLOTS_CELL)).value
    if value is None:
        return _SystemView({})
    view = decode_slots(value)
    # The view is out of date if no node is left to coordinate.
    up = set(map(candidate_of, (await context.engine.roster(f"membership/{name}")).members))
    owned = Counter(one.node for one in view.owners)
    nodes = [
        {"name": node.name, "address": node.address, "slots": owned[node.id], "up": node.name in up}
        for node in sorted(view.nodes.values(), key=lambda node: node.name)
    ]
    moving = sum(bool(one.next) for one in view.owners)
    return _SystemView({"slots": {"total": len(view.owners), "moving": moving, "nodes": nodes}})


async def _standby(context: ClientContext, summary: ElectionSummary, roster: Roster) -> _SystemView:
    found = await read_standby_status(context.engine, summary.name)
    if found is None:
        return _SystemView({})
    lag = await read_lag(context.engine, summary.name, roster.token)
    in_sync = set(found.in_sync)
    behind = sorted({*lag, *found.missing} - in_sync)
    lag |= dict.fromkeys(in_sync, 0)  # they have every committed record
    replicas = [
        {
            "name": name,
            "active": name == summary.leader,
            "in_sync": name in in_sync,
            "up": name in summary.candidates,
            "lag": lag.get(name),
        }
        for name in sorted({*summary.candidates, *lag, *behind})
    ]
    return _SystemView(
        {"standby": {"minimum": found.minimum, "replicas": replicas}},
        f"writes are blocked: {found.blocked}" if found.blocked else "",
        found.degraded,
        f"these replicas are down or out of sync: {', '.join(behind)}" if behind else "",
    )
