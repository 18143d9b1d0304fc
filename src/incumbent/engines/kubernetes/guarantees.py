"""The guarantees of the engine on Kubernetes, as data.

Why the engine is built as it is:

- Ending is mark, release, delete, in this order. A renewal in time defeats the mark, and no guarded write passes after the release.
- client-go compares whole seconds, so the Lease says the TTL rounded up, plus one second.
- Only a `Status` object counts as the API server's answer: a 404 may come from a proxy.
"""

from typing import Final

from incumbent.engines.api import Guarantees

CELL_BYTES_MAX: Final = 256 * 1024

GUARANTEES: Final = Guarantees(
    linearizable=True,  # every decision is one update of one Lease that compares its version
    fenced=True,
    survives_partition=True,  # etcd behind the API server: only a majority writes
    survives_pause=True,
    survives_clock_step=True,  # see `engines.expiry`
    survives_failover=True,
    fifo=True,  # among the candidates of this library
    fifo_with_foreign=False,  # client-go's candidates have no queue
    detects_process_death=False,
    server_clock="observer",
    renew_writes="per election",
    token_source="the resourceVersion at which the group was read before the acquiring update",  # noqa: S106
    cell_bytes_max=CELL_BYTES_MAX,
)
