"""Notifications of changed groups, on a connection with LISTEN. Behind a pool that works by transaction LISTEN has no effect."""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable
from typing import Final

import psycopg

from incumbent.engines.postgres.hosts import PostgresHosts
from incumbent.engines.postgres.refusals import translated
from incumbent.engines.quiet import OBSERVE_EVERY_S, may_be_quiet
from incumbent.engines.wakeups import Ready, Wake, Wakeups
from incumbent.errors import EngineUnavailable, WatchLost
from incumbent.system.response_timeout import ResponseTimeout
from incumbent.text import get_logger

logger = get_logger(__name__)

PROBE_EVERY_S: Final = 1.0
"""How long the listening connection may be quiet before it is tested: a lost server would never wake a watch."""
ANY_GROUP: Final = "\0"
"""Woken with every group. No group can have this name."""
UNKNOWN_CHANGES: Final = -1
"""Differs from every group's number of changes."""
ANNOUNCED_MAX: Final = 4096
"""Names that wait for a slow reader of `watch_groups`. Beyond that it is told that any group may have changed."""


class GroupAnnouncer:
    """Passes the names in notifications on to `watch_groups`."""

    def __init__(self) -> None:
        self._readers: dict[object, tuple[str, set[str | None]]] = {}

    def announce(self, group: str) -> None:
        for prefix, names in self._readers.values():
            if group and group.startswith(prefix):
                names.add(group if len(names) < ANNOUNCED_MAX else None)

    async def watch(
        self,
        source: Wakeups,
        prefix: str,
        fingerprint: Callable[[], Awaitable[object]],
        held_locks: Callable[[], Awaitable[dict[str, int]]],
    ) -> AsyncGenerator[str | None]:
        """Polls `held_locks` for quiet changes. Without notifications it polls `fingerprint`, and can't tell which group changed."""
        losses = source.losses
        key = object()
        names = set[str | None]()
        now_s = asyncio.get_running_loop().time
        await source.prepare()
        self._readers[key] = (prefix, names)
        try:
            seen = await fingerprint() if source.polls else None
            held = {} if source.polls else await held_locks()
            due_s = now_s() + OBSERVE_EVERY_S
            yield None
            while losses == source.losses:
                if not source.polls and now_s() >= due_s:
                    before = held
                    held = await held_locks()
                    due_s = now_s() + OBSERVE_EVERY_S
                    for lock in {lock for lock, _ in before.items() ^ held.items()}:
                        yield lock
                elif names:
                    batch = {None} if None in names else names.copy()
                    names.clear()
                    for name in batch:
                        if name is not None and may_be_quiet(name):
                            held[name] = (
                                UNKNOWN_CHANGES  # its last holder may leave before a poll has seen it
                            )
                        yield name
                elif source.polls:
                    await source.wait(source.news(ANY_GROUP), losses)
                    if (found := await fingerprint()) != seen:
                        seen = found
                        yield None
                else:
                    await source.wait(source.news(ANY_GROUP), losses, due_s - now_s())
            raise WatchLost("the connection for notifications was lost")
        finally:
            del self._readers[key]


def wakeups(hosts: PostgresHosts, announcer: GroupAnnouncer) -> Wakeups:
    settings = hosts.settings

    async def listen(_: Ready, wake: Wake) -> None:
        link = await hosts.connect()
        try:
            if link.pooled and settings.wakeups == "auto":
                logger.info(
                    "%s: behind a connection pool; polling for changes every %s s",
                    settings.shown,
                    settings.poll_s,
                )
                return
            listening, heard = frozenset[str](), list[tuple[bytes, str]]()
            while hosts.is_current(link):
                wanted = source.channels
                if wanted is not listening or not heard:  # without a change, this tests the connection
                    changes = "".join(
                        f'{"LISTEN" if each in wanted else "UNLISTEN"} "{each or settings.schema}"; '
                        for each in wanted ^ listening
                    )
                    async with ResponseTimeout(settings.timeout_s):
                        await link.exchange(f"{changes}SELECT 1".encode(), b"SELECT 1")
                    source.subscribed(listening := wanted)
                heard = []
                if source.channels is listening:
                    async with source.until_channels_change():
                        heard = await link.notifications(PROBE_EVERY_S)
                for channel, payload in heard:
                    if channel != settings.schema.encode():
                        source.ring(payload)
                        continue
                    wake(payload)
                    announcer.announce(payload)
                    source.news(ANY_GROUP).set()
            raise EngineUnavailable("another server may be the primary now")
        except psycopg.Error as error:
            raise translated(error) from error
        except TimeoutError as error:
            raise EngineUnavailable(f"no response in {settings.timeout_s} s") from error
        finally:
            link.abort()
            await link.close()

    source = Wakeups(None if settings.wakeups == "poll" else listen, poll_s=settings.poll_s)
    return source
