"""Starts and awaits tasks in the same way on every event loop."""

import asyncio
import sys
from collections.abc import Awaitable, Coroutine, Sequence
from contextvars import Context, copy_context
from typing import Any, overload

from incumbent.errors import Unsupported
from incumbent.system.unmocked import sleep


def current_task() -> asyncio.Task[Any] | None:
    """Like `asyncio.current_task`, but it returns None in a thread without an event loop."""
    loop = asyncio.events._get_running_loop()  # noqa: SLF001  - get_running_loop() raises there
    return None if loop is None else asyncio.current_task(loop)


def require_asyncio() -> None:
    """Raise Unsupported in a coroutine that another library runs."""
    if asyncio.events._get_running_loop() is None:  # noqa: SLF001
        raise Unsupported(
            "no asyncio event loop is running, and trio is not supported; "
            "use incumbent.blocking in a thread, for example with trio.to_thread.run_sync()"
        )


def start_task[T](
    work: Coroutine[Any, Any, T], *, name: str | None = None, context: Context | None = None
) -> asyncio.Task[T]:
    """Like `asyncio.create_task`, but `work` never begins before the caller has yielded to the event loop.

    An application's task factory may be eager. The task would then see the caller's state half updated.
    """
    loop = asyncio.get_running_loop()
    if loop.get_task_factory() is None:
        return loop.create_task(work, name=name, context=context)
    # A factory need not accept `name=` or `context=`.
    inherited = copy_context() if context is None else context.copy()
    task = inherited.run(loop.create_task, _after_yielding(work))
    if name is not None:
        task.set_name(name)
    task.add_done_callback(lambda _: work.close(), context=context)  # it may be cancelled before it begins
    return task


@overload
async def gather[T, U](first: Awaitable[T], second: Awaitable[U], /) -> tuple[T, U]: ...
@overload
async def gather[T, U, V](
    first: Awaitable[T], second: Awaitable[U], third: Awaitable[V], /
) -> tuple[T, U, V]: ...
@overload
async def gather[T](*works: Awaitable[T]) -> list[T]: ...
async def gather(*works: Awaitable[Any]) -> Sequence[Any]:
    """Like `asyncio.gather`, which drops its caller's cancellation if one of the tasks fails at the same moment.

    A caller that retries after such an error would never stop.
    """
    task = asyncio.current_task()
    assert task is not None
    requests_before = task.cancelling()
    try:
        return await asyncio.gather(*works)
    except Exception as error:
        if task.cancelling() > requests_before:
            raise asyncio.CancelledError from error
        raise


def background_context() -> Context:
    """Return a context that has only the current trace, because the caller's variables can keep its objects alive."""
    context, tracing = Context(), sys.modules.get("opentelemetry.context")
    if tracing is not None and hasattr(tracing, "attach"):  # another thread may still be importing it
        context.run(tracing.attach, tracing.get_current())
    return context


async def _after_yielding[T](work: Coroutine[Any, Any, T]) -> T:
    await sleep(0)
    return await work
