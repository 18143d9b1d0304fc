"""Remembers which holds a context has entered, so that `hold` can recognise nested blocks.

A task inherits its creator's context. So a hold that is listed here doesn't necessarily enclose the caller.
"""

import weakref
from contextvars import ContextVar
from typing import Any, Final, Protocol


class Entered(Protocol):
    def _runs(self) -> bool: ...


type Key = tuple[int, str]
"""The `id` of a cluster, and the name of what is held."""
type References = tuple[weakref.ref[Entered], ...]
NONE_ENTERED: Final[dict[Key, References]] = {}
_entered: ContextVar[dict[Key, References]] = ContextVar("incumbent_holds")
"""Contexts share the dictionary, so it is replaced and never changed."""


def remember(key: Key, hold: Entered) -> None:
    before = _entered.get(NONE_ENTERED)
    # A block can end in another context, so finished ones are removed here: whenever the size has doubled.
    is_power_of_two = len(before).bit_count() == 1
    entered = _without_finished(before) if is_power_of_two else before.copy()
    earlier = _still_running(entered[key]) if key in entered else ()
    entered[key] = (*earlier, weakref.ref(hold))
    _entered.set(entered)


def running_holds(key: Key) -> list[Any]:
    """Return this context's holds whose blocks still run, oldest first.

    Don't keep the result during a wait: a hold that is referenced never counts as dropped.
    """
    holds = []
    for reference in _entered.get(NONE_ENTERED).get(key, ()):
        hold = reference()
        if hold is not None and hold._runs():  # noqa: SLF001
            holds.append(hold)
    return holds


def all_running_holds() -> list[Any]:
    return [hold for key in _entered.get(NONE_ENTERED) for hold in running_holds(key)]


def _without_finished(entered: dict[Key, References]) -> dict[Key, References]:
    remaining = {}
    for key, references in entered.items():
        if running := _still_running(references):
            remaining[key] = running
    return remaining


def _still_running(references: References) -> References:
    running = []
    for reference in references:
        hold = reference()
        if hold is not None and hold._runs():  # noqa: SLF001
            running.append(reference)
    return tuple(running)
