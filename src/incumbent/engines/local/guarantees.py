"""What the local engine promises, as data.

Why the engine is built as it is:

- A file lock would have no queue and no tokens.
- A writer takes the database lock before it reads the clock, so the order of commits is the order of times.
- All times belong to one boot. After a reboot every process is dead, so renewals need no sync.
- The database file is never opened directly: closing such a descriptor would drop SQLite's locks.
"""

from typing import Final

from incumbent.engines.api import Guarantees

CELL_BYTES_MAX: Final = 1024 * 1024

GUARANTEES: Final = Guarantees(
    linearizable=True,
    fenced=True,
    survives_partition=True,  # one host cannot be partitioned
    survives_pause=True,
    survives_clock_step=True,
    survives_failover=False,  # if the host is lost, all data is lost
    fifo=True,
    fifo_with_foreign=False,
    detects_process_death=True,
    server_clock="monotonic",
    renew_writes="one",
    token_source="the directory's revision at which the member joined",  # noqa: S106
    cell_bytes_max=CELL_BYTES_MAX,
)
