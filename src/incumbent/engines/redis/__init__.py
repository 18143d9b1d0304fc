"""The engine for Redis. Every operation is one Lua script on keys of one slot. Its promises are weak: see `guarantees`.

redis://user:password@host:6379/0?accept=advisory&namespace=incumbent
"""

from incumbent.engines.api import Engine
from incumbent.engines.redis.settings import OPTIONS, RedisSettings
lazy from incumbent.engines.redis.engine import RedisEngine

__all__ = ["OPTIONS", "connect", "open_engine", "read_settings"]

read_settings = RedisSettings.parse


async def connect(url: str) -> Engine:
    """Open the engine.

    Raises InvalidInput for a wrong URL, Unsupported for data of another format, NotAllowed for a wrong password, EngineUnavailable.
    """
    return await open_engine(read_settings(url))


async def open_engine(settings: RedisSettings) -> Engine:
    return await RedisEngine.open(settings)
