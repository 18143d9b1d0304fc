"""Finds the election that an operator means by a name from the program's code, such as ``lock/a`` for ``a``."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

from incumbent.cli.elections.semaphores import read_size
from incumbent.engines.api import Engine
from incumbent.errors import IncumbentError
from incumbent.leadership.pruning import SHARDS_CELL
from incumbent.leadership.reports.summary import KIND_BY_PREFIX
from incumbent.leadership.state.history import HISTORY_CELL
from incumbent.system.tasks import gather

SEARCH_S_MAX: Final = 2.0
"""The search only produces a hint, so it must not delay the command for long."""
SLOTS_NAMED_MAX: Final = 3


async def full_names(engine: Engine, name: str, timeout_s: float) -> list[str]:
    """Return the names with a prefix that are in use, unless an election has exactly this name."""
    with suppress(IncumbentError, TimeoutError):  # the command itself reports them
        async with asyncio.timeout(min(timeout_s, SEARCH_S_MAX)):
            if not await was_used(engine, name):
                names = [prefix + name for prefix in KIND_BY_PREFIX]
                exist = await gather(*(_exists(engine, one) for one in names))
                return [one for one, exists in zip(names, exist, strict=True) if exists]
    return []


async def semaphore_parts(engine: Engine, name: str, timeout_s: float) -> list[str]:
    """If `name` is a whole semaphore, return the names of its queue and its slots."""
    with suppress(IncumbentError, TimeoutError):
        async with asyncio.timeout(min(timeout_s, SEARCH_S_MAX)):
            if (size := await read_size(engine, name)) is not None:
                return [f"{name}/{part}" for part in ("queue", *range(min(size, SLOTS_NAMED_MAX)))]
    return []


async def was_used(engine: Engine, name: str) -> bool:
    """Return whether the election has candidates or a history. Settings don't count: a typo creates those too."""
    if (await engine.roster(name)).members:
        return True
    return (await engine.read_cell(name, HISTORY_CELL)).value is not None


async def _exists(engine: Engine, name: str) -> bool:
    try:
        if name.startswith("semaphore/"):
            return await read_size(engine, name) is not None
        if name.startswith("standby/") and (await engine.read_cell(name, SHARDS_CELL)).value is not None:
            return True
        return await was_used(engine, name)
    except IncumbentError:  # the credentials may not cover this prefix, or the name is too long with it
        return False
