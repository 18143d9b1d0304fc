"""The status of one node, for readiness probes and metrics."""

from dataclasses import dataclass, field
from typing import ClassVar


def _gauge(text: str) -> int:
    return field(default=0, metadata={"help": text})


@dataclass(frozen=True, slots=True, kw_only=True)
class PartitionNodeStatus:
    """The readiness and gauges of one node, as returned by `PartitionLogs.status`."""

    METRIC_PREFIX: ClassVar = "incumbent_partitions"

    problem: str
    """Why the node is not ready, or an empty string if it is."""
    led: int = _gauge("Partitions that this node leads")
    """The number of partitions that this node leads."""
    out_of_sync: int = _gauge("Partitions in which this node is out of sync")
    """The number of its partitions in which it is not in sync."""
    blocked: int = _gauge("Partitions on all nodes that cannot accept writes")
    """The number of partitions, on all nodes, that can't accept writes."""
    under_replicated: int = _gauge("Partitions on all nodes that have an out-of-sync replica")
    """The number of partitions, on all nodes, that have an out-of-sync replica."""
    lag_records: int = _gauge("Committed records that the slowest follower has not acknowledged")
    """The number of committed records that its slowest follower has not acknowledged."""
    disk_full: int = _gauge("1 while this node's disk is nearly full")
    """1 while its disk is nearly full, and otherwise 0."""

    @property
    def ready(self) -> bool:
        """Whether `problem` is empty."""
        return not self.problem
