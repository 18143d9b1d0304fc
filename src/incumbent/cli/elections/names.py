"""Finds the election that an operator means by a name from the program's code, such as ``lock/a`` for ``a``."""

import asyncio
from contextlib import suppress
from typing import Final, NamedTuple

from incumbent.cli.elections.semaphores import read_size
from incumbent.engines.api import Engine
from incumbent.errors import EngineUnavailable, IncumbentError, NotAllowed
from incumbent.leadership.pruning import SHARDS_CELL
from incumbent.leadership.reports.summary import KIND_BY_PREFIX
from incumbent.leadership.state.control import CONTROL_CELL
from incumbent.leadership.state.history import HISTORY_CELL
from incumbent.system.tasks import gather

SEARCH_S_MAX: Final = 2.0
"""For a command that only reads, the search produces a hint, so it must not take long."""
SLOTS_NAMED_MAX: Final = 3


class MeantNames(NamedTuple):
    names: list[str]  # empty if the operator's name may be right
    hint: str = ""


async def before_read(engine: Engine, name: str, timeout_s: float, *, needs_part: bool) -> MeantNames:
    with suppress(IncumbentError, TimeoutError):  # the command itself reports them
        async with asyncio.timeout(min(timeout_s, SEARCH_S_MAX)):
            return await _search(engine, name, needs_part=needs_part)
    return MeantNames([])


async def before_change(engine: Engine, name: str, timeout_s: float) -> MeantNames:
    """Raises if the engine fails, because the change might then succeed for the wrong election."""
    try:
        async with asyncio.timeout(timeout_s):
            return await _search(engine, name, needs_part=True)
    except NotAllowed:  # the command itself reports it, if it needs the same permission
        return MeantNames([])
    except TimeoutError:
        raise EngineUnavailable(f"the engine did not respond within {timeout_s:g} s") from None


async def _search(engine: Engine, name: str, *, needs_part: bool) -> MeantNames:
    if names := await _full_names(engine, name):
        return MeantNames(names, f"no election is called {name}; did you mean {' or '.join(names)}?")
    if needs_part and (size := await read_size(engine, name)) is not None:
        names = [f"{name}/{part}" for part in ("queue", *range(min(size, SLOTS_NAMED_MAX)))]
        return MeantNames(names, f"this command needs a part of {name}; did you mean {' or '.join(names)}?")
    return MeantNames([])


async def _full_names(engine: Engine, name: str) -> list[str]:
    """Return the names with a prefix that are in use, unless an election has exactly this name."""
    if await was_used(engine, name):
        return []
    names = [prefix + name for prefix in KIND_BY_PREFIX]
    exist = await gather(*(_exists(engine, one) for one in names))
    return [one for one, exists in zip(names, exist, strict=True) if exists]


async def is_known(engine: Engine, name: str) -> bool:
    """Return whether the election was used, or ever had settings, such as a pause before its first deployment."""
    return await was_used(engine, name) or (await engine.read_cell(name, CONTROL_CELL)).version > 0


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
    except EngineUnavailable:
        raise
    except IncumbentError:  # the credentials may not cover this prefix, or the name is too long with it
        return False
