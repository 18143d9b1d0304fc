"""Raises the incarnation of a Redis engine, for operators."""

from incumbent.engines.redis import scripts
from incumbent.engines.redis.pool import RedisPool
from incumbent.engines.redis.settings import RedisSettings
from incumbent.errors import EngineError


async def bump(url: str) -> int:
    """Raise the incarnation: all later tokens are above all earlier ones, and all present terms end. Returns the new incarnation.

    After data was lost or restored, this ends the wait of connected clients. If the data was deleted, the old incarnation is lost too:
    raise the new one until it is higher.
    Raises InvalidInput, EngineUnavailable, OutcomeUnknown; EngineError when the incarnation is at its limit.
    """
    pool = RedisPool(RedisSettings.parse(url), 1)
    try:
        head, (said, *_) = await pool.run(scripts.BUMP)
    finally:
        await pool.close()
    if said != b"ok":
        raise EngineError(
            f"the incarnation is {head.incarnation}, the highest possible; use another namespace"
        )
    return head.incarnation
