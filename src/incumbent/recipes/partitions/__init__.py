"""Partitions that are each led by one of their in-sync replicas.

`node` runs on every replica, `table` records who leads, `plan` chooses new leaders, and `admin` serves operators.
"""

from incumbent.recipes.partitions.node import Partitions

__all__ = ["Partitions"]
