"""A checker that never failed proves nothing: each check of the suite sees the fault planted for it."""

import asyncio
from dataclasses import replace

import pytest

from incumbent.engines.api import Entry, Roster
from incumbent.engines.conformance import progress
from incumbent.engines.conformance.sessions import _read_until_gone
from incumbent.errors import IncumbentError
from incumbent.testing import CHECKS, Check, NotConforming, check_engine, run_check
from tests.engines.broken import FAULTS, EachClientRestartsTheTtl, TwoLead
from tests.engines.test_conformance_stranger import StrangerHarness


def name_of(check: Check) -> str:
    return getattr(check, "__name__", "")


@pytest.mark.parametrize("check", CHECKS, ids=name_of)
async def test_the_check_sees_the_fault_planted_for_it(check: Check) -> None:
    fault = FAULTS[name_of(check)]
    with pytest.raises((NotConforming, IncumbentError)) as caught:
        await run_check(check, StrangerHarness(fault.store, fault.engine, patience_s=0.05))
    assert "too slow" not in str(caught.value), "the fault was mistaken for a pause"


def test_every_fault_is_planted_for_a_check() -> None:
    assert set(FAULTS) == {name_of(check) for check in CHECKS}


async def test_all_failures_are_told_by_the_names_of_their_checks() -> None:
    with pytest.raises(ExceptionGroup) as caught:
        await check_engine(StrangerHarness(TwoLead, patience_s=0.05))
    named = {note for error in caught.value.exceptions for note in getattr(error, "__notes__", [])}
    assert {"check_only_the_first_claims", "check_never_two_first"} <= named
    assert "check_cell_sizes" not in named


async def test_an_engine_that_never_waits_hangs_no_check() -> None:
    """Its methods return at once, so the suite has to give others their turn."""

    class Immediate:
        members: tuple[Entry, ...] = (Entry("a", 1, b"", ours=True),)

        async def roster(self, group: str) -> Roster:
            return Roster(1, self.members)

    engine = Immediate()
    asyncio.get_running_loop().call_soon(setattr, engine, "members", ())
    async with asyncio.timeout(5):
        await _read_until_gone(engine, ["g"])


async def test_an_observer_engine_without_the_expiry_hint_is_skipped_with_a_reason() -> None:
    class Observer(EachClientRestartsTheTtl):
        @property
        def guarantees(self):
            return replace(super().guarantees, server_clock="observer")

    check = progress.check_short_lived_clients_work_after_the_holder_dies
    assert "expires_in" in str(await run_check(check, StrangerHarness(engine_type=Observer)))
