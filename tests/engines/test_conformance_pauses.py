"""The conformance suite accepts a correct engine, wherever the process pauses."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from itertools import count

import pytest

from incumbent.engines.api import Engine
from incumbent.engines.conformance import cells, claims, progress, sessions
from incumbent.testing import Check, NotConforming, run_check
from tests.engines.stranger import StrangerEngine
from tests.engines.test_conformance_stranger import StrangerService

TIMED = (
    sessions.check_a_retried_open_renews,
    sessions.check_ttl_is_granted_exactly,
    sessions.check_a_renewed_session_lives,
    sessions.check_a_session_never_ends_early,
    sessions.check_a_silent_session_ends,
    sessions.check_release_delay_is_waited_after_silence,
    sessions.check_the_holders_ttl_decides,
    sessions.check_a_newcomer_ends_nobody_early,
    sessions.check_a_session_that_is_over_stays_over,
    sessions.check_a_killed_clients_session_ends,
    pytest.param(claims.check_never_two_first, marks=pytest.mark.slow),
    claims.check_expiry_reaches_who_waits,
    claims.check_a_claim_after_expiry_finds_nothing,
    claims.check_tokens_rise,
    cells.check_a_guard_refuses_after_expiry,
    *progress.CHECKS,
)
"""The checks that open a session with the short TTL."""


class PausingService(StrangerService):
    """Lets time pass at chosen points. Each call has two points: before and after its effect."""

    def __init__(self, points: range, pause_ttls: float) -> None:
        super().__init__()
        self.paused = False
        self._points = points
        self._pause_s = pause_ttls * self.ttl_s
        self._reached = count()

    async def client(self) -> Engine:
        engine = StrangerEngine(self.store)
        engine.on_request = engine.on_reply = self._pause
        return engine

    async def _pause(self, _method: str) -> None:
        if next(self._reached) in self._points:
            self.paused = True
            await self.pass_time(self._pause_s)

    @asynccontextmanager
    async def service(self) -> AsyncIterator[PausingService]:
        yield self


@pytest.mark.parametrize("pause_ttls", [0.7, 3.0])
@pytest.mark.parametrize("check", TIMED, ids=lambda check: check.__name__)
async def test_a_pause_during_any_call_fails_no_correct_engine(check: Check, pause_ttls: float) -> None:
    for point in count():
        harness = PausingService(range(point, point + 1), pause_ttls)
        assert await run_check(check, harness) is None
        if not harness.paused:
            break
    assert point > 0


async def test_a_machine_that_always_pauses_is_reported_as_too_slow() -> None:
    with pytest.raises(NotConforming, match="too slow") as caught:
        await run_check(sessions.check_a_renewed_session_lives, PausingService(range(1000), 3.0))
    assert "SessionGone" in str(caught.value.__cause__)
