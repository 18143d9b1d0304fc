"""Waits for members that may be dead until they renew or expire.

On PostgreSQL, MySQL and Kubernetes, a client must watch a session for its whole TTL before it may end it. A client
that gave up sooner would never get past a dead holder. `Entry.expires_in` says when waiting is worthwhile.
Nothing here ends a session, so a wrong hint costs time and never safety.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence
from itertools import takewhile
from typing import Final

from incumbent.engines.api import Entry
from incumbent.leadership.support.environment import log
from incumbent.system.unmocked import sleep

POLL_S: Final = 0.25
"""Renewals wake no watch, so a member that may be dead is polled."""
POLLS_PER_WAIT: Final = 32
"""A long wait polls less often: at this fraction of the time that is left."""
SLACK_S: Final = 5.0
"""Time for the requests that follow an expiry."""
LONG_WAIT_S: Final = 30.0
"""A longer wait is logged as a warning, because it looks like a hang."""


def all_expire_in(members: Sequence[Entry]) -> float | None:
    """Seconds until all of these members have expired. None if there are none, or one appears to be alive."""
    times = [member.expires_in for member in members if member.expires_in is not None]
    return max(times) if times and len(times) == len(members) else None


def before_first_live(members: Sequence[Entry]) -> list[Entry]:
    return list(takewhile(lambda member: member.expires_in is not None, members))


def poll_interval(expires_in: float) -> float:
    return max(POLL_S, expires_in / POLLS_PER_WAIT)


def log_wait(group: str, expires_in: float) -> None:
    level = logging.WARNING if expires_in > LONG_WAIT_S else logging.INFO
    log.log(level, "%s: a member may be dead; waiting up to %.1f s for it to expire", group, expires_in)


async def read_without_dead[T](
    group: str, read: Callable[[], Awaitable[T]], members: Callable[[T], Sequence[Entry]]
) -> T:
    """Repeat `read` until each of the `members` of its first result appears to be alive or is gone."""

    def suspects_in(found: T) -> dict[tuple[str, int], float]:
        return {(m.id, m.order): m.expires_in for m in members(found) if m.expires_in is not None}

    found = await read()
    suspects = suspects_in(found)
    if not suspects:
        return found
    log_wait(group, max(suspects.values()))
    loop = asyncio.get_running_loop()
    deadline = loop.time() + max(suspects.values()) + SLACK_S
    while suspects and loop.time() < deadline:
        await sleep(poll_interval(min(suspects.values())))
        found = await read()
        suspects = {key: left for key, left in suspects_in(found).items() if key in suspects}
    return found
