"""The steps that several workloads share."""

import asyncio
import io
from collections.abc import AsyncIterator, Coroutine, Iterable
from contextlib import AbstractAsyncContextManager, asynccontextmanager, redirect_stdout
from typing import Any

import incumbent
from bench.growth.support.trial import WAIT_S_MAX
from bench.support.workloads import each
from incumbent.recipes import Lock


class Tally:
    """Counts what background tasks do, so that a workload can wait for it without polling."""

    def __init__(self) -> None:
        self.total = 0
        self._wanted = 0
        self._reached = asyncio.Event()

    def add(self) -> None:
        self.total += 1
        if self.total >= self._wanted:
            self._reached.set()

    async def reach(self, total: int) -> None:
        if self.total < total:
            self._wanted = total
            self._reached.clear()
            await asyncio.wait_for(self._reached.wait(), WAIT_S_MAX)

    async def more(self, count: int) -> int:
        """Wait until at least `count` more have been added, and return how many were."""
        before = self.total
        await self.reach(before + count)
        return self.total - before


@asynccontextmanager
async def in_background(coroutines: Iterable[Coroutine[Any, Any, object]]) -> AsyncIterator[None]:
    """Run them during the block. If one fails, so does the block."""
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(coroutine) for coroutine in coroutines]
        yield
        for task in tasks:
            task.cancel()


def connect_as_host(url: str) -> AbstractAsyncContextManager[incumbent.Cluster]:
    """One of many connections that stand for separate hosts. A guardian for each would only measure Python's start."""
    return incumbent.connect(url, guardian=False)


def fill_engine(url: str, count: int) -> None:
    """Leave that many locks in the engine, each with one term in its history."""

    async def fill() -> None:
        async def use(number: int) -> None:
            async with Lock(cluster, f"order-{number}", history=True):
                pass

        async with connect_as_host(url) as cluster:
            await each(range(count), use)

    asyncio.run(fill())


def output_of(*words: str) -> str:
    """Run ``incumbent WORDS`` in this process, because Python's start would hide the cost of a small input."""
    from incumbent.cli import main

    with redirect_stdout(io.StringIO()) as output:
        code = main(words)
    assert code == 0, output.getvalue()[-1000:]
    return output.getvalue()
