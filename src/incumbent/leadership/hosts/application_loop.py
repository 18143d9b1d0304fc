"""Runs an async caller's callbacks on its own event loop, because the application's connections only work there."""

import asyncio
from collections.abc import Coroutine
from contextvars import ContextVar
from typing import Any

application_loop = ContextVar[asyncio.AbstractEventLoop | None]("incumbent_application_loop", default=None)
"""On a blocking cluster, the event loop of the ``async with``, `run_async` or `BackgroundCampaign.start`."""


def running_application_loop() -> asyncio.AbstractEventLoop | None:
    """A `BackgroundCampaign` can outlive the event loop that started it."""
    loop = application_loop.get()
    return loop if loop is not None and loop.is_running() else None


async def run_on[T](loop: asyncio.AbstractEventLoop | None, work: Coroutine[Any, Any, T]) -> T:
    """With None, it runs here. A cancellation is passed on, without waiting for that loop."""
    if loop is None:
        return await work
    return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(work, loop))
