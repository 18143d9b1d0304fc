from incumbent.recipes.cache_ring import KeyRouter

__all__ = ["KeyRouter"]
