"""PURE. Shows a semaphore as one row. The engine has a group for each of its slots, and one for its waiters."""

import re
from collections.abc import Collection
from typing import Final

from msgspec.structs import replace

from incumbent.dashboard.rows import STATES, TROUBLES, OverviewRow, warn_of_long_hold
from incumbent.leadership.reports.summary import ElectionKind, is_semaphore_queue

_PART: Final = re.compile(r"(semaphore/.+)/(?:queue|[0-9]+)", re.DOTALL)


def semaphore_of(group: str) -> str | None:
    """Return the name of the semaphore that this group is a part of."""
    found = _PART.fullmatch(group)
    return found[1] if found else None


def semaphore_row(name: str, parts: Collection[OverviewRow], now_ms: int) -> OverviewRow:
    held = [part for part in parts if part.held]
    times = [part.since for part in held if part.since is not None]
    queue = next((part for part in parts if is_semaphore_queue(part.name)), None)
    row = OverviewRow(
        name,
        ElectionKind.SEMAPHORE,
        "idle",
        "Free",
        since=min(times, default=None),
        candidates=sum(part.candidates for part in parts),
        waiters=0 if queue is None else queue.waiters,
        waited_since=None if queue is None else queue.waited_since,
        held=len(held),
        slots=None if queue is None else queue.slots,
    )
    # The first waiter also queues for the slots, so their own waiters and long holds don't count.
    troubled = [part for part in parts if part.state in TROUBLES and part.code is not None]
    if troubled:
        worst = min(troubled, key=lambda part: (STATES.index(part.state), part.name))
        return replace(
            row,
            state=worst.state,
            label=worst.label,
            reason=f"{worst.name}: {worst.reason}",
            remedy=worst.remedy,
            code=worst.code,
            command=worst.command,
        )
    if not row.candidates:
        return row
    row = replace(row, state="ok", label="Full" if row.held == row.slots else "In use")
    newest_ms = max(times) if row.held == row.slots == len(times) else None
    reason = "Every slot has been held for over a minute, and others are waiting."
    return warn_of_long_hold(row, newest_ms, now_ms, reason)
