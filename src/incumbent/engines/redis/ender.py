"""Ends Redis sessions by reference, for the guardian."""

from functools import lru_cache
from typing import Final

from incumbent.engines.api import Ref
from incumbent.engines.base_ender import BaseEnder
from incumbent.engines.redis.nodes import ClusterNodes
from incumbent.engines.redis.pool import RedisPool
from incumbent.engines.redis.scripts import END
from incumbent.engines.redis.settings import RedisSettings
from incumbent.engines.reference import Reference

_NOBODY: Final = "0" * 32
URLS_MAX: Final = 16


@lru_cache(URLS_MAX)
def _nodes(url: str) -> ClusterNodes:
    """The guardian prepares with one ender and ends with another, when the node in the URL may be gone."""
    return ClusterNodes(RedisSettings.parse(url))


def make_ender() -> RedisEnder:
    return RedisEnder()


class RedisEnder(BaseEnder[Reference, RedisPool]):
    retry_pause_s = 0.1
    may_have_ended = ()  # after a lost answer, `end` reports what the next attempt finds

    def _parse(self, ref: Ref) -> Reference:
        return Reference.from_bytes(ref, "redis")

    def _server_of(self, reference: Reference) -> object:
        return reference.url

    def _open(self, reference: Reference) -> RedisPool:
        settings = RedisSettings.parse(reference.url)
        return RedisPool(settings, 1, None if settings.sentinel else _nodes(reference.url))

    async def _warm_up(self, pool: RedisPool, _: Reference) -> None:
        await pool.run(END, _NOBODY, reads=True)  # also loads the script into the server

    async def _end_once(self, pool: RedisPool, reference: Reference) -> bool:
        _, (ended, *_) = await pool.run(END, reference.session.hex())
        return bool(ended)

    async def _close(self, pool: RedisPool) -> None:
        await pool.close()
