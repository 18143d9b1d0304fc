"""Calls the application's functions, and awaits or rejects a result that is still pending. PURE.

A function's type doesn't show this: a lambda can return a coroutine, and so can an `async def` function.
"""

import inspect
from collections.abc import Awaitable, Callable, Coroutine
from types import CoroutineType, GeneratorType, NoneType
from typing import Any, Final, cast

from incumbent.errors import InvalidInput

PLAIN: Final = frozenset((NoneType, bool, float, str, bytes, list, tuple))  # a shortcut for hot paths
USE_DEF: Final = "use a regular function that finishes its work before it returns"


def is_pending(result: object, *, is_check: bool = False) -> bool:
    """A coroutine has yet to run. Another awaitable, such as a task, is a valid result, except of a check."""
    if type(result) in PLAIN:
        return False
    if isinstance(result, (CoroutineType, GeneratorType)):
        return inspect.isawaitable(result)
    if is_check and hasattr(type(result), "add_done_callback"):  # also a thread pool's future
        return True
    return issubclass(type(result), Awaitable if is_check else Coroutine)  # a mock's `spec` fools isinstance


def discard(result: Any) -> None:
    """Close a coroutine that will never run. A task belongs to the application, and continues."""
    if is_pending(result):
        result.close()


def finished[T](name: str, result: T, *, is_check: bool = False, fix: str = USE_DEF) -> T:
    """Return the result of the function in the argument `name`. Raises InvalidInput if it is pending."""
    if is_pending(result, is_check=is_check):
        kind = "a coroutine" if is_pending(result) else "an awaitable"
        discard(result)
        raise InvalidInput(name, f"returned {kind}, which can't be awaited here", fix)
    return result


async def awaited(result: Any, *, is_check: bool = False, wait: Callable[[Any], Any] | None = None) -> Any:
    """Await the result, through `wait` if there is one, until it is no longer pending."""
    while is_pending(result, is_check=is_check):
        previous, result = result, await (wait(result) if wait else result)
        if result is previous:  # awaiting a client or a pool connects it, and returns the same object
            break
    return result


def call[T](name: str, function: Callable[..., T], *args: object, is_check: bool = False) -> T:
    """Call a function where nothing can be awaited. Raises InvalidInput if its result is pending."""
    return finished(name, function(*args), is_check=is_check)


async def call_async[T](
    name: str, function: Callable[..., Awaitable[T]], *args: Any, is_check: bool = False
) -> T:
    """Call and await a function. Raises InvalidInput for a regular one, because it blocks the event loop."""
    if not is_pending(result := function(*args), is_check=True):
        raise InvalidInput(name, "did not return an awaitable", "use an `async def` function")
    return cast(T, await awaited(await result, is_check=is_check))
