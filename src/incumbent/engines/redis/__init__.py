"""The engine for Redis. Every operation is one Lua script on keys of one slot. Its promises are weak: see `guarantees`.

redis://user:password@host:6379/0?accept=advisory&namespace=incumbent
"""

from __future__ import annotations

from incumbent.engines.api import Engine
from incumbent.engines.redis.settings import OPTIONS, RedisSettings

__all__ = ["OPTIONS", "check_engine_url", "connect"]


def check_engine_url(url: str) -> None:
    """See `registry.check_url`."""
    RedisSettings.parse(url)


async def connect(url: str) -> Engine:
    """Open the engine.

    Raises InvalidInput for a wrong URL, Unsupported for data of another format, NotAllowed for a wrong password, EngineUnavailable.
    """
    from incumbent.engines.redis.engine import RedisEngine

    return await RedisEngine.open(RedisSettings.parse(url))
