"""PURE. Summarizes one election from its members and cells: its kind, its leader, and any problem."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from enum import StrEnum
from typing import Final

from incumbent._public import public
from incumbent.engines.api import Cell, Roster
from incumbent.errors import EngineError
from incumbent.leadership.reports.explanation import Statement, StatementCode, explain
from incumbent.leadership.reports.leader import leader_of
from incumbent.leadership.reports.scheduled import (
    ONCE_PER_CELL,
    RUN_CELLS,
    QueueHead,
    ScheduledJob,
    read_jobs,
)
from incumbent.leadership.reports.shares import share_status
from incumbent.leadership.state import control as controls
from incumbent.leadership.state import history as histories
from incumbent.leadership.state.control import CONTROL_CELL, NOTHING_SAID, Control, Paused
from incumbent.leadership.state.history import HISTORY_CELL, Record
from incumbent.leadership.state.queue import QueueEntry, queue_of
from incumbent.leadership.state.shares import SHARE_PREFIX, is_key, is_share


@public("incumbent")
class ElectionKind(StrEnum):
    """What an election is used for. The values are stable."""

    ELECTION = "election"
    LOCK = "lock"
    SEMAPHORE = "semaphore"
    SCHEDULE = "schedule"
    MEMBERSHIP = "membership"
    RING = "ring"
    CACHE = "cache"
    PARTITIONS = "partitions"
    STANDBY = "standby"
    SHARE = "share"


KIND_BY_PREFIX: Final[Mapping[str, ElectionKind]] = {
    "lock/": ElectionKind.LOCK,
    "semaphore/": ElectionKind.SEMAPHORE,
    "schedule/": ElectionKind.SCHEDULE,
    "membership/": ElectionKind.MEMBERSHIP,
    "standby/": ElectionKind.STANDBY,
    SHARE_PREFIX: ElectionKind.SHARE,
}
KIND_BY_CELL: Final[Mapping[str, ElectionKind]] = {
    "partitions": ElectionKind.PARTITIONS,
    "slots": ElectionKind.CACHE,
    "ring": ElectionKind.RING,
    **dict.fromkeys(RUN_CELLS, ElectionKind.SCHEDULE),
}
SUMMARY_CELLS: Final = (CONTROL_CELL, HISTORY_CELL, *RUN_CELLS)
"""The cells whose values a summary needs. Of the others it only needs the names."""
LOCKS: Final = (ElectionKind.LOCK, ElectionKind.SEMAPHORE)
LEADERLESS: Final = (ElectionKind.MEMBERSHIP, ElectionKind.SHARE)
_OFTEN_EMPTY: Final = (*LOCKS, ElectionKind.MEMBERSHIP)
FAILURES: Final = (StatementCode.FAILED, StatementCode.FAILING, StatementCode.OVERDUE, StatementCode.SLOW)
"""The problems that an election can have while it has a leader, or needs none."""


@public("incumbent")
@dataclass(frozen=True, slots=True, kw_only=True)
class ElectionSummary:
    """A snapshot of one election, as returned by `Cluster.elections`."""

    name: str
    """The full name. For example, the lock ``a`` is ``lock/a``."""
    kind: ElectionKind  #: What the election is used for.
    leader: str | None
    """The leader's name, or None. A membership or a share never has a leader."""
    token: int | None
    """The leader's token, or 0 if it is another library's candidate."""
    since_ms: int | None
    """When the current term began or, without a leader, when the last one ended.

    This is in wall-clock milliseconds since 1970, or None if unknown. A lock without a history shows it
    once it has been held for a second.
    """
    candidates: tuple[str, ...]
    """The candidates' names in queue order, including the leader."""
    paused: Paused | None  #: An operator's pause, or None.
    problem: Statement | None  #: What is wrong, or None.
    jobs: tuple[ScheduledJob, ...] = ()  #: A `ScheduledJob` for each scheduled job.


def kind_of(name: str, cells: Collection[str]) -> ElectionKind:
    has_history = HISTORY_CELL in cells
    if is_key(name, has_history=has_history):
        return ElectionKind.LOCK
    prefix = name[: name.find("/") + 1]
    if prefix == SHARE_PREFIX and has_history:
        prefix = ""
    by_cell = (kind for cell, kind in KIND_BY_CELL.items() if cell in cells)
    return KIND_BY_PREFIX.get(prefix) or next(by_cell, ElectionKind.ELECTION)


def is_semaphore_queue(name: str) -> bool:
    """Return whether this group has a semaphore's waiters. Its first member holds nothing."""
    return name.startswith("semaphore/") and name.removeprefix("semaphore/").endswith("/queue")


