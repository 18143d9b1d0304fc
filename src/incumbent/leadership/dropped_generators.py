"""Finds generators that were dropped while they held a lock.

Starlette, for one, doesn't close a streamed response's generator when the client disconnects, and leaves it in a
reference cycle. Only the garbage collector can then end its block, and that never runs while every request waits
for the lock. So it is run from here while a generator holds one.
"""

from __future__ import annotations

import asyncio
import gc
import inspect
import math
from collections.abc import AsyncGenerator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from types import FrameType
from typing import Final, TypeVar

from incumbent.system.background import BackgroundThread
from incumbent.system.clock import BoottimeClock

T = TypeVar("T")

INTERVAL_S: Final = 1.0
"""How long a generator holds a lock before the first collection, and the shortest time between two."""
PAUSE_FACTOR: Final = 50
"""The pause after a collection is at least this many times its duration, so they take at most 2% of the time."""
PAUSE_S_MAX: Final = 60.0
GENERATOR: Final = inspect.CO_GENERATOR | inspect.CO_ASYNC_GENERATOR
ENTERING: Final = frozenset({"__enter__", "__aenter__", "enter_context", "enter_async_context"})

_next_ns = -math.inf


def caller_of(frame: FrameType | None) -> tuple[FrameType | None, bool]:
    """Return the function call on whose behalf `frame` enters a block, and whether it iterates over a generator to do so.

    A generator behind `contextlib.contextmanager` doesn't count, because its ``with`` statement finishes it.
    """
    iterates = False
    while frame is not None and (frame.f_code.co_flags & GENERATOR or frame.f_code.co_name in ENTERING):
        iterates, frame = frame.f_code.co_name not in ENTERING, frame.f_back
    return frame, iterates


@asynccontextmanager
async def collecting(manager: AbstractAsyncContextManager[T]) -> AsyncGenerator[T, None]:
    """Enter `manager`, and collect garbage regularly until it is left."""
    loop = asyncio.get_running_loop()

    def tick() -> None:
        nonlocal timer
        timer = loop.call_later(INTERVAL_S, tick)
        _collect_if_due()

    async with manager as value:
        timer = loop.call_later(INTERVAL_S, tick)
        try:
            yield value
        finally:
            timer.cancel()


def _collect_if_due() -> None:
    global _next_ns  # noqa: PLW0603  - there is one collector for all clusters
    now_ns = BoottimeClock().now_ns
    if (began_ns := now_ns()) < _next_ns:
        return
    _next_ns = began_ns + PAUSE_S_MAX * 1e9

    def collect() -> None:
        global _next_ns  # noqa: PLW0603
        gc.collect()
        _next_ns = min(_next_ns, began_ns + max(INTERVAL_S * 1e9, PAUSE_FACTOR * (now_ns() - began_ns)))

    # Not on the event loop, because the generator's own clean-up may block.
    with suppress(RuntimeError):  # the interpreter is exiting
        BackgroundThread("incumbent-collector", collect)
