"""The guarantees of the cluster engine, as data.

Why the engine is built as it is:

- A lease runs out by a command in the log, which is void outside the term of the leader that decided it. So a former leader ends no lease.
- Leaders write down what is left of each lease. Otherwise each change of leaders would give a dead holder a whole TTL again.
"""

from typing import Final

from incumbent.engines.api import Guarantees

CELL_BYTES_MAX: Final = 256 * 1024

GUARANTEES: Final = Guarantees(
    linearizable=True,
    fenced=True,
    survives_partition=True,  # a leader needs a majority
    survives_pause=True,
    survives_clock_step=True,  # BOOTTIME, never wall time
    survives_failover=True,  # acknowledged changes are on the disks of a majority
    fifo=True,
    fifo_with_foreign=False,  # other programs cannot take part in its elections
    detects_process_death=False,  # a closed connection does not prove that a process is dead; the guardian does
    server_clock="monotonic",
    renew_writes="one",
    token_source="the cluster's revision at which the member joined",  # noqa: S106
    cell_bytes_max=CELL_BYTES_MAX,
)
