"""Reads one election and turns it into the JSON that the page shows."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import asdict
from itertools import zip_longest
from typing import Any, Final, NamedTuple

import msgspec

from incumbent.engines.api import Cell, Roster
from incumbent.errors import InvalidInput
from incumbent.leadership.context import ClientContext
from incumbent.leadership.rules import control as controls
from incumbent.leadership.rules import history as histories
from incumbent.leadership.rules.control import CONTROL_CELL
from incumbent.leadership.rules.explanation import Statement, StatementCode, explain
from incumbent.leadership.rules.history import HISTORY_CELL, WRITTEN_BY_SUCCESSOR, Record
from incumbent.leadership.rules.leader import Candidate, candidates_of
from incumbent.leadership.rules.member_value import candidate_of
from incumbent.leadership.rules.preference import queue_of
from incumbent.leadership.rules.summary import SUMMARY_CELLS, ElectionKind, ElectionSummary, summary_of
from incumbent.recipes.cache_ring.node import SLOTS_CELL
from incumbent.recipes.cache_ring.slots import decode_slots
from incumbent.recipes.partitions.admin import read_overview
from incumbent.recipes.standby.lag import read_lag
from incumbent.recipes.standby.status import read_standby_status

CANDIDATES_SHOWN_MAX: Final = 50
VALUE_CHARS_MAX: Final = 200
SKEW_MS: Final = 100
"""Recorded terms may overlap by this much merely because clocks differ."""
STATES: Final = ("problem", "warning", "ok", "idle")
"""In the order of the overview."""
LABELS: Final[Mapping[StatementCode, str]] = {
    StatementCode.ENGINE: "Unreadable",
    StatementCode.BLOCKED: "Writes blocked",
    StatementCode.SILENT: "Leader silent",
    StatementCode.OVERDUE: "Overdue",
}
REMEDIES: Final[Mapping[StatementCode, str]] = {
    StatementCode.NO_CANDIDATES: "Start a candidate. If this election is no longer used, remove it with `incumbent prune`.",
    StatementCode.NOBODY_MAY: "Allow a candidate to lead with `incumbent undrain`, or start an eligible one.",
    StatementCode.PAUSED: "End the pause with `incumbent resume`.",
    StatementCode.NO_PROOF: "If this lasts, check the engine with `incumbent doctor`.",
    StatementCode.SILENT: "A waiting candidate takes over when the lease expires. Start one if there is none.",
    StatementCode.OVERDUE: "Check that the scheduler is running, and that its last run has finished.",
}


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
    degraded: str = ""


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
    system = await _read_system(context, summary, roster)
    candidates = candidates_of(roster, control, records)[:CANDIDATES_SHOWN_MAX]
    has_leader = summary.kind is not ElectionKind.MEMBERSHIP
    why = explain(queue_of(roster), roster.token, control, records) if has_leader else ()
    detail = {
        "token": str(summary.token) if summary.token else None,
        "paused": control.paused is not None,
        "candidates": [
            _candidate(one, entry.order, has_leader=has_leader)
            for one, entry in zip(candidates, roster.members, strict=False)
        ],
        "absent": [drained for drained in control.drained if drained not in summary.candidates],
        "terms": list(_terms(records, summary.token, unrecorded_end)),
        "why": [statement.text for statement in why[:CANDIDATES_SHOWN_MAX]],
        "jobs": summary.jobs,
        **system.data,
    }
    words = "\n".join((name, summary.kind, *summary.candidates[:CANDIDATES_SHOWN_MAX])).casefold()
    return ElectionPage(_row(summary, why, system), detail, words, cells, unrecorded_end)


def unreadable_page(name: str, cells: Collection[str], error: str) -> ElectionPage:
    row = OverviewRow(name, ElectionKind.ELECTION, "problem", LABELS[StatementCode.ENGINE], reason=error)
    empty: dict[str, Any] = {key: [] for key in ("candidates", "absent", "terms", "why", "jobs")}
    return ElectionPage(row, empty, name.casefold(), tuple(cells))


def _row(summary: ElectionSummary, why: Sequence[Statement], system: _SystemView) -> OverviewRow:
    problem = Statement(StatementCode.BLOCKED, system.blocked) if system.blocked else summary.problem
    paused = next((statement for statement in why if statement.code is StatementCode.PAUSED), None)
    if problem is not None:
        state, label = "problem", LABELS.get(problem.code, "No leader")
    elif paused is not None:
        state, label, problem = "warning", "Paused", paused
    elif system.degraded:
        state, label, problem = "warning", "Degraded", Statement(StatementCode.BLOCKED, system.degraded)
    elif summary.kind in (ElectionKind.LOCK, ElectionKind.SEMAPHORE):
        state, label = ("ok", "Held") if summary.candidates else ("idle", "Free")
    elif summary.candidates:
        state, label = "ok", "Active" if summary.leader is None else "Leading"
    else:
        state, label = "idle", "Idle"
    reason, remedy = ("", "") if problem is None else (problem.text, REMEDIES.get(problem.code, ""))
    count = len(summary.candidates)
    return OverviewRow(
        summary.name, summary.kind, state, label, summary.leader, summary.since_ms, count, reason, remedy
    )


def _candidate(one: Candidate, order: int, *, has_leader: bool) -> dict[str, Any]:
    facts = [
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
        "drained": one.drained,
        "facts": [fact[:VALUE_CHARS_MAX] for fact in facts if fact],
    }


def _terms(
    records: Sequence[Record], leading: int | None, unrecorded_end: tuple[int, int] | None
) -> Iterator[dict[str, Any]]:
    gap_known = True
    for record, successor in zip_longest(records, records[1:]):
        ended_ms, estimated = record.ended_ms, record.reason in (None, *WRITTEN_BY_SUCCESSOR)
        if ended_ms is None and unrecorded_end is not None and unrecorded_end[0] == record.token:
            ended_ms = unrecorded_end[1]
        # A paused leader records its end when it wakes up, but its lease was over before the next term began.
        late_ms = 0 if successor is None or ended_ms is None else ended_ms - successor.began_ms
        yield {
            "token": str(record.token),  # JavaScript's numbers lose digits above 2**53
            "candidate": record.candidate,
            "began": record.began_ms,
            "ended": max(record.began_ms, successor.began_ms) if late_ms > 0 else ended_ms,
            "estimated": estimated or late_ms > SKEW_MS,
            "reason": record.reason,
            "gap": record.gap_ms if gap_known else None,
            "leads": record.token == leading and record.ended_ms is None,
        }
        gap_known = late_ms <= SKEW_MS


async def _read_system(context: ClientContext, summary: ElectionSummary, roster: Roster) -> _SystemView:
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
        f"{short} of {found.count} partitions have a replica that is out of sync" if short else "",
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
    behind = [name for name in lag if name not in found.in_sync]
    lag |= dict.fromkeys(found.in_sync, 0)  # they have every committed record
    replicas = [
        {
            "name": name,
            "active": name == summary.leader,
            "in_sync": name in found.in_sync,
            "lag": lag.get(name),
        }
        for name in sorted({*summary.candidates, *lag})
    ]
    return _SystemView(
        {"standby": {"minimum": found.minimum, "replicas": replicas}},
        f"writes are blocked: {found.blocked}" if found.blocked else "",
        f"replicas out of sync: {', '.join(behind)}" if behind else "",
    )
