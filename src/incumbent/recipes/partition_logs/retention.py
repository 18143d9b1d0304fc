"""Deletes what a node no longer has to keep: records beyond the retention limits, and moved partitions."""

from collections.abc import Callable
from typing import Final

from incumbent.recipes.partition_logs.journal import SharedJournal
from incumbent.recipes.partition_logs.leading import LedPartitions
from incumbent.recipes.partitions.node import Partitions
from incumbent.recipes.partitions.table import PartitionTable
from incumbent.system.unmocked import sleep
from incumbent.text import get_logger

logger = get_logger("incumbent.partitions")

RETENTION_S: Final = 5.0
"""Between two passes."""


async def apply_retention(
    journal: SharedJournal, leading: LedPartitions, size: int | None, age_s: float | None
) -> None:
    """Until cancelled. The leader decides, and its followers delete the same records."""
    while True:
        await sleep(RETENTION_S)
        if size is not None or age_s is not None:
            for number, offset in (await journal.first_retained(size, age_s)).items():
                if (led := leading.led.get(number)) is not None:
                    led.delete_below(min(offset, led.committed))


async def drop_moved_copies(
    node: str, journal: SharedJournal, partitions: Partitions, dropped: Callable[[int], None]
) -> None:
    """Until cancelled."""
    while True:
        await sleep(RETENTION_S)
        table = partitions.table
        for number, local in journal.logs.items():
            if local.log.end and has_moved(table, number, node):
                logger.info("partition %d has moved to other nodes: %s drops its copy", number, node)
                local.sets_aside |= local.is_doubtful(table.at(number).history, table.voided)
                local.restart()
                dropped(number)


def has_moved(table: PartitionTable, number: int, node: str) -> bool:
    """Whether the partition has all its copies on other nodes."""
    # A table without a lineage comes from release 0.2.0, which begins no epoch when it gives a copy back.
    if not table.lineage or not table.groups or number >= table.rules.partitions:
        return False
    in_sync = table.at(number).in_sync
    return node not in in_sync and all(name in in_sync for name in table.replicas(number))
