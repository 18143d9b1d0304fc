"""Reports blocks that may never end, because they wait for themselves or the application has dropped them."""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from contextvars import Context
from typing import Final

from incumbent.errors import InvalidInput
from incumbent.leadership.hosts.block import Block
from incumbent.leadership.hosts.dropped_generators import collecting
from incumbent.leadership.support.environment import log

NESTED_WARNING_S: Final = 5.0
"""How long a block waits silently for a lock that the code which started it holds."""
NESTING_FIX: Final = "don't nest these blocks, or create a lock with reentrant=True"
DROPPED_LOOK_S: Final = 0.5
"""How often to check whether a block can still be left after its task has ended."""


def report_dropped(name: str) -> None:
    log.error("%s: a block was dropped without being left, so it is released", name)


def report_deadlock(name: str, *, may_wait: bool) -> None:
    """The caller would wait for itself. Raises InvalidInput, unless it `may_wait` until it is cancelled."""
    if not may_wait:
        raise InvalidInput("name", f"{name!r} is held by the caller, which would wait forever", NESTING_FIX)
    log.warning("%s: the caller holds this already, and waits until it is cancelled; %s", name, NESTING_FIX)


def watched[T](
    manager: AbstractAsyncContextManager[T], name: str, ahead: Block | None, *, in_generator: bool
) -> AbstractAsyncContextManager[T]:
    """Add the checks that only some blocks need: for a possible deadlock with `ahead`, and for a dropped generator."""
    if ahead is not None:
        manager = _warning_while_behind(ahead, name, manager)
    if in_generator:
        manager = collecting(manager)
    return manager


@asynccontextmanager
async def _warning_while_behind[T](
    ahead: Block, name: str, manager: AbstractAsyncContextManager[T]
) -> AsyncGenerator[T]:
    """Enter `manager` on the cluster's event loop, and log a warning if the block `ahead` keeps it waiting."""

    def warn() -> None:
        if ahead.is_running():
            log.warning(
                "%s: waiting for %g s, because the code that started this task or call holds it. If that code "
                "waits for the result, this is a deadlock: lock only once, in the outer function",
                name,
                NESTED_WARNING_S,
            )

    timer = asyncio.get_running_loop().call_later(NESTED_WARNING_S, warn, context=Context())
    try:
        async with manager as value:
            timer.cancel()
            yield value
    finally:
        timer.cancel()
