"""PURE. The rows of the lists: the state of an election, a lock or a job, and the words for it."""

from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from incumbent.leadership.reports.explanation import Statement, StatementCode, describe_run, evict_command
from incumbent.leadership.reports.host_roles import has_running_jobs
from incumbent.leadership.reports.scheduled import RunOutcome, ScheduledJob
from incumbent.leadership.reports.summary import LOCKS, ElectionKind, ElectionSummary, is_semaphore_queue

STATES: Final = ("problem", "warning", "running", "ok", "idle")
"""In the order of the lists."""
TROUBLES: Final = ("problem", "warning")
LONG_HOLD_MS: Final = 60_000
"""A lock that has been held this long is a warning while others wait for it."""
LABELS: Final[Mapping[StatementCode, str]] = {
    StatementCode.ENGINE: "Unreadable",
    StatementCode.BLOCKED: "Writes blocked",
    StatementCode.DEGRADED: "Degraded",
    StatementCode.SILENT: "Not renewing",
    StatementCode.OVERDUE: "Overdue",
    StatementCode.SLOW: "Running long",
    StatementCode.STOPPING: "Stopping",
    StatementCode.STUCK: "Stuck",
    StatementCode.FAILED: "Failed",
    StatementCode.FAILING: "Failing",
    StatementCode.UNOWNED: "Keys unowned",
    StatementCode.STALE_KEYS: "Stale list",
    StatementCode.WAITING: "Engine waits",
}
VACANT_LABELS: Final[Mapping[ElectionKind, str]] = {
    ElectionKind.SHARE: "No workers",
    **dict.fromkeys(LOCKS, "Blocked"),
}
"""For any other problem. The remaining kinds have "No leader"."""
OUTCOME_LABELS: Final[Mapping[str | None, str]] = {
    RunOutcome.INTERRUPTED: "Interrupted",
    RunOutcome.SKIPPED: "Skipped",
    RunOutcome.UNKNOWN: "End unknown",
    RunOutcome.RUNNING: "Running",
}
"""For a job with an error. The remaining outcomes have "Failed"."""
SILENT_REMEDY: Final = "A waiting candidate takes over when the lease expires. Start one if there is none."
WAITING_REASON: Final = "The engine may have lost leases, so no term starts until they have expired."
"""Unlike the statement, it has no countdown, which would be out of date between two reads."""
_WARNINGS: Final = (StatementCode.STOPPING, StatementCode.SLOW)
_ABOUT_ONE_JOB: Final = (StatementCode.FAILED, StatementCode.OVERDUE, StatementCode.SLOW)


class SystemView(NamedTuple):
    data: dict[str, Any]
    blocked: str = ""
    degraded: str = ""  # one more failure would block writes
    behind: str = ""  # a replica is down or out of sync


class OverviewRow(msgspec.Struct, frozen=True, gc=False):
    name: str
    kind: str
    state: str  # one of STATES
    label: str
    leader: str | None = None  # a lock's holder stays here for as long as its work blocks the others
    since: int | None = None
    candidates: int = 0
    reason: str = ""
    remedy: str = ""
    code: str | None = None  # the StatementCode of the reason
    command: str = ""  # the part of the remedy to copy, if it contains users' names
    running_since: int | None = None  # of its oldest run that is going
    waiters: int = 0  # this and the following fields are for locks and semaphores
    waited_since: int | None = None  # when the dashboard first saw the longest waiter
    held: int = 0
    slots: int | None = None


class JobRow(msgspec.Struct, frozen=True, gc=False):
    name: str  # the election's
    job: str
    state: str
    label: str
    reason: str = ""
    remedy: str = ""
    command: str = ""
    outcome: str | None = None
    host: str | None = None
    last_run: int | None = None  # when it ended or, if that is unknown, when it was due
    took: int | None = None  # of the last run that has ended
    running_since: int | None = None
    next_run: int | None = None


def election_row(summary: ElectionSummary, why: Sequence[Statement], system: SystemView) -> OverviewRow:
    row = OverviewRow(
        summary.name, summary.kind, "idle", "Idle", summary.leader, summary.since_ms, len(summary.candidates)
    )
    began = [job.began_ms for job in summary.jobs if job.outcome == RunOutcome.RUNNING and job.began_ms]
    row = replace(row, running_since=min(began, default=None))
    problem = summary.problem
    if system.blocked or (system.degraded and problem is None):
        code = StatementCode.BLOCKED if system.blocked else StatementCode.DEGRADED
        reason, _, remedy = sentence(system.blocked or system.degraded).partition(". ")
        return replace(
            row, state="problem", label=LABELS[code], reason=sentence(reason), remedy=remedy, code=code
        )
    if problem is not None:
        state = "warning" if problem.code in _WARNINGS else "problem"
        return _explained(replace(row, state=state, label=_problem_label(summary, problem)), summary, problem)
    if paused := next((statement for statement in why if statement.code is StatementCode.PAUSED), None):
        return _explained(replace(row, state="warning", label="Paused"), summary, paused)
    if system.behind:
        return replace(row, state="warning", label="Out of sync", reason=sentence(system.behind))
    if any(job.outcome == RunOutcome.RUNNING for job in summary.jobs):
        return replace(row, state="running", label="Running")
    if summary.candidates and has_running_jobs(summary.name):
        return replace(row, state="running", label="Running")
    if not summary.candidates:
        return replace(row, label="Free") if summary.kind in LOCKS else row
    if summary.kind in LOCKS:
        return replace(row, state="ok", label="Waiting" if is_semaphore_queue(summary.name) else "Held")
    return replace(row, state="ok", label="Active" if summary.leader is None else "Leading")


