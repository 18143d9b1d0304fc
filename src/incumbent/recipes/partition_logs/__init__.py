"""Partitions whose records this library copies: each is a replicated log, led by one of its in-sync replicas.

`node`: one of the processes. `led`: what a program reads and appends in a partition that its node leads. `client`: asks the leaders.
`blocking`: the client for threads. Internal modules:

- requests: `sending` (their order and repetition), `pacing` (of the service, for a slow client)
- roles: `leading`, `following`, `answering` (clients), `reporting` (in-sync sets), `health`, and their `frames`
- storage: `local` (one copy), `journal` (recent writes), `archive` (older records), `retention`
- when the engine and the disks disagree: `recovery` (the plan), `comparison` (one log), `comparing` (a node's part)
"""

from incumbent._public import set_public_module
from incumbent.recipes.partition_logs.client import PartitionClient
from incumbent.recipes.partition_logs.led import CommittedRecords, LedPartition, PartitionService
from incumbent.recipes.partition_logs.node import PartitionLogs
from incumbent.recipes.partition_logs.status import PartitionNodeStatus

__all__ = [
    "CommittedRecords",
    "LedPartition",
    "PartitionClient",
    "PartitionLogs",
    "PartitionNodeStatus",
    "PartitionService",
]

set_public_module(__name__, (globals()[name] for name in __all__))