def summary_of(
    name: str, roster: Roster, cells: Collection[str], values: Mapping[str, bytes], now_ms: int
) -> ElectionSummary:
    """`cells` names all cells of the election, and `values` has the contents of its SUMMARY_CELLS."""
    kind, queue = kind_of(name, cells), queue_of(roster)
    control, unreadable = NOTHING_SAID, None
    records: tuple[Record, ...] = ()
    try:
        control = controls.read(Cell(values.get(CONTROL_CELL), 0))
        records = histories.as_told(histories.read(Cell(values.get(HISTORY_CELL), 0)), now_ms)
    except EngineError as error:
        unreadable = Statement(StatementCode.ENGINE, str(error))
    leader = None if kind in LEADERLESS else leader_of(roster, control, records)
    if leader is not None:
        since_ms = leads_since_ms(queue[0], leader.token, records)
    else:
        since_ms = records[-1].ended_ms if records else None
    jobs = jobs_of(roster, records, values, now_ms)
    statements = () if kind in LEADERLESS else _explain(name, roster, control, records, values, jobs, now_ms)
    is_expected = bool(records) or roster.wait_s > 0  # the history may have been lost
    if kind is ElectionKind.SHARE:
        problem = next(iter(share_status(name, roster, control).problems), None)
    elif leader is not None and roster.members[0].expires_in is not None:
        problem = Statement(
            StatementCode.SILENT, f"{leader.candidate} has stopped renewing its lease, and may be dead."
        )
    elif leader is None and (queue or (is_expected and not may_idle(kind, records, values))):
        problem = next(iter(statements), None)
    else:
        problem = next((one for one in statements if one.code in FAILURES), None)
    return ElectionSummary(
        name=name,
        kind=kind,
        leader=None if leader is None else leader.candidate,
        token=None if leader is None else leader.token,
        since_ms=since_ms,
        candidates=tuple(one.candidate for one in queue),
        paused=control.paused,
        problem=unreadable or problem,
        jobs=jobs,
    )


def leads_since_ms(leader: QueueEntry, token: int, records: tuple[Record, ...]) -> int | None:
    # The member comes first, because a lock's record may begin only when an operator first used a command on it.
    if leader.info is not None and leader.info.since_ms is not None:
        return leader.info.since_ms
    return next((record.began_ms for record in records if record.token == token), None)


def explain_election(
    name: str,
    roster: Roster,
    control: Control,
    records: tuple[Record, ...],
    values: Mapping[str, bytes],
    now_ms: int,
) -> tuple[Statement, ...]:
    """Return what `incumbent why` shows. `records` is from `as_told`, and `values` has the RUN_CELLS that exist."""
    if is_share(name, has_history=bool(records)):
        return tuple(share_status(name, roster, control).statements())
    jobs = jobs_of(roster, records, values, now_ms)
    return _explain(name, roster, control, records, values, jobs, now_ms)


def _explain(
    name: str,
    roster: Roster,
    control: Control,
    records: tuple[Record, ...],
    values: Mapping[str, bytes],
    jobs: tuple[ScheduledJob, ...],
    now_ms: int,
) -> tuple[Statement, ...]:
    kind = kind_of(name, (*values, HISTORY_CELL) if records else values)
    queue = queue_of(roster)
    held_since_ms = None
    if queue and kind in LOCKS and not is_semaphore_queue(name):
        held_since_ms = leads_since_ms(queue[0], roster.token or 0, records)
    return explain(
        queue,
        roster.token,
        control,
        records,
        election=name,
        now_ms=now_ms,
        jobs=jobs,
        may_idle=may_idle(kind, records, values),
        is_lock=kind in _OFTEN_EMPTY,
        held_since_ms=held_since_ms,
        wait_s=roster.wait_s,
    )


def may_idle(kind: ElectionKind, records: tuple[Record, ...], values: Mapping[str, bytes]) -> bool:
    """Return whether having no candidates is normal: for a lock, a cron job, and a one-off job that succeeded."""
    has_finished = kind is ElectionKind.ELECTION and bool(records) and records[-1].idle_after
    return kind in _OFTEN_EMPTY or ONCE_PER_CELL in values or has_finished


def jobs_of(
    roster: Roster, records: tuple[Record, ...], values: Mapping[str, bytes], now_ms: int
) -> tuple[ScheduledJob, ...]:
    """Takes the arguments of `explain_election`."""
    head = None
    if roster.token is not None and roster.members[0].expires_in is None:
        head = QueueHead(roster.token, queue_of(roster)[0].candidate)
    return read_jobs(values, records, now_ms, head)
