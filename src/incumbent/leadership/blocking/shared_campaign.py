"""Lets `campaign.run` work on the application's event loop, with campaigns that live on the portal's."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

from incumbent.errors import EngineUnavailable
from incumbent.leadership.blocking.remote import Remote
from incumbent.leadership.campaign.campaign import CampaignRun
from incumbent.leadership.hosts.hold import HoldRequest
from incumbent.leadership.reasons import Reason
from incumbent.leadership.term import Term, was_told

LEAVE_S_MAX: Final = 1.0
"""How long a cancelled candidate waits until it has left the queue, because its process may end next."""


class SharedCampaign:
    """A `WorkCampaign` for the `CampaignRun` that `make` returns. What it uses without the portal is thread-safe."""

    def __init__(self, remote: Remote[Any], name: str, make: Callable[[], CampaignRun]) -> None:
        self.election = name
        self.kept_task: asyncio.Task[object] | None = None
        self._remote = remote
        self._make = make
        self._portal = remote.connection().portal
        self._run: CampaignRun | None = None  # created on the portal's event loop, on entering

    @property
    def _entered_run(self) -> CampaignRun:
        assert self._run is not None
        return self._run

    @property
    def ttl(self) -> float:
        return self._entered_run.ttl

    @property
    def unnoticed_loss(self) -> Reason | None:
        return self._entered_run.unnoticed_loss

    @property
    def ended_for(self) -> Reason | None:
        return None if self._run is None else self._run.ended_for

    def end(self, reason: Reason) -> bool:
        return self._entered_run.end(reason)

    async def __aenter__(self) -> Term:
        def make(_: object) -> CampaignRun:
            self._run = self._make()
            self._run.kept_task = self.kept_task
            return self._run

        self._hold = self._remote.hold(HoldRequest(self.election), make)
        try:
            self._term = await self._hold.__aenter__()
        except asyncio.CancelledError:
            if self._run is not None:
                with suppress(TimeoutError, EngineUnavailable):
                    async with asyncio.timeout(LEAVE_S_MAX):
                        await self._portal.call_async(self._run.wait_gone())
            raise
        return self._term

    async def __aexit__(self, *exception: Any) -> None:
        await self._hold.__aexit__(*exception)

    @property
    def body_was_told(self) -> bool:
        return self._hold.was_cancelled or was_told(self._term)

    async def record_before_exit(self) -> None:
        await self._portal.call_async(self._entered_run.record_before_exit())

    async def wait_lease_gone(self, interval_s: float) -> None:
        with suppress(EngineUnavailable):  # the client is closed
            await self._portal.call_async(self._entered_run.wait_lease_gone(interval_s))

    async def wait_others_may_lead(self, interval_s: float) -> None:
        await self._portal.call_async(self._entered_run.wait_others_may_lead(interval_s))
