"""Keeps a lock until the threads that its block has awaited have ended, by making them workers of its term."""

from concurrent.futures import Future
from typing import Any

from incumbent.leadership.core.workers import Workers
from incumbent.system.awaited_calls import AwaitedCalls, open_blocks


class AwaitedThreads(AwaitedCalls):
    """The executor calls of one block. Leave it while that block still counts as a worker."""

    __slots__ = ("_workers",)

    def __init__(self, workers: Workers) -> None:
        super().__init__()
        self._workers = workers

    def on_abandoned(self, execution: Future[Any]) -> None:
        AbandonedCall(execution, self._workers).register()


class AbandonedCall:
    """A call that has outlasted its block, as a worker of that term."""

    def __init__(self, execution: Future[Any], workers: Workers) -> None:
        self._execution = execution
        self._workers = workers

    def register(self) -> None:
        self._workers.add(self)
        self._execution.add_done_callback(lambda _: self._workers.finish(self))

    def is_running(self) -> bool:
        return not self._execution.done()


def is_in_async_block() -> bool:
    """Whether the caller is in such a block, or in a task or `to_thread` call that one has started."""
    return any(isinstance(block, AwaitedThreads) for block in open_blocks())
