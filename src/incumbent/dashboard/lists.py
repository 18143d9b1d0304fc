"""PURE. Filters, sorts and pages the rows of a list."""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final, NamedTuple

from incumbent.dashboard.hosts import HostRow
from incumbent.dashboard.rows import STATES, JobRow, OverviewRow

PAGE_ROWS: Final = 50
_UNKNOWN_TIME: Final = 2**63

type ListedRow = OverviewRow | JobRow | HostRow


class ViewQuery(NamedTuple):
    view: str
    name: str = ""
    search: str = ""
    state: str = ""
    offset: int = 0
    sort: str = ""  # a key of COLUMNS, with "-" in front for a descending order


def _age(time_ms: int | None) -> int | None:
    return None if time_ms is None else -time_ms


COLUMNS: Final[Mapping[str, Callable[[Any], Any]]] = {
    "name": lambda row: row.name,
    "state": lambda row: (STATES.index(row.state), row.label),
    "leader": lambda row: row.leader,
    "for": lambda row: _age(row.running_since or row.since),
    "candidates": lambda row: row.candidates,
    "held": lambda row: _age(row.since) if row.held else None,
    "slots": lambda row: row.held,
    "waiters": lambda row: row.waiters,
    "waited": lambda row: _age(row.waited_since),
    "last": lambda row: _age(row.last_run),
    "took": lambda row: row.took,
    "running": lambda row: _age(row.running_since),
    "next": lambda row: row.next_run,
    "host": lambda row: row.host,
    "leads": lambda row: row.leads,
    "joined": lambda row: row.joined,
    "uncovered": lambda row: row.uncovered,
    "drained": lambda row: row.drained,
}
"""Each returns the value that its column shows, or None if the cell is empty."""
_ELECTION_COLUMNS: Final = ("name", "state", "leader", "for", "candidates")
_LOCK_COLUMNS: Final = ("name", "state", "leader", "held", "slots", "waiters", "waited")
COLUMNS_BY_VIEW: Final[Mapping[str, Sequence[str]]] = {
    "overview": _ELECTION_COLUMNS,
    "elections": _ELECTION_COLUMNS,
    "jobs": ("name", "state", "last", "took", "running", "next", "host"),
    "locks": _LOCK_COLUMNS,
    "semaphores": _LOCK_COLUMNS,
    "hosts": ("name", "state", "leads", "joined", "uncovered", "drained"),
}


def default_order(row: OverviewRow) -> tuple[int, int, int, str]:
    """Problems come first. Within each state, so do the locks with the longest wait, and then the longest hold."""
    held_since = row.since if row.waiters else None
    return STATES.index(row.state), row.waited_since or _UNKNOWN_TIME, held_since or _UNKNOWN_TIME, row.name


def job_order(row: JobRow) -> tuple[int, int, str, str]:
    return STATES.index(row.state), row.running_since or _UNKNOWN_TIME, row.name, row.job


def host_order(row: HostRow) -> tuple[bool, str]:
    return not row.drained, row.name


def list_page[R: ListedRow](
    rows: Sequence[R], words_of: Callable[[R], str], query: ViewQuery
) -> dict[str, Any]:
    """One page of the rows that are in the query's state and contain every word of its search."""
    counts = dict.fromkeys(STATES, 0) | Counter(row.state for row in rows)
    if query.state in STATES:
        rows = [row for row in rows if row.state == query.state]
    for word in query.search.casefold().split():
        rows = [row for row in rows if word in words_of(row)]
    column = query.sort.removeprefix("-")
    if column in COLUMNS_BY_VIEW[query.view]:
        rows = _sorted(rows, COLUMNS[column], is_descending=query.sort.startswith("-"))
    offset = max(0, min(query.offset, (len(rows) - 1) // PAGE_ROWS * PAGE_ROWS))
    return {
        "rows": rows[offset : offset + PAGE_ROWS],
        "offset": offset,
        "matches": len(rows),
        "counts": counts,
    }


def _sorted[R](rows: Sequence[R], value_of: Callable[[R], Any], *, is_descending: bool) -> list[R]:
    """Empty cells come last in both directions."""
    filled = [row for row in rows if value_of(row) is not None]
    empty = [row for row in rows if value_of(row) is None]
    return sorted(filled, key=value_of, reverse=is_descending) + empty
