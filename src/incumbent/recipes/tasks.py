"""Runs the parts of a recipe together."""

import asyncio
from collections.abc import Awaitable, Coroutine
from contextlib import suppress

from incumbent.system.tasks import start_task


async def first_end(*parts: Coroutine[None, None, None]) -> None:
    """Run all until one ends, and raise what it raised."""
    tasks = [start_task(part) for part in parts]
    try:
        ended, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        for task in ended:
            task.result()
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)


async def wait_at_most(timeout_s: float, wait: Awaitable[object]) -> None:
    with suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            await wait
