"""Finds generators that were dropped while they held a lock.

Starlette, for one, doesn't close a streamed response's generator when the client disconnects, and leaves it in a
reference cycle. Only the garbage collector can then end its block, and that never runs while every request waits
for the lock. A collection stops the whole process, so one is forced only after somebody else has asked for the lock.
"""

import gc
import math
from collections.abc import AsyncGenerator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from contextvars import Context
from typing import Final

from incumbent.leadership.hosts.body import Body, body_in
from incumbent.system.background import BackgroundThread
from incumbent.system.clock import BoottimeClock, thread_cpu_s
from incumbent.system.tasks import start_task
from incumbent.system.unmocked import sleep

INTERVAL_S: Final = 1.0
"""How long a generator holds a lock before the first collection, and the shortest time between two."""
PAUSE_FACTOR: Final = 50
"""The pause after a collection is at least this many times its CPU time, so they take at most 2% of the time."""
PAUSE_S_MAX: Final = 60.0

_next_ns = -math.inf


@asynccontextmanager
async def collecting[T](manager: AbstractAsyncContextManager[T]) -> AsyncGenerator[T]:
    """Enter `manager` for a generator's block."""
    async with manager as value:
        task = start_task(collect_on_demand(body_in(value)), name="incumbent-collector", context=Context())
        try:
            yield value
        finally:
            with suppress(RuntimeError):  # the event loop is closed
                task.cancel()


async def collect_on_demand(body: Body | None) -> None:
    while body is not None:
        await sleep(INTERVAL_S)
        has_ended = body.cancellation.sent or body.cancellation.is_withdrawn
        # Once the term has ended, the queue is no longer watched, and only the block delays the next holder.
        if BoottimeClock().now_ns() >= _next_ns and (has_ended or await body.is_wanted()):
            _collect_if_due()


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
