"""Turns the records of an election's history into the terms that the timeline draws."""

from typing import Any

from incumbent.leadership.reports.explanation import describe_end
from incumbent.leadership.state.history import Record
from incumbent.leadership.state.names import host_of, process_of


def term_of(record: Record, *, leads: bool, idle_after: bool) -> dict[str, Any]:
    """`idle_after` means that it is normal to have no leader after this term."""
    return {
        "token": str(record.token),  # JavaScript's numbers lose digits above 2**53
        "candidate": record.candidate,
        "lane": process_of(record.candidate),
        "host": host_of(record.candidate),
        "began": record.began_ms,
        "ended": record.ended_ms,
        "ended_after": record.ended_after_ms,
        "estimated": record.ended_after_ms is not None or record.reason is None,
        "reason": record.reason,
        "end": end_of(record),
        "description": describe_end(record),
        "error": record.error,
        "restarts": record.restarts,
        "restarted": record.restarted_ms,
        "restart_error": record.restart_error,
        "outlasted": record.outlasted,
        "released": record.released_ms,
        "gap": record.gap_ms,
        "gap_max": record.gap_max_ms,
        "leads": leads,
        "idle_after": idle_after,
    }


def end_of(record: Record) -> str:
    """Return the kind of mark that the end of this term gets."""
    if record.forced:
        return "forced"
    if record.reason is None:
        return "unknown"
    return "failed" if record.failed else "planned"
