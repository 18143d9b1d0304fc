"""What the Redis engine promises, as data.

The promises are weak. Replication is asynchronous, so a failover loses acknowledged writes, and the old primary may go on serving.
Sessions end by the server's wall clock. By default a restart loses data too. In each case two processes may believe that they lead.

Tokens still rise: a token is max(last token + 1, the server's wall clock in µs), as far as the clocks of the servers agree. So use
this engine only for work whose resource checks tokens. To require `fenced`, confirm that in the URL: accept=advisory.

Why the engine is built as it is:

- Redis does not roll back a script that fails, so a script reads first and makes the decisive write last.
- Tokens are text, because Lua's numbers lose bits above 2⁵³.
- Replication can lose acknowledged writes, and sessions end by a wall clock. So the engine is advisory, and Redlock would not change that.
- While a slot moves, only renewals follow it (`ASK`): elsewhere a session whose key has not arrived would seem to have ended.
- redis-py repeats requests without telling whether the first one was sent, so the engine speaks the protocol itself.
"""

from dataclasses import replace
from typing import Final

from incumbent.engines.api import Guarantees

CELL_BYTES_MAX: Final = 1024 * 1024

GUARANTEES: Final = Guarantees(
    linearizable=False,  # a failover, or a restart without persistence, loses acknowledged writes
    fenced=False,
    survives_partition=False,
    survives_pause=False,
    survives_clock_step=False,
    survives_failover=False,
    fifo=True,
    fifo_with_foreign=False,
    detects_process_death=False,
    server_clock="wall",
    renew_writes="one",
    token_source="the group's last token plus one, or the server's clock in µs if that is higher",  # noqa: S106
    cell_bytes_max=CELL_BYTES_MAX,
)


def guarantees(*, advisory: bool, sentinel: bool = False) -> Guarantees:
    """`advisory`: the caller accepts tokens that rise only as far as the servers' clocks agree."""
    declared = replace(GUARANTEES, fenced=True, survives_pause=True) if advisory else GUARANTEES
    if not sentinel:
        return declared
    source = "; with Sentinel, a partitioned primary keeps issuing tokens alongside the new one"
    return replace(declared, token_source=declared.token_source + source)
