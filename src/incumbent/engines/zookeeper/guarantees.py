"""The guarantees of the engine on ZooKeeper, as data.

Why the engine is built as it is:

- Nodes are numbered upwards, so a member that is first stays first while its node lives.
- A follower answers pings even while it is cut off. But before it lets a client attach, it asks the leader, which counts anew at that
  moment.
- A server shortens the session to its own `maxSessionTimeout`, so a session attaches only to a server that has said what it grants.
- kazoo carries reads and watches only: it renews its sessions by a thread, even while the leader's work hangs.
- Requests are numbered over all connections of a session. Otherwise a server may take an older one for it, and answer too early.
"""

from typing import Final

from incumbent.engines.api import Guarantees

CELL_BYTES_MAX: Final = 256 * 1024

GUARANTEES: Final = Guarantees(
    linearizable=True,  # each read follows a write of its own that a quorum committed
    fenced=True,  # a zxid only rises; after a restore an operator runs `incumbent engine bump`
    survives_partition=True,  # only a majority elects
    survives_pause=True,
    survives_clock_step=True,  # its leader times sessions by a monotonic clock
    survives_failover=True,  # acknowledged = on the disks of a majority
    fifo=True,
    fifo_with_foreign=True,  # one sequence for all candidates
    detects_process_death=False,  # a closed connection does not prove it; the guardian does
    server_clock="monotonic",
    renew_writes="one",
    token_source="the zxid that created the member's node",  # noqa: S106
    cell_bytes_max=CELL_BYTES_MAX,
)
