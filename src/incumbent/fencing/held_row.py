"""Rejects a handler's check of the row that its own request has locked, which would wait for ever."""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Final

from incumbent.errors import InvalidInput

_names: Final[ContextVar[set[str]]] = ContextVar("incumbent.fencing.held_row")


@contextmanager
def marked_as_held(name: str) -> Iterator[None]:
    """Note that the caller has locked this fence's row. Tasks and threads that inherit the context see it too."""
    names = {name}
    with _names.set(names):
        try:
            yield
        finally:
            names.clear()  # a task can outlive the request that started it


def reject_held(name: str) -> None:
    """Raises InvalidInput."""
    if name in _names.get(()):
        raise InvalidInput(
            "exclusive",
            f"the middleware holds the fence {name!r} in a database, so its handler can't check it again",
            "pass exclusive=False to the middleware, since the handler's own check protects its transaction",
        )
