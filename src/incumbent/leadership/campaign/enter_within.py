"""Enters an async context manager, or gives up after a timeout."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from typing import TypeVar

from incumbent.durations import Duration, seconds
from incumbent.leadership.campaign.wait_limit import WaitLimit

T = TypeVar("T")


@asynccontextmanager
async def enter_within(
    block: AbstractAsyncContextManager[T], timeout: Duration
) -> AsyncGenerator[T | None, None]:
    """Enter `block` and give its value, or None if it was not entered within `timeout`. See `WaitLimit`.

    Raises InvalidInput for a timeout that is not above 0.
    """
    timeout_s = seconds("timeout", timeout)
    async with AsyncExitStack() as stack:
        begun: T | None = None
        limit = asyncio.timeout(None)
        try:
            async with limit:
                with WaitLimit(timeout_s, lambda: limit.reschedule(0)):
                    begun = await stack.enter_async_context(block)
        except TimeoutError:
            if not limit.expired():
                raise
        yield begun
