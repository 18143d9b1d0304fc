"""Marks the errors with which an engine delays terms for a known time, such as after a promotion.

That is not an outage, so callers wait for its end even if they have a timeout. A `Client` reports when it ends instead.
"""

from incumbent.errors import EngineError


def known_wait[E: EngineError](error: E, left_s: float = 0.0) -> E:
    vars(error)["_known_wait_s"] = left_s  # not a subclass, because engines raise different public types
    return error


def is_known_wait(error: BaseException) -> bool:
    return hasattr(error, "_known_wait_s")


def known_wait_left_s(error: BaseException) -> float:
    """Return how long the wait was expected to last when the error was raised, or 0 if that is unknown."""
    return getattr(error, "_known_wait_s", 0.0)
