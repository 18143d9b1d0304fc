"""Locks, schedules and replicated systems that are built on elections.

Import them from this package, as in ``from incumbent.recipes import Lock``.

- `Lock` and `Semaphore`: one holder at a time, or at most n. `locked` puts a function under a lock.
- `BackgroundCampaign`: a campaign with an `is_leader` flag.
- `Membership`: the live members of a group.
- `Schedule`: periodic work that runs on one machine.
- `Share`: divides keys among workers, with one owner for each.
- `Sequence`: rising numbers that never repeat. `LeaderValue`: a value that only the leader can set.
- `Ring`: assigns keys to nodes. `CacheRing` also ensures that a key never has two owners; its client is `KeyRouter`.
- `Partitions`: elects a leader for each partition of data that you replicate.
- `PartitionLogs`: also replicates the records; its client is `PartitionClient`.
- `Standby`: a state machine with hot standbys; its clients are `StandbyClient` and `BlockingStandbyClient`.
- `ShardedStandby`: such a state machine for each key; its clients are `ShardedClient` and `BlockingShardedClient`.

`incumbent.recipes.blocking` has `Lock`, `Semaphore`, `Membership`, `Schedule`, `Sequence`, `LeaderValue` and
`Ring` for threads.
"""

from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from incumbent.recipes.background_campaign import BackgroundCampaign
    from incumbent.recipes.cache_ring import CacheRing, KeyRouter, ServedSlot
    from incumbent.recipes.cache_ring.slots import SlotNode, SlotOwner, SlotView
    from incumbent.recipes.decorator import held_term, locked
    from incumbent.recipes.leader_value import LeaderValue
    from incumbent.recipes.lock import Lock
    from incumbent.recipes.log.insync import InSyncSet
    from incumbent.recipes.membership import Membership, News, Peer
    from incumbent.recipes.partition_logs import (
        CommittedRecords,
        LedPartition,
        PartitionClient,
        PartitionLogs,
        PartitionNodeStatus,
        PartitionService,
    )
    from incumbent.recipes.partitions import Partitions
    from incumbent.recipes.partitions.table import (
        PartitionChange,
        PartitionGroup,
        PartitionNode,
        PartitionRules,
        PartitionTable,
        TableSpan,
        TableStamp,
    )
    from incumbent.recipes.ring import Ring
    from incumbent.recipes.schedule import Schedule
    from incumbent.recipes.semaphore import Semaphore, Slot
    from incumbent.recipes.sequence import Sequence
    from incumbent.recipes.share import Share
    from incumbent.recipes.standby import (
        BlockingShardedClient,
        BlockingStandbyClient,
        ShardedClient,
        ShardedStandby,
        ShardedStatus,
        Standby,
        StandbyClient,
        StandbyOutput,
        StandbyResponse,
        StateMachine,
    )
    from incumbent.recipes.standby.check import check_state_machine
    from incumbent.recipes.standby.host import StandbyHost
    from incumbent.recipes.standby.status import ReplicaStatus
    from incumbent.recipes.ticks import Mark, Missed, Tick, Ticks
    from incumbent.recipes.view import View

__all__ = [
    "BackgroundCampaign",
    "BlockingShardedClient",
    "BlockingStandbyClient",
    "CacheRing",
    "CommittedRecords",
    "InSyncSet",
    "KeyRouter",
    "LeaderValue",
    "LedPartition",
    "Lock",
    "Mark",
    "Membership",
    "Missed",
    "News",
    "PartitionChange",
    "PartitionClient",
    "PartitionGroup",
    "PartitionLogs",
    "PartitionNode",
    "PartitionNodeStatus",
    "PartitionRules",
    "PartitionService",
    "PartitionTable",
    "Partitions",
    "Peer",
    "ReplicaStatus",
    "Ring",
    "Schedule",
    "Semaphore",
    "Sequence",
    "ServedSlot",
    "ShardedClient",
    "ShardedStandby",
    "ShardedStatus",
    "Share",
    "Slot",
    "SlotNode",
    "SlotOwner",
    "SlotView",
    "Standby",
    "StandbyClient",
    "StandbyHost",
    "StandbyOutput",
    "StandbyResponse",
    "StateMachine",
    "TableSpan",
    "TableStamp",
    "Tick",
    "Ticks",
    "View",
    "check_state_machine",
    "held_term",
    "locked",
]

# Each name is imported on first use, so a program that takes a lock does not load the replicated systems.
_HOMES = {
    "BackgroundCampaign": "background_campaign",
    "BlockingShardedClient": "standby",
    "BlockingStandbyClient": "standby",
    "CacheRing": "cache_ring",
    "CommittedRecords": "partition_logs",
    "InSyncSet": "log.insync",
    "KeyRouter": "cache_ring",
    "LeaderValue": "leader_value",
    "LedPartition": "partition_logs",
    "Lock": "lock",
    "Mark": "ticks",
    "Membership": "membership",
    "Missed": "ticks",
    "News": "membership",
    "PartitionChange": "partitions.table",
    "PartitionClient": "partition_logs",
    "PartitionGroup": "partitions.table",
    "PartitionLogs": "partition_logs",
    "PartitionNode": "partitions.table",
    "PartitionNodeStatus": "partition_logs",
    "PartitionRules": "partitions.table",
    "PartitionService": "partition_logs",
    "PartitionTable": "partitions.table",
    "Partitions": "partitions",
    "Peer": "membership",
    "ReplicaStatus": "standby.status",
    "Ring": "ring",
    "Schedule": "schedule",
    "Semaphore": "semaphore",
    "Sequence": "sequence",
    "ServedSlot": "cache_ring",
    "ShardedClient": "standby",
    "ShardedStandby": "standby",
    "ShardedStatus": "standby",
    "Share": "share",
    "Slot": "semaphore",
    "SlotNode": "cache_ring.slots",
    "SlotOwner": "cache_ring.slots",
    "SlotView": "cache_ring.slots",
    "Standby": "standby",
    "StandbyClient": "standby",
    "StandbyHost": "standby.host",
    "StandbyOutput": "standby",
    "StandbyResponse": "standby",
    "StateMachine": "standby",
    "TableSpan": "partitions.table",
    "TableStamp": "partitions.table",
    "Tick": "ticks",
    "Ticks": "ticks",
    "View": "view",
    "check_state_machine": "standby.check",
    "held_term": "decorator",
    "locked": "decorator",
}


if not TYPE_CHECKING:  # type checkers would accept any misspelt name otherwise

    def __getattr__(name: str) -> Any:
        if name not in _HOMES:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        value = globals()[name] = getattr(import_module(f"{__name__}.{_HOMES[name]}"), name)
        return value


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})
