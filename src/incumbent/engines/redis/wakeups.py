"""Notifications of changed groups: the scripts PUBLISH, and one connection SUBSCRIBEs. Redis does not announce expired sessions."""

from contextlib import suppress
from typing import Any, Final

from incumbent.engines.redis.connection import RedisConnection
from incumbent.engines.redis.pool import RedisPool
from incumbent.engines.redis.scripts import EVERY_GROUP, QUIET_CHANNEL
from incumbent.engines.redis.settings import RedisSettings
from incumbent.engines.redis.wire import ErrorReply
from incumbent.engines.wakeups import COMMON, Ready, Wake, Wakeups
from incumbent.errors import EngineUnavailable, OutcomeUnknown, Unsupported
from incumbent.text import get_logger

logger: Final = get_logger(__name__)
POLL_S: Final = 0.25
"""How often a watch looks if SUBSCRIBE is not available."""
PROBE_EVERY_S: Final = 1.0
"""How often the subscribed connection is tested: a lost server would never wake a watch."""


def wakeups(pool: RedisPool, settings: RedisSettings) -> Wakeups:
    async def listen(_: Ready, wake: Wake) -> None:
        first = min(source.channels)
        try:
            link = await subscribe(pool, settings, first)
        except Unsupported as error:
            logger.info("%s; polling for changes every %s s", error, POLL_S)
            return
        asked = confirmed = frozenset([first])
        try:
            while True:
                for channel in source.channels ^ asked:
                    link.send("UNSUBSCRIBE" if channel in asked else "SUBSCRIBE", _name(settings, channel))
                asked, confirmed, said = source.channels, confirmed & source.channels, None
                source.subscribed(confirmed)
                try:
                    async with source.until_channels_change():
                        said = await link.hear(PROBE_EVERY_S)
                    if said is None and source.channels is asked:
                        said = await _probe(link)
                except ErrorReply as error:
                    if confirmed != asked:
                        raise EngineUnavailable(f"a subscription may have been rejected: {error}") from error
                match said:
                    case [b"subscribe", name, _]:
                        confirmed |= {name.decode().removeprefix(_name(settings))[1:]}
                    case [b"message", name, message]:
                        (wake if name.endswith(b"}wake") else source.ring)(_text(message))
        finally:
            link.close()

    source = Wakeups(listen, poll_s=POLL_S)
    return source


def _name(settings: RedisSettings, channel: str = COMMON) -> str:
    return "{" + settings.namespace + "}wake" + (channel and f":{channel}")


async def subscribe_to_all(pool: RedisPool, settings: RedisSettings) -> RedisConnection:
    """Like `subscribe`, for every change including the quiet ones."""
    try:
        return await subscribe(pool, settings, COMMON, QUIET_CHANNEL)
    except Unsupported:
        link = await subscribe(pool, settings, COMMON)  # all that the permissions of earlier releases cover
    logger.warning(
        "%s: locks without waiters may be shown late; grant this user &%s*", settings.shown, _name(settings)
    )
    return link


async def subscribe(pool: RedisPool, settings: RedisSettings, *channels: str) -> RedisConnection:
    """Open a connection that receives every later message on these channels. The caller closes it.

    Raises EngineUnavailable, NotAllowed, Unsupported.
    """
    link = await pool.connect()
    try:
        if await link.ask_optional("SUBSCRIBE", *(_name(settings, each) for each in channels)) is None:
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
        with suppress(ErrorReply):
            if (said := await link.hear(PROBE_EVERY_S) or await _probe(link))[0] == b"message":
                return _text(said[2])


async def _probe(link: RedisConnection) -> Any:
    """Return the response, or a message that came just before it. An ErrorReply, as with a full disk, also passes the test."""
    try:
        return await link.ask("PING")
    except OutcomeUnknown as error:
        raise EngineUnavailable(str(error)) from error


def _text(message: bytes) -> str:
    if (text := message.decode()) == EVERY_GROUP:
        raise EngineUnavailable("too many groups changed to report each one")
    return text
