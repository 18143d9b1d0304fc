"""Partitions that are each led by one of their in-sync replicas.

`node` runs on every replica, `table` records who leads, `plan` chooses new leaders, and `admin` serves operators.
"""

from incumbent._public import set_public_module
from incumbent.recipes.log.insync import InSyncSet
from incumbent.recipes.partitions.node import Partitions
from incumbent.recipes.partitions.table import (
    PartitionChange,
    PartitionGroup,
    PartitionNode,
    PartitionRules,
    PartitionTable,
    TableSpan,
    TableStamp,
)

__all__ = [
    "InSyncSet",
    "PartitionChange",
    "PartitionGroup",
    "PartitionNode",
    "PartitionRules",
    "PartitionTable",
    "Partitions",
    "TableSpan",
    "TableStamp",
]

set_public_module(__name__, (globals()[name] for name in __all__))
