"""The timeouts of a `Client`. A dead holder or a promotion doesn't prolong them, but raises RetryLater.

This only ends waits and reads queues, so a wrong guess costs time and never safety.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Callable
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from typing import Final, TypeVar

from incumbent.errors import LockTaken, RetryLater
from incumbent.leadership.campaign.enter_within import enter_within, no_answer
from incumbent.leadership.context import ClientContext

T = TypeVar("T")
SOON_S: Final = 2.0
"""An obstacle that ends within this time is waited for, because an outage would take longer to report."""
LOOK_S: Final = 0.05
MARGIN_S: Final = 0.5
"""Lets the attempt inside reach its own result, which is more precise."""


@asynccontextmanager
async def enter_strictly(
    context: ClientContext, name: str, block: AbstractAsyncContextManager[T], timeout_s: float, used_s: float
) -> AsyncGenerator[T, None]:
    """Enter a block that has its own timeout, and cancel that wait if it gets extended. `used_s` has already passed."""
    status = context.engine_status
    began_s = status.now_s()
    latest_s = began_s - used_s + timeout_s + context.outage_s + MARGIN_S

    def obstacle() -> RetryLater | None:
        if (left_s := status.known_wait_left_s(since_s=began_s)) is not None:
            problem = "the engine's server has changed, and earlier leases must expire first"
        elif (left_s := context.dead_holders.expires_in(name)) is not None:
            problem = "its holder is probably dead, but has not expired yet"
        else:
            return None
        left_s = max(left_s, MARGIN_S)
        return RetryLater(f"{name}: {problem}; retry in {left_s:.1f} s", left_s)

    found: RetryLater | None = None

    def more_s() -> float:
        nonlocal found
        found = obstacle()
        return 0.0 if status.now_s() >= latest_s or (found and found.retry_after > SOON_S) else LOOK_S

    async with AsyncExitStack() as stack:
        wait_s = max(LOOK_S, timeout_s - used_s)
        try:
            entered = await stack.enter_async_context(
                enter_within(_boxed(block), wait_s, more_s, strict=True)
            )
        except LockTaken as taken:
            raise obstacle() or taken from None
        if entered is None:
            raise found or no_answer(status, name)
        if entered[0] is None and (found := obstacle()):
            raise found
        yield entered[0]


@asynccontextmanager
async def enter_past_dead(
    context: ClientContext, name: str, attempt: Callable[[], AbstractAsyncContextManager[T | None]]
) -> AsyncGenerator[T | None, None]:
    """Repeat an attempt that only a dead holder's waiters have turned away, because a client's waiters give up."""
    while True:
        async with attempt() as value:
            if value is not None or context.dead_holders.expires_in(name) is None:
                yield value
                return
        await asyncio.sleep(MARGIN_S)


@asynccontextmanager
async def _boxed(block: AbstractAsyncContextManager[T]) -> AsyncGenerator[tuple[T], None]:
    """Tells a block that gives None from one that was not entered."""
    async with block as value:
        yield (value,)
