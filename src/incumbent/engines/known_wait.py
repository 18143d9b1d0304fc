"""Marks the errors with which an engine delays terms for a known time, such as after a promotion.

That is not an outage, so callers wait for its end even if they have a timeout.
"""

from __future__ import annotations

from typing import TypeVar

from incumbent.errors import EngineError

E = TypeVar("E", bound=EngineError)


def known_wait(error: E) -> E:
    vars(error)["_is_known_wait"] = True  # not a subclass, because engines raise different public types
    return error


def is_known_wait(error: BaseException) -> bool:
    return hasattr(error, "_is_known_wait")
