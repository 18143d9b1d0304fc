"""A hot standby: one active replica of a state machine, and others that take over the same state.

`standby`: the replica that a user runs. `client`: sends orders to it and reads its outputs. `check`: whether a state machine is
deterministic. Inside: `active` and `passive` are the two roles, `replica` what both have, `sequencer` (pure) what makes orders happen once,
`frames` and `streams` what they say to each other, `server` the listener, `cell` what the engine stores,
`rejections` what happens to a command that raises. `sharded` runs a state machine for each key on several standbys.
"""

from incumbent._public import set_public_module
from incumbent.recipes.standby.blocking import BlockingShardedClient, BlockingStandbyClient
from incumbent.recipes.standby.client import StandbyClient, StandbyResponse
from incumbent.recipes.standby.host import StandbyHost
from incumbent.recipes.standby.sequencer import StandbyOutput, StateMachine
from incumbent.recipes.standby.sharded import ShardedStandby
from incumbent.recipes.standby.sharded_client import ShardedClient
from incumbent.recipes.standby.standby import Standby
from incumbent.recipes.standby.status import ReplicaStatus, ShardedStatus

__all__ = [
    "BlockingShardedClient",
    "BlockingStandbyClient",
    "ReplicaStatus",
    "ShardedClient",
    "ShardedStandby",
    "ShardedStatus",
    "Standby",
    "StandbyClient",
    "StandbyHost",
    "StandbyOutput",
    "StandbyResponse",
    "StateMachine",
]

set_public_module(__name__, (globals()[name] for name in __all__))
