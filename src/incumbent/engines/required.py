"""Adapts an engine to the guarantees in ``require=``, before `registry.connect` checks that it has them."""

from abc import ABC, abstractmethod
from collections.abc import Collection
from typing import Any, Protocol, Self, TypeGuard

from incumbent.engines.api import Engine
lazy from incumbent.engines.overdue import OverdueMarks


class AdaptableSettings(ABC):
    """Settings with a default that gives up a guarantee, unless the application requires it."""

    __slots__ = ()

    @abstractmethod
    def requiring(self, guarantees: Collection[str]) -> Self:
        """Return the settings with which to open the engine for these guarantees."""


class HasOverdueMarks[K](Protocol):
    """An engine that uses wall clocks to end overdue sessions sooner: see `engines.expiry`. `K` identifies a session."""

    overdue_marks: "OverdueMarks[K]"  # noqa: UP037  - would load the lazy name


def adapt_settings(settings: object, required: Collection[str]) -> object:
    """Call this before the engine is opened."""
    if isinstance(settings, AdaptableSettings):
        return settings.requiring(required)
    return settings


def adapt_engine(engine: Engine, required: Collection[str]) -> None:
    """Call this before the engine has a session."""
    if "survives_clock_step" in required and _has_overdue_marks(engine):
        engine.overdue_marks.is_enabled = False


def _has_overdue_marks(engine: object) -> TypeGuard[HasOverdueMarks[Any]]:
    # Since Python 3.12, `isinstance` would miss a third-party engine that forwards to one of ours with `__getattr__`.
    return getattr(engine, "overdue_marks", None) is not None
