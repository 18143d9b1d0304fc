"""Makes blocking methods of async ones: each runs on a portal's event loop while the caller's thread waits."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from functools import wraps
from typing import Any, Concatenate, Generic, ParamSpec, TypeVar

from incumbent.leadership.blocking.portal import Portal

P = ParamSpec("P")
R = TypeVar("R")
T = TypeVar("T")


class BlockingWrapper(Generic[R]):
    """An object that lives on the event loop, and the portal to it."""

    def __init__(self, portal: Portal, inner: R) -> None:
        self.portal = portal
        self.inner = inner


def called(
    method: Callable[Concatenate[R, P], Coroutine[Any, Any, T]],
) -> Callable[Concatenate[BlockingWrapper[R], P], T]:
    """Make a method that waits for the result. It copies the signature and docstring, so they must be true for threads too."""

    @wraps(method)
    def here(face: BlockingWrapper[R], /, *args: P.args, **kwargs: P.kwargs) -> T:
        return face.portal.call(method(face.inner, *args, **kwargs))

    return here
