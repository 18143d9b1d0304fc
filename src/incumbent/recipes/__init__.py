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

lazy from incumbent.recipes.background_campaign import BackgroundCampaign
lazy from incumbent.recipes.cache_ring import CacheRing, KeyRouter, ServedSlot
lazy from incumbent.recipes.cache_ring.slots import SlotNode, SlotOwner, SlotView
lazy from incumbent.recipes.decorator import held_term, locked
lazy from incumbent.recipes.leader_value import LeaderValue
lazy from incumbent.recipes.lock import Lock
lazy from incumbent.recipes.log.insync import InSyncSet
lazy from incumbent.recipes.membership import Membership, News, Peer
lazy from incumbent.recipes.partition_logs import (
    CommittedRecords,
    LedPartition,
    PartitionClient,
    PartitionLogs,
    PartitionNodeStatus,
    PartitionService,
)
lazy from incumbent.recipes.partitions import Partitions
lazy from incumbent.recipes.partitions.table import (
    PartitionChange,
    PartitionGroup,
    PartitionNode,
    PartitionRules,
    PartitionTable,
    TableSpan,
    TableStamp,
)
lazy from incumbent.recipes.ring import Ring
lazy from incumbent.recipes.schedule import Schedule
lazy from incumbent.recipes.semaphore import Semaphore, Slot
lazy from incumbent.recipes.sequence import Sequence
lazy from incumbent.recipes.share import Share
lazy from incumbent.recipes.standby import (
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
lazy from incumbent.recipes.standby.check import check_state_machine
lazy from incumbent.recipes.standby.host import StandbyHost
lazy from incumbent.recipes.standby.status import ReplicaStatus
lazy from incumbent.recipes.ticks import Mark, Missed, Tick, Ticks
lazy from incumbent.recipes.view import View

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
