"""A cache whose keys are assigned to nodes by an elected coordinator.

`node` runs on every cache server, `key_router` on its clients, and `slots` decides which node owns a key.
"""

from incumbent._public import set_public_module
from incumbent.recipes.cache_ring.key_router import KeyRouter
from incumbent.recipes.cache_ring.node import CacheRing, ServedSlot
from incumbent.recipes.cache_ring.slots import SlotNode, SlotOwner, SlotView

__all__ = ["CacheRing", "KeyRouter", "ServedSlot", "SlotNode", "SlotOwner", "SlotView"]

set_public_module(__name__, (globals()[name] for name in __all__))
