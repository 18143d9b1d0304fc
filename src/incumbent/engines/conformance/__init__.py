"""The conformance suite for engines: tests every promise of `incumbent.engines.api`.

Write an `EngineHarness` for your engine and run every check against it. With pytest, one test per check:

    @pytest.mark.parametrize("check", CHECKS, ids=lambda check: check.__name__)
    async def test_conformance(check: Check) -> None:
        skipped = await run_check(check, MyHarness())
        if skipped:
            pytest.skip(skipped)

or all at once: ``await check_engine(MyHarness())``. The suite itself does not need pytest.
"""

from collections.abc import Awaitable, Callable
from typing import Final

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

type Check = Callable[[Lab], Awaitable[None]]
"""One check of the conformance suite."""

CHECKS: Final[tuple[Check, ...]] = (
    *sessions.CHECKS,
    *members.CHECKS,
    *claims.CHECKS,
    *watches.CHECKS,
    *cells.CHECKS,
    *progress.CHECKS,
    *listing.CHECKS,
)
"""All checks of the conformance suite. Pass each to `run_check`."""
ATTEMPTS_MAX: Final = 5
"""Attempts of a timed check, if the machine was too slow for it."""


async def run_check(check: Check, harness: EngineHarness) -> str | None:
    """Run one conformance check on its own service. Errors from the engine propagate.

    Returns:
        None if the check passed, or the reason why it doesn't apply.

    Raises:
        NotConforming: The engine violates the protocol. The message says how.
    """
    last: Inconclusive | None = None
    for _ in range(ATTEMPTS_MAX):
        async with harness.service() as service:
            lab = Lab(service)
            try:
                await check(lab)
            except NotApplicable as reason:
                return str(reason)
            except Inconclusive as inconclusive:
                last = inconclusive
                continue
            finally:
                await lab.close()
        return None
    raise NotConforming(
        f"{_name(check)}: this machine is too slow for ttl_s; use a longer one in the harness"
    ) from last


async def check_engine(harness: EngineHarness) -> dict[str, str | None]:
    """Run every conformance check.

    Returns:
        A mapping from each check's name to None if it passed, or to the reason why it doesn't apply.

    Raises:
        ExceptionGroup: Some checks failed. Each exception has the check's name as a note.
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
