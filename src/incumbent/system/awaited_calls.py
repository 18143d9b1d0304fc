"""Finds the threads that a block has awaited and that outlast it, so that its lock can be kept for them.

Cancelling `asyncio.to_thread`, `run_in_executor` or asgiref's `sync_to_async` only ends the wait. All three call the
event loop's `run_in_executor`, so the first block on a loop wraps that method. A context variable tells the wrapper
which blocks the caller is in. When a block ends, the calls that it has awaited and that still run are reported as
abandoned. A call that it has only started isn't, because that may be meant to run forever.
"""

import asyncio
import weakref
from abc import ABC, abstractmethod
from collections.abc import Callable
from concurrent.futures import Executor, Future
from contextvars import Context, ContextVar
from functools import partial
from typing import Any, Final, Self

from incumbent.system.tasks import current_task

AWAITED_LOOK_S: Final = 0.02
"""How often a block checks whether it has begun to wait for a call that it started earlier."""
LOOKS_MAX: Final = 25
"""With more running calls than this, a block checks each of them less often."""

_entered: Final = ContextVar[tuple["AwaitedCalls", ...]]("incumbent_blocks", default=())


class AwaitedCalls(ABC):
    """The executor calls of one block. Enter it on the event loop, in the block's task."""

    __slots__ = ("_awaited", "_running", "_task", "is_open")

    def __init__(self) -> None:
        # The executor's future of each call, which is done once the function can't run any more, and asyncio's.
        self._running: dict[Future[Any], asyncio.Future[Any]] = {}
        self._awaited: set[Future[Any]] = set()
        self._task = weakref.ref(asyncio.current_task())  # other tasks inherit this object
        self.is_open = True

    def __enter__(self) -> Self:
        loop = asyncio.get_running_loop()
        if not isinstance(loop.run_in_executor, _RunInExecutor):
            loop.run_in_executor = _RunInExecutor(loop.run_in_executor)  # type: ignore[method-assign,assignment]
        # It is never reset, because a block can end in another context.
        _entered.set((*open_blocks(), self))
        return self

    def __exit__(self, *_: object) -> None:
        """Any thread can call this."""
        self.is_open = False
        for execution, result in self._running.copy().items():
            if self._is_abandoned(execution, result):
                self.on_abandoned(execution)

    @abstractmethod
    def on_abandoned(self, execution: Future[Any]) -> None:
        """`execution` is done once that call can't run any more."""

    def _is_abandoned(self, execution: Future[Any], result: asyncio.Future[Any]) -> bool:
        if result.cancelled():
            return True
        # A dropped generator's block ends in another task. The one that entered it has moved on to other work.
        is_elsewhere = current_task() is not self._task()
        return execution in self._awaited and not (is_elsewhere and self._waits_for(result))

    def _waits_for(self, result: asyncio.Future[Any]) -> bool:
        return _leads_to(asyncio.capture_call_graph(result, limit=0), self._task())

    def add(self, execution: Future[Any], result: asyncio.Future[Any]) -> None:
        self._running[execution] = result
        execution.add_done_callback(self._forget)
        result.get_loop().call_soon(self._look, execution, context=Context())

    def _forget(self, execution: Future[Any]) -> None:
        self._running.pop(execution, None)
        self._awaited.discard(execution)

    def _look(self, execution: Future[Any]) -> None:
        """`shield`, `wait` and `gather` can stop waiting without cancelling, and asyncio then forgets that wait."""
        result = self._running.get(execution)
        if result is None or result.done() or not self.is_open:
            return
        if self._waits_for(result):
            self._awaited.add(execution)
            execution.add_done_callback(self._forget)  # it may have ended just now
        else:
            pause_s = AWAITED_LOOK_S * max(1, len(self._running) / LOOKS_MAX)
            result.get_loop().call_later(pause_s, self._look, execution, context=Context())


def open_blocks() -> list[AwaitedCalls]:
    return [block for block in _entered.get() if block.is_open]


def _leads_to(graph: asyncio.FutureCallGraph | None, task: object) -> bool:
    """Whether `task` waits for the graph's future, directly or through other tasks."""
    if graph is None:
        return False
    return graph.future is task or any(_leads_to(waiter, task) for waiter in graph.awaited_by)


class _RunInExecutor:
    """Replaces the method on one event loop."""

    def __init__(self, original: Callable[..., asyncio.Future[Any]]) -> None:
        self._original = original

    def __call__(
        self, executor: Executor | None, func: Callable[..., Any], *args: Any
    ) -> asyncio.Future[Any]:
        blocks = open_blocks()
        if not blocks:
            return self._original(executor, func, *args)
        if executor is None:
            # The loop's default executor is private, so a future of our own follows the function.
            execution = Future[Any]()
            result = self._original(None, _FollowedFunction(execution, func), *args)
            result.add_done_callback(lambda _: execution.cancel())  # no effect once it has begun
        else:
            recorder = _RecordingExecutor(executor)
            result = self._original(recorder, func, *args)
            execution = recorder.execution
        for block in blocks:
            block.add(execution, result)
        return result


class _FollowedFunction:
    def __init__(self, execution: Future[Any], function: Callable[..., Any]) -> None:
        self._execution = execution
        self._function = function

    def __call__(self, *arguments: Any) -> Any:
        if not self._execution.set_running_or_notify_cancel():
            return None
        try:
            return self._function(*arguments)
        finally:
            self._execution.set_result(None)

    def __reduce__(self) -> tuple[Any, ...]:
        """A default executor of subinterpreters gets the plain function, which can't be followed there."""
        return partial, (self._function,)


class _RecordingExecutor(Executor):
    """Passes one call on unchanged, because a process pool has to pickle it."""

    execution: Future[Any]

    def __init__(self, executor: Executor) -> None:
        self._executor = executor

    def submit(self, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        self.execution = self._executor.submit(fn, *args, **kwargs)
        return self.execution
