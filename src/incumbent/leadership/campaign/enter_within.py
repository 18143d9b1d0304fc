"""Enters an async context manager, or gives up: after a timeout, or as soon as somebody else is in the way."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Callable
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager, suppress
from typing import Final, TypeVar

from incumbent.durations import Duration, seconds
from incumbent.errors import EngineUnavailable, IncumbentError, LockTaken
from incumbent.leadership.campaign.campaign import CampaignRun
from incumbent.leadership.campaign.election_wait import BehindAnother
from incumbent.leadership.campaign.giving_up import is_taken
from incumbent.leadership.campaign.wait_limit import WaitLimit
from incumbent.leadership.context import ClientContext
from incumbent.leadership.support.engine_status import EngineStatus
from incumbent.leadership.term import Term
from incumbent.system.timers import Timeout

T = TypeVar("T")
TAKEN_S: Final = 2.0
"""For this long after giving up, a caller reads before it joins. Only a join tells a holder that its lock is wanted."""
BRIEFLY_S: Final = 0.5
"""The limit for that read, and for the departure of a caller that has given up."""


@asynccontextmanager
async def enter_within(
    block: AbstractAsyncContextManager[T],
    timeout_s: float,
    more_s: Callable[[], float] | None = None,
    *,
    strict: bool = False,
) -> AsyncGenerator[T | None, None]:
    """Enter `block` and give its value, or None if it was not entered in time. See `WaitLimit`."""

    async def enter() -> T | None:  # a function, so that the block doesn't keep `limit` and with it the task
        limit = asyncio.timeout(None)
        try:
            async with limit:
                with WaitLimit(timeout_s, lambda: limit.reschedule(0), more_s, strict=strict):
                    return await stack.enter_async_context(block)
        except TimeoutError:
            if not limit.expired():
                raise
        return None

    async with AsyncExitStack() as stack:
        yield await enter()


@asynccontextmanager
async def try_enter(
    context: ClientContext,
    election: str,
    waiting: Callable[[], AbstractAsyncContextManager[T]],
    at_once: Callable[[], AbstractAsyncContextManager[T | None]],
    timeout: Duration,
    *,
    raise_on_outage: bool,
) -> AsyncGenerator[T | None, None]:
    """Try `waiting` for `timeout`. `at_once` decides if the timeout is 0, or if a None has to be confirmed."""
    timeout_s = seconds("timeout", timeout, least=0)
    if timeout_s:
        async with enter_within(waiting(), timeout_s, context.engine_status.known_wait_s) as value:
            if value is None and not raise_on_outage and context.engine_status.last_error is None:
                # Let the member leave first, because the process may be frozen once its caller has responded.
                with suppress(TimeoutError), Timeout(context.timers(BRIEFLY_S)):
                    await context.queue_lock(election).is_busy()
            if value is not None or not raise_on_outage:
                yield value
                return
    async with at_once() as value:
        yield value


@asynccontextmanager
async def or_taken(
    name: str,
    block: Callable[..., AbstractAsyncContextManager[T | None]],
    *args: object,
    raise_on_outage: bool,
) -> AsyncGenerator[T, None]:
    """Raise LockTaken instead of giving None."""
    async with block(*args, raise_on_outage=raise_on_outage) as value:
        if value is None:
            raise LockTaken(name)
        yield value


@asynccontextmanager
async def campaign_at_once(
    context: ClientContext, campaign: CampaignRun
) -> AsyncGenerator[Term | None, None]:
    """Give the term, or None if another candidate or an operator is in the way. Raises EngineUnavailable."""
    if await _is_still_taken(context, campaign.election):
        yield None
        return
    campaign.only_as_first()
    held_back = False

    def more_s() -> float:
        nonlocal held_back
        held_back = campaign.blocks_others()
        return 0.0 if held_back else max(campaign.turns.patience_s(), context.engine_status.known_wait_s())

    async with AsyncExitStack() as stack:
        try:
            term = await stack.enter_async_context(enter_within(campaign, context.outage_s, more_s))
        except BehindAnother:
            term = None
            await campaign.wait_left()  # or its member would turn away the next process that tries
        else:
            if term is None and not held_back:
                raise no_answer(context.engine_status, campaign.election)
        yield term


async def _is_still_taken(context: ClientContext, election: str) -> bool:
    """Any doubt returns False, so that a full attempt decides."""
    if context.closed or context.engine_status.now_s() >= context.taken_s.get(election, -TAKEN_S) + TAKEN_S:
        return False
    with suppress(IncumbentError, TimeoutError), Timeout(context.timers(BRIEFLY_S)):
        if await context.queue_lock(election).is_busy():  # otherwise our own member has left
            return True
        with await context.lock_turns.claims.turn():
            state = await context.read_election(election)
        context.absent_waiters.saw(election, state.roster)
        if is_taken(state.roster.members, state.control):
            return True
    context.taken_s.pop(election, None)
    return False


def no_answer(status: EngineStatus, name: str) -> EngineUnavailable:
    """The error for an attempt that the engine has not decided within `outage_s`."""
    cause = status.last_error
    reason = str(cause or "") or "no response in time"
    error = EngineUnavailable(f"{name}: cannot tell whether it is free: {reason}")
    error.__cause__ = cause
    return error
