"""Notifications of changed groups: the scripts PUBLISH, and one connection SUBSCRIBEs. Redis does not announce expired sessions."""

from __future__ import annotations

from typing import Final

from incumbent.engines.redis.connection import RedisConnection
from incumbent.engines.redis.pool import RedisPool
from incumbent.engines.redis.scripts import EVERY_GROUP
from incumbent.engines.redis.settings import RedisSettings
from incumbent.engines.redis.wire import ErrorReply
from incumbent.engines.wakeups import Ready, Wake, Wakeups
from incumbent.errors import EngineUnavailable, OutcomeUnknown, Unsupported
from incumbent.text import get_logger

logger: Final = get_logger(__name__)
POLL_S: Final = 0.25
"""How often a watch looks if SUBSCRIBE is not available."""
PROBE_EVERY_S: Final = 1.0
"""How often the subscribed connection is tested: a lost server would never wake a watch."""


def wakeups(pool: RedisPool, settings: RedisSettings) -> Wakeups:
    async def listen(ready: Ready, wake: Wake) -> None:
        try:
            link = await subscribe(pool, settings)
        except Unsupported as error:
            logger.info("%s; polling for changes every %s s", error, POLL_S)
            return
        try:
            ready()
            while True:
                wake(await next_change(link))
        finally:
            link.close()

    return Wakeups(listen, poll_s=POLL_S)


async def subscribe(pool: RedisPool, settings: RedisSettings) -> RedisConnection:
    """Open a connection that receives every later change. The caller closes it.

    Raises EngineUnavailable, NotAllowed, Unsupported.
    """
    link = await pool.connect()
    try:
        if await link.ask_optional("SUBSCRIBE", "{" + settings.namespace + "}wake") is None:
            raise Unsupported(
                f"{settings.shown}: SUBSCRIBE is rejected, by a proxy or because the user lacks +subscribe"
            )
    except BaseException:
        link.close()
        raise
    return link


async def next_change(link: RedisConnection) -> str:
    """Wait for the name of a group that changed. Raises EngineUnavailable."""
    while True:
        try:
            said = await link.hear(PROBE_EVERY_S)
            if said is None:
                said = await link.ask("PING")  # the answer, or a message that came just before it
        except ErrorReply:  # to PING, as with a full disk: the connection works, and only that was tested
            continue
        except OutcomeUnknown as error:
            raise EngineUnavailable(str(error)) from error
        if said[0] == b"message":
            if (group := str(said[2].decode())) == EVERY_GROUP:
                raise EngineUnavailable("too many groups changed to report each one")
            return group