def _problem_label(summary: ElectionSummary, problem: Statement) -> str:
    labels = {_judged(job)[1] for job in summary.jobs if job.error}
    if problem.code is StatementCode.FAILED and len(labels) == 1:
        return labels.pop()
    return LABELS.get(problem.code) or VACANT_LABELS.get(summary.kind, "No leader")


def _explained(row: OverviewRow, summary: ElectionSummary, statement: Statement) -> OverviewRow:
    """The last of a statement's sentences says what to do."""
    row = replace(row, code=statement.code)
    text = statement.text
    if statement.code is StatementCode.SILENT:
        return replace(row, reason=text, remedy=SILENT_REMEDY)
    if statement.code is StatementCode.WAITING:
        return replace(row, reason=WAITING_REASON)
    end = len(text)
    if statement.code is StatementCode.STUCK and summary.kind is not ElectionKind.SHARE:
        row = replace(row, command=evict_command(summary.name, summary.candidates[0]))
        end = text.rfind(row.command)  # the names in it may contain a full stop
    stop = text.rfind(". ", 0, end)
    if stop < 0:
        return replace(row, reason=text)
    return replace(row, reason=text[: stop + 1], remedy=text[stop + 2 :])


def warn_of_long_hold(row: OverviewRow, since_ms: int | None, now_ms: int, reason: str) -> OverviewRow:
    if row.state != "ok" or not row.waiters or since_ms is None or now_ms - since_ms < LONG_HOLD_MS:
        return row
    remedy = "If that work hangs, end its process, or free the lock from its page."
    return replace(row, state="warning", label="Held long", reason=reason, remedy=remedy)


def job_rows(summary: ElectionSummary, election: OverviewRow) -> tuple[JobRow, ...]:
    """A trouble of the whole election, such as a pause, is that of each job that has no worse one."""
    rows = [_job_row(summary.name, job) for job in summary.jobs]
    if not rows and summary.kind is ElectionKind.SCHEDULE:
        rows = [JobRow(summary.name, "", "idle", "No run yet")]
    if election.state not in TROUBLES or (summary.jobs and election.code in _ABOUT_ONE_JOB):
        return tuple(rows)
    return tuple(_inherited(row, election) for row in rows)


def _inherited(row: JobRow, election: OverviewRow) -> JobRow:
    if STATES.index(row.state) < STATES.index(election.state):
        return row
    return replace(
        row,
        state=election.state,
        label=election.label,
        reason=election.reason,
        remedy=election.remedy,
        command=election.command,
    )


def _job_row(election: str, job: ScheduledJob) -> JobRow:
    state, label, reason = _judged(job)
    row = JobRow(election, job.name, state, label, reason, outcome=job.outcome, host=job.host)
    row = replace(row, next_run=job.next_run_ms)
    if job.outcome == RunOutcome.RUNNING:
        return replace(row, running_since=job.began_ms, took=job.previous_duration_ms)
    if job.began_ms is None or job.duration_ms is None:
        return replace(row, last_run=job.last_run_ms, took=job.duration_ms)
    return replace(row, last_run=job.began_ms + job.duration_ms, took=job.duration_ms)


def _judged(job: ScheduledJob) -> tuple[str, str, str]:
    """Return the state, its label and the reason. Only a run that has returned is healthy."""
    told = f"The last run {describe_run(job)}."
    if job.slow:
        return "problem" if job.error else "warning", LABELS[StatementCode.SLOW], told
    if job.error:
        return "problem", OUTCOME_LABELS.get(job.outcome, "Failed"), told
    if job.overdue:
        return "problem", LABELS[StatementCode.OVERDUE], "The next run should have started by now."
    if job.outcome == RunOutcome.RUNNING:
        return "running", "Running", ""
    if job.outcome == RunOutcome.SUCCEEDED:
        return "ok", "Succeeded", ""
    if job.outcome is not None:  # it is never due again, so nothing would clear a problem
        return "idle", OUTCOME_LABELS.get(job.outcome, "Failed"), ""
    if job.last_run_ms is None:
        return "idle", "No run yet", ""
    return ("idle", "Unknown", "") if job.overdue is None else ("ok", "On time", "")


def sentence(text: str) -> str:
    return f"{text[:1].upper()}{text[1:].removesuffix('.')}."
