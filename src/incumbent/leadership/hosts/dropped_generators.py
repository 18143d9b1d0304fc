"""Finds generators that were dropped while they held a lock.

Starlette, for one, doesn't close a streamed response's generator when the client disconnects, and leaves it in a
reference cycle. Only the garbage collector can then end its block, and that never runs while every request waits
for the lock. So it is run from here while a generator holds one.
"""

from __future__ import annotations

import asyncio
import gc
import math
from collections.abc import AsyncGenerator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from types import FrameType
from typing import Final, TypeVar

from incumbent.leadership.hosts.frames import GENERATOR, is_context_manager
from incumbent.system.background import BackgroundThread
from incumbent.system.clock import BoottimeClock, thread_cpu_s

T = TypeVar("T")

INTERVAL_S: Final = 1.0
"""How long a generator holds a lock before the first collection, and the shortest time between two."""
PAUSE_FACTOR: Final = 50
"""The pause after a collection is at least this many times its CPU time, so they take at most 2% of the time."""
PAUSE_S_MAX: Final = 60.0
FRAMES_MAX: Final = 6
"""How many calls can lie between a generator and the block that it enters."""

_next_ns = -math.inf


def is_in_generator(frame: FrameType | None) -> bool:
    """Whether `frame` is a generator or was called by one. Those of `contextlib.contextmanager` are always finished."""
    for _ in range(FRAMES_MAX):
        if frame is None:
            break
        if frame.f_code.co_flags & GENERATOR and not is_context_manager(frame):
            return True
        frame = frame.f_back
    return False


@asynccontextmanager
async def collecting(manager: AbstractAsyncContextManager[T]) -> AsyncGenerator[T, None]:
    """Enter `manager`, and collect garbage regularly until it is left."""
    loop = asyncio.get_running_loop()
    timer: asyncio.TimerHandle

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
    if (began_ns := BoottimeClock().now_ns()) < _next_ns:
        return
    _next_ns = began_ns + PAUSE_S_MAX * 1e9

    def collect() -> None:
        global _next_ns  # noqa: PLW0603
        gc.collect()
        pause_s = max(INTERVAL_S, PAUSE_FACTOR * thread_cpu_s())
        _next_ns = min(_next_ns, began_ns + pause_s * 1e9)

    # Not on the event loop, because the generator's own clean-up may block.
    with suppress(RuntimeError):  # the interpreter is exiting
        BackgroundThread("incumbent-collector", collect)
