"""Enters an async context manager, or gives up after a timeout."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from typing import TypeVar

from incumbent.durations import Duration, seconds
from incumbent.errors import EngineUnavailable
from incumbent.leadership.campaign.campaign import Campaign
from incumbent.leadership.campaign.candidate import BehindAnother
from incumbent.leadership.campaign.wait_limit import WaitLimit
from incumbent.leadership.context import ClientContext
from incumbent.leadership.term import Term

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


@asynccontextmanager
async def try_campaign(
    context: ClientContext, campaign: Campaign, timeout: Duration
) -> AsyncGenerator[Term | None, None]:
    """See `Election.try_campaign`."""
    timeout_s = seconds("timeout", timeout, least=0)
    if not timeout_s:
        campaign.only_as_first()
    async with AsyncExitStack() as stack:
        try:
            # Without a timeout the engine still needs time to respond. After a TTL its response would be useless.
            term = await stack.enter_async_context(enter_within(campaign, timeout_s or context.ttl))
        except BehindAnother:
            term = None
        else:
            error = None if term is not None or timeout_s else context.engine_status.last_error
            if error is not None:
                raise EngineUnavailable(
                    f"{campaign.election}: cannot tell whether it is free: {error}"
                ) from error
        yield term
