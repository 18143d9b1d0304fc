"""The conformance suite for engines: tests every promise of `incumbent.engines.api`.

Write an `EngineHarness` for your engine and run every check against it. With pytest, one test per check:

    @pytest.mark.parametrize("check", CHECKS, ids=lambda check: check.__name__)
    async def test_conformance(check: Check) -> None:
        skipped = await run_check(check, MyHarness())
        if skipped:
            pytest.skip(skipped)

or all at once: ``await check_engine(MyHarness())``. The suite itself does not need pytest.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Final, TypeAlias

from incumbent.engines.conformance import cells, claims, listing, members, progress, sessions, watches
from incumbent.engines.conformance.harness import (
    EngineHarness,
    Inconclusive,
    Lab,
    NotApplicable,
    NotConforming,
    Service,
)

__all__ = [
    "CHECKS",
    "Check",
    "EngineHarness",
    "Lab",
    "NotConforming",
    "Service",
    "check_engine",
    "run_check",
]

Check: TypeAlias = Callable[[Lab], Awaitable[None]]

CHECKS: Final[tuple[Check, ...]] = (
    *sessions.CHECKS,
    *members.CHECKS,
    *claims.CHECKS,
    *watches.CHECKS,
    *cells.CHECKS,
    *progress.CHECKS,
    *listing.CHECKS,
)
ATTEMPTS_MAX: Final = 5
"""Attempts of a timed check, if the machine was too slow for it."""


async def run_check(check: Check, harness: EngineHarness) -> str | None:
    """Run one check on a service of its own. Returns None if it passed, or the reason why it does not apply.

    Raises NotConforming with the promise that the engine breaks, or the engine's own error.
    """
    for _ in range(ATTEMPTS_MAX):
        async with harness.service() as service:
            lab = Lab(service)
            try:
                await check(lab)
            except NotApplicable as reason:
                return str(reason)
            except Inconclusive:
                continue
            finally:
                await lab.close()
        return None
    raise NotConforming(
        f"{_name(check)}: this machine is too slow for ttl_s; use a longer one in the harness"
    )


async def check_engine(harness: EngineHarness) -> dict[str, str | None]:
    """Run every check. Returns, by the check's name, None if it passed, or the reason why it does not apply.

    Raises ExceptionGroup if checks failed. Each exception has the check's name as a note.
    """
    results: dict[str, str | None] = {}
    failures: list[Exception] = []
    for check in CHECKS:
        try:
            results[_name(check)] = await run_check(check, harness)
        except Exception as error:
            error.add_note(_name(check))
            failures.append(error)
    if failures:
        raise ExceptionGroup(f"{len(failures)} of {len(CHECKS)} checks failed", failures)
    return results


def _name(check: Check) -> str:
    return getattr(check, "__name__", repr(check))
