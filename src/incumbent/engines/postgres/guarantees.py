"""What the PostgreSQL engine promises, as data. It depends on the standbys: see `standbys`.

Why the engine is built as it is:

- No advisory lock: a pool hands its connection to others, and a failover forgets it. No SEQUENCE: its numbers are committed out of
  order.
- Functions, not one statement with CTEs: that has one snapshot, so a candidate that waited for the lock would not see the one that
  joined before it.
- No expiry by one look at the server's clock: that would undo the grace after a restart. See `engines.expiry`.
- A warning that the wait for the standby was cancelled is an unknown outcome, not a success.
"""

from dataclasses import replace
from typing import Final

from incumbent.engines.api import Guarantees
from incumbent.engines.postgres.settings import Standby

CELL_BYTES_MAX: Final = 1024 * 1024

GUARANTEES: Final = Guarantees(
    linearizable=True,
    fenced=True,  # a promoted standby has a higher timeline, even if it lacks writes
    survives_partition=True,  # there is one primary: a client that cannot reach it does not lead
    survives_pause=True,
    survives_clock_step=True,
    survives_failover=False,
    fifo=True,
    fifo_with_foreign=False,
    detects_process_death=False,
    server_clock="observer",
    renew_writes="one",
    token_source="the server's timeline, then the group's counter at which the member joined",  # noqa: S106
    cell_bytes_max=CELL_BYTES_MAX,
)
"""For a server without standbys."""


def guarantees(standby: Standby, *, old_primary_stops: bool = False) -> Guarantees:
    """`old_primary_stops`: once a standby is promoted, the old primary commits nothing."""
    if standby == "none":
        return GUARANTEES
    keeps_writes = standby == "synchronous"
    exclusive = keeps_writes and old_primary_stops
    return replace(
        GUARANTEES, survives_failover=keeps_writes, linearizable=exclusive, survives_partition=exclusive
    )


def without_timeline(declared: Guarantees) -> Guarantees:
    """A promotion then looks like a restart, so tokens only rise if it neither loses writes nor leaves two primaries."""
    return replace(declared, fenced=declared.linearizable, survives_pause=declared.linearizable)
