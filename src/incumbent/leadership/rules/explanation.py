"""PURE. Explains why there is no leader, or why this one: sentences for people, stable codes for programs."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from enum import StrEnum
from typing import NamedTuple

from incumbent.leadership.rules.control import Control
from incumbent.leadership.rules.history import NOT_KNOWN, Record, is_open
from incumbent.leadership.rules.leader import find_leader
from incumbent.leadership.rules.preference import DecisionReason, QueueEntry, named, obstacle


class StatementCode(StrEnum):
    """The `code` of a `Statement`. The values are stable, and the API overview explains each one."""

    LEADS = "leads"  # there is a leader
    STARTING = "starting"  # a candidate is first and has not written yet that it leads
    NO_CANDIDATES = "no_candidates"  # the queue is empty
    NOBODY_MAY = "nobody_may"  # all candidates are drained or not eligible
    PAUSED = "paused"
    NO_PROOF = "no_proof"  # the engine gives the first candidate no token: it does not lead yet, or the engine was restored
    DRAINED = "drained"  # a candidate is drained
    INELIGIBLE = "ineligible"  # a candidate is not eligible
    FOREIGN = "foreign"  # another library's candidate, which obeys no request
    NAMED = "named"  # the candidate that was named to lead next
    NEXT = "next"  # the candidate that would lead next
    ENGINE = "engine"  # what the engine reports of itself
    BLOCKED = "blocked"  # the replicas that this election coordinates accept no writes
    SILENT = "silent"  # the leader has stopped renewing, and its session has not been ended yet
    OVERDUE = "overdue"  # scheduled work has not run although it was due
    LAST = "last"  # how the last leadership ended


class Statement(NamedTuple):
    """One part of the explanation that `Operations.why` returns."""

    code: StatementCode
    """A stable code for programs."""
    text: str
    """A sentence for people."""


def explain(
    queue: Sequence[QueueEntry], token: int | None, control: Control, records: tuple[Record, ...]
) -> tuple[Statement, ...]:
    """Return the statements, the most important first. `token` is the first member's, None if it may not claim."""
    return tuple(_statements(queue, token, control, records))


def _statements(
    queue: Sequence[QueueEntry], token: int | None, control: Control, records: tuple[Record, ...]
) -> Iterator[Statement]:
    leader = find_leader(queue, token, control, records)
    if leader is not None:
        yield from _why_this_one(leader, token or 0, records)
    elif not queue:
        yield Statement(
            StatementCode.NO_CANDIDATES,
            "nobody leads: there is no candidate; a process that cannot join the queue says why in its log",
        )
    elif token is None and control.paused is None and obstacle(queue[0], control) is None:
        yield Statement(
            StatementCode.NO_PROOF,
            f"nobody leads: {queue[0].candidate} is first, and the engine gives it no token: it is about to lead, or the "
            "engine was restored since it joined",
        )
    elif control.paused is None:
        yield Statement(
            StatementCode.NOBODY_MAY,
            f"nobody leads: {queue[0].candidate} is first and may not lead",
        )
    if control.paused is not None:
        nobody = "nobody leads: " if leader is None and queue else ""
        said = ": " + control.paused.why if control.paused.why else ""
        by = f" by {control.paused.by}" if control.paused.by else ""
        stays = "the leader goes on, and no other one begins" if leader else "no candidate begins to lead"
        yield Statement(
            StatementCode.PAUSED, f"{nobody}the election is paused{by}{said}; {stays} until it is resumed"
        )
    for one in queue:
        yield from _about(one, control)
    chosen = named(queue, control.successor, control)
    if chosen is not None:
        yield Statement(StatementCode.NAMED, f"{chosen.candidate} was named to lead next")
    following = next((q for q in queue if q != leader and obstacle(q, control) is None), None)
    if leader is not None and following is not None and control.paused is None:
        yield Statement(StatementCode.NEXT, f"{following.candidate} follows when {leader.candidate} ends")
    if leader is None and records and records[-1].reason is not None:
        yield Statement(StatementCode.LAST, f"the last leader was {_ended(records[-1])}")


def _why_this_one(leader: QueueEntry, token: int, records: tuple[Record, ...]) -> Iterator[Statement]:
    if leader.info is None:
        yield Statement(
            StatementCode.LEADS,
            f"{leader.candidate} leads{f' with token {token}' if token else ''}: it is first, and another library's candidate",
        )
    elif records and not is_open(records, token):
        yield Statement(
            StatementCode.STARTING,
            f"{leader.candidate} leads with token {token}, or is about to: "
            "it is first, and has not written into the history that it began",
        )
    else:
        yield Statement(
            StatementCode.LEADS,
            f"{leader.candidate} leads with token {token}: of all candidates, it joined first",
        )
    before = next((r for r in reversed(records) if not token or r.token < token), None)
    if before is not None:
        yield Statement(StatementCode.LAST, f"the leader before it was {_ended(before)}")


def _about(one: QueueEntry, control: Control) -> Iterator[Statement]:
    if one.info is None:
        yield Statement(
            StatementCode.FOREIGN,
            f"{one.candidate} is another library's candidate and obeys no request",
        )
    match obstacle(one, control):
        case DecisionReason.DRAINED:
            yield Statement(
                StatementCode.DRAINED,
                f"{one.candidate} is drained: it does not lead until an operator undrains it",
            )
        case DecisionReason.INELIGIBLE:
            yield Statement(
                StatementCode.INELIGIBLE, f"{one.candidate} is not eligible, by its own `eligible`"
            )
        case _:
            pass


def _ended(record: Record) -> str:
    match record.reason:
        case None:
            how = "which has not written yet why it ended"
        case reason if reason == NOT_KNOWN:
            how = "which ended without saying why"
        case reason:
            how = f"which ended: {reason}"
    return f"{record.candidate} (token {record.token}), {how}"
