"""Limits the steps of a demo, so that it reports an overloaded machine instead of hanging."""

import asyncio
import sys
from collections.abc import AsyncGenerator, Callable
from contextlib import asynccontextmanager


class OutOfTime(TimeoutError):
    """A step of a demo took too long."""

    def __init__(self, awaited: str, seconds: float) -> None:
        super().__init__(f"the demo ran out of time: it waited {seconds:g} s for {awaited}")

    def report(self) -> None:
        print(f"incumbent: {self}. Is the machine or the engine overloaded?", file=sys.stderr)


@asynccontextmanager
async def waiting_for(awaited: str, seconds: float) -> AsyncGenerator[None]:
    """Like `asyncio.timeout`, but raises `OutOfTime`."""
    try:
        async with asyncio.timeout(seconds):
            yield
    except TimeoutError:
        raise OutOfTime(awaited, seconds) from None


def exit_code_of(demo: Callable[[], int]) -> int:
    """Run the demo. If it runs out of time, report that and return 1."""
    try:
        return demo()
    except* OutOfTime as group:  # a step may run in a task group
        error = group.exceptions[0]
        assert isinstance(error, OutOfTime)
        error.report()
    return 1
