"""A cache whose keys are assigned to nodes by an elected coordinator.

`node` runs on every cache server, `key_router` on its clients, and `slots` decides which node owns a key.
"""

from incumbent.recipes.cache_ring.key_router import KeyRouter
from incumbent.recipes.cache_ring.node import CacheRing, ServedSlot

__all__ = ["CacheRing", "KeyRouter", "ServedSlot"]
