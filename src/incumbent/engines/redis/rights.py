"""The rights that the engine's user needs on the server."""

from typing import Final

from incumbent.engines.redis.settings import RedisSettings

IN_SCRIPTS: Final = (
    *("hget", "hmget", "hgetall", "hset", "hincrby", "hdel"),
    *("zrange", "zrangebylex", "zrank", "zadd", "zrem"),
    *("pttl", "pexpire", "del", "time", "publish"),
)
OUTSIDE: Final = ("eval", "evalsha", "subscribe", "unsubscribe")


def needed(settings: RedisSettings) -> str:
    """In the syntax of ACL SETUSER."""
    prefix = "{" + settings.namespace + "}"
    commands = (*OUTSIDE, *IN_SCRIPTS, *(("select",) if settings.database else ()))
    return " ".join((f"~{prefix}*", f"&{prefix}wake*", *(f"+{command}" for command in commands)))


def recommended(settings: RedisSettings) -> str:
    """The engine also works without INFO, but then misses restarts and failovers."""
    return f"{needed(settings)} +info"
