"""Finds out whether an engine has any elections, so that a command can point out a URL that leads to an empty place."""

import asyncio
from contextlib import aclosing
from typing import Final

from incumbent.engines import registry
from incumbent.engines.api import Engine, ListingEngine
from incumbent.engines.inputs import NeverUsed
from incumbent.errors import IncumbentError

LOOK_TIMEOUT_S: Final = 3.0
"""The result only changes a message, so it must not hold up a recovery for long."""


async def has_elections(url: str) -> bool | None:
    """Whether the engine stores an election or a lock that these credentials may read. None if unknown. Writes nothing."""
    resolved = registry.resolve(url)
    if resolved.scheme == "cluster" and resolved.parsed is not None and not resolved.parsed.hosts:
        return None  # opening this URL would start its voter
    try:
        async with asyncio.timeout(LOOK_TIMEOUT_S):
            engine = await registry.look(url)
            try:
                return await _has_groups(engine)
            finally:
                await engine.close()
    except NeverUsed:
        return False
    except IncumbentError, TimeoutError:
        return None


async def _has_groups(engine: Engine) -> bool | None:
    if not isinstance(engine, ListingEngine):
        return None
    async with aclosing(engine.list_groups()) as pages:
        async for page in pages:
            if page:
                return True
    return False
