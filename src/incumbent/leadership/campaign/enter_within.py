"""Enters an async context manager, or gives up: after a timeout, or as soon as somebody else is in the way."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Callable
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from typing import TypeVar

from incumbent.durations import Duration, seconds
from incumbent.errors import EngineUnavailable
from incumbent.leadership.campaign.campaign import CampaignRun
from incumbent.leadership.campaign.candidate import BehindAnother
from incumbent.leadership.campaign.wait_limit import WaitLimit
from incumbent.leadership.context import ClientContext
from incumbent.leadership.support.engine_status import EngineStatus
from incumbent.leadership.term import Term

T = TypeVar("T")


@asynccontextmanager
async def enter_within(
    block: AbstractAsyncContextManager[T], timeout_s: float, more_s: Callable[[], float] | None = None
) -> AsyncGenerator[T | None, None]:
    """Enter `block` and give its value, or None if it was not entered in time. See `WaitLimit`."""

    async def enter() -> T | None:  # a function, so that the block doesn't keep `limit` and with it the task
        limit = asyncio.timeout(None)
        try:
            async with limit:
                with WaitLimit(timeout_s, lambda: limit.reschedule(0), more_s):
                    return await stack.enter_async_context(block)
        except TimeoutError:
            if not limit.expired():
                raise
        return None

    async with AsyncExitStack() as stack:
        yield await enter()


@asynccontextmanager
async def try_enter(
    status: EngineStatus,
    waiting: Callable[[], AbstractAsyncContextManager[T]],
    at_once: Callable[[], AbstractAsyncContextManager[T | None]],
    timeout: Duration,
    *,
    raise_on_outage: bool,
) -> AsyncGenerator[T | None, None]:
    """Try `waiting` for `timeout`. `at_once` decides if the timeout is 0, or if a None has to be confirmed."""
    timeout_s = seconds("timeout", timeout, least=0)
    if timeout_s:
        async with enter_within(waiting(), timeout_s, status.known_wait_s) as value:
            if value is not None or not raise_on_outage:
                yield value
                return
    async with at_once() as value:
        yield value


@asynccontextmanager
async def campaign_at_once(
    context: ClientContext, campaign: CampaignRun
) -> AsyncGenerator[Term | None, None]:
    """Give the term, or None if another candidate or an operator is in the way. Raises EngineUnavailable."""
    campaign.only_as_first()
    held_back = False

    def more_s() -> float:
        nonlocal held_back
        held_back = campaign.blocks_others()
        return 0.0 if held_back else max(campaign.turns.patience_s(), context.engine_status.known_wait_s())

    async with AsyncExitStack() as stack:
        try:
            term = await stack.enter_async_context(enter_within(campaign, context.ttl, more_s))
        except BehindAnother:
            term = None
            await campaign.wait_left()  # or its member would turn away the next process that tries
        else:
            if term is None and not held_back:
                raise no_answer(context.engine_status, campaign.election)
        yield term


def no_answer(status: EngineStatus, name: str) -> EngineUnavailable:
    """The error for an attempt that the engine has not decided within a TTL."""
    cause = status.last_error
    reason = str(cause or "") or "no response in time"
    error = EngineUnavailable(f"{name}: cannot tell whether it is free: {reason}")
    error.__cause__ = cause
    return error
