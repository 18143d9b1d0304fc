"""The status of one node, for readiness probes and metrics."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import ClassVar


def _gauge(text: str) -> int:
    return field(default=0, metadata={"help": text})


@dataclass(frozen=True, slots=True, kw_only=True)
class PartitionNodeStatus:
    METRIC_PREFIX: ClassVar = "incumbent_partitions"

    problem: str  # why the node is not ready; "" if it is
    led: int = _gauge("partitions that it leads")
    out_of_sync: int = _gauge("its partitions in which it is not in sync")
    blocked: int = _gauge("partitions of all nodes that accept no writes")
    under_replicated: int = _gauge("partitions of all nodes with a replica that is not in sync")
    lag_records: int = _gauge("committed records that its slowest follower has not acknowledged")

    @property
    def ready(self) -> bool:
        return not self.problem
