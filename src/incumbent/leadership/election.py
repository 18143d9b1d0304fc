"""One election, as the program uses it: campaign, observe, resign, hand over."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager
from functools import partial
from typing import Final, TypeVar

from incumbent.durations import Duration, seconds
from incumbent.engines.inputs import check_name, check_value
from incumbent.errors import LeadershipLost
from incumbent.leadership.campaign.campaign import Campaign
from incumbent.leadership.campaign.enter_within import campaign_at_once, try_enter
from incumbent.leadership.campaign.run import run
from incumbent.leadership.context import ClientContext
from incumbent.leadership.events import Listener
from incumbent.leadership.observe import observe, read_leader
from incumbent.leadership.operations import Operations
from incumbent.leadership.results import Handover, ResultCode
from incumbent.leadership.rules.leader import Candidate, Sighting
from incumbent.leadership.rules.lease import Reason
from incumbent.leadership.rules.preference import Preference
from incumbent.leadership.supervision.health_probe import HealthProbe
from incumbent.leadership.supervision.options import SupervisionOptions
from incumbent.leadership.term import Term

T = TypeVar("T")

RELEASE_DELAY_S: Final = 1.0
"""Requests that a dead leader has already sent may still arrive. Its successor begins this much later, unless every resource
checks tokens."""
HAND_OVER_S_MAX: Final = 3600.0


class Election:
    """One election, as seen by one candidate of this process. Made by `Cluster.election`."""

    def __init__(
        self,
        context: ClientContext,
        campaigns: set[Campaign],
        *,
        name: str,
        candidate: str,
        fenced: bool,
        preference: Preference,
        listener: Listener | None,
        supervision: SupervisionOptions,
    ) -> None:
        self.name = check_name("name", name)
        self.candidate = check_name("candidate", candidate)
        self.fenced = fenced
        self.preference = preference
        self._context = context
        self._campaigns = campaigns
        self._listener = listener
        self._supervision = supervision
        self._is_lock = False
        self._history = True
        healthy = supervision.healthy
        self._probe = (
            None if healthy is None else HealthProbe(healthy, supervision.probe_timeout, context.tasks)
        )

    def campaign(self, value: bytes | str = b"") -> Campaign:
        """``async with election.campaign() as term:`` waits until elected, then runs the block as the leader.

        If the leadership is lost, the block is cancelled before the lease can expire, and the ``async with`` raises
        LeadershipLost(reason). If the block ends by itself, the leadership ends cleanly, and an exception of the block
        propagates. `value` is for observers; text is encoded as UTF-8.

        Two campaigns of one cluster object in the same election wait for each other. Raises InvalidInput if the value is too
        large, and EngineUnavailable if the cluster object is closed meanwhile.
        """
        return Campaign(
            self._context,
            self._campaigns,
            election=self.name,
            candidate=self.candidate,
            value=check_value(value),
            preference=self.preference,
            release_delay=0.0 if self.fenced else RELEASE_DELAY_S,
            listener=self._listener,
            supervision=self._supervision,
            probe=self._probe,
            is_lock=self._is_lock,
            history=self._history,
        )

    def try_campaign(
        self, timeout: Duration, value: bytes | str = b"", *, raise_on_outage: bool = False
    ) -> AbstractAsyncContextManager[Term | None]:
        """As `campaign`, but ``async with election.try_campaign(2) as term:`` gives None if this candidate is not elected within
        2 s. The block runs in both cases. A candidate that was not elected leaves the queue in the background and never leads.

        On PostgreSQL and Kubernetes, if every candidate in front may be dead, the wait continues past the
        timeout until one renews or all have expired. Use `asyncio.timeout` for a strict limit.
        If the engine was failing when the wait ended, its error is logged and is in `Cluster.last_error`.

        A timeout of 0 waits for the engine, but not for another candidate. If the engine fails for a whole TTL, it raises
        EngineUnavailable. A paused election gives None after a TTL. With `raise_on_outage`, a longer timeout ends with one such
        attempt, so None never stands for an outage.

        Raises InvalidInput for a negative timeout.
        """
        campaign = partial(self.campaign, check_value(value))
        return try_enter(
            campaign,
            lambda: campaign_at_once(self._context, campaign()),
            timeout,
            raise_on_outage=raise_on_outage,
        )

    async def run(
        self,
        work: Callable[[Term], Awaitable[T]],
        *,
        value: bytes | str = b"",
        standby: Callable[[], Awaitable[object]] | None = None,
    ) -> T:
        """Campaign and call ``work(term)`` as the leader. After each loss campaign again, after a random pause of up to 2 s.

        When `work` returns, the leadership ends and `run` returns its result. An exception of `work` propagates. `work` is called
        once for each term, so it must be able to start again. If `work` returns because its term is over, it is called again in
        the next term. If it returns without having noticed a loss, for example after blocking the event loop for a TTL, it is not
        called again.

        ``standby()`` runs while this candidate does not lead. It is called for each wait, and cancelled and awaited before `work`
        begins. An exception of `standby` ends the run and propagates.
        """
        return await run(self._context, lambda: self.campaign(value), work, standby)

    def observe(self) -> AsyncGenerator[Sighting, None]:
        """Yield who leads: a Leader, None (no leader) or UNKNOWN (no contact). First the present state, then each change.

        Quick changes are merged into the latest. Tokens never fall.
        """
        return observe(self._context, self.name)

    async def leader(self) -> Sighting:
        """Return who leads now, or UNKNOWN if the engine does not answer within a TTL."""
        return await read_leader(self._context, self.name)

    @property
    def _own_campaigns(self) -> tuple[Campaign, ...]:
        """The open campaigns of this cluster object in this election. At most one leads; the others wait for it."""
        return tuple(c for c in tuple(self._campaigns) if c.election == self.name)

    def resign_here(self) -> None:
        """As `resign`, called from the thread in which the body runs (``term.in_this_thread()``). Does not wait. Raises
        LeadershipLost if there was a leadership."""
        for campaign in self._own_campaigns:
            if campaign.in_this_thread and campaign.end(Reason.RESIGNED):
                raise LeadershipLost(Reason.RESIGNED)

    async def resign(self) -> bool:
        """End this process's leadership in this election. Returns False if there was none.

        The block is cancelled, and the successor begins when the block has ended; this call waits for that. Called inside the
        block it does not return: the block ends there, as by any loss.
        """
        resigned = False
        for campaign in self._own_campaigns:
            if campaign.end(Reason.RESIGNED):
                resigned = True
                await asyncio.sleep(0)  # the body's own task is cancelled here
                await campaign.wait_gone()
        return resigned

    async def handover(
        self, to: str | None = None, *, warm_s: Duration = 10.0, drain_s: Duration = 5.0
    ) -> Handover:
        """Hand this process's leadership over to the candidate called `to`, or to the one with the highest priority that has
        waited longest.

        The successor runs its `warm_up` for at most `warm_s`, and the candidates between make room. The block learns of it from
        `Term.wait_handover` and has `drain_s` to end; then it is cancelled. If the successor is gone, unfit or not ready in time,
        this process leads on, and the `Handover` says why (P40).

        Called inside the block it does not return if it succeeds: the block ends there. Raises InvalidInput.
        """
        warming_s = seconds("warm_s", warm_s, 0.0, HAND_OVER_S_MAX)
        draining_s = seconds("drain_s", drain_s, 0.0, HAND_OVER_S_MAX)
        for campaign in self._own_campaigns:
            if campaign.leads:
                return await campaign.hand_over(to, warm_s=warming_s, drain_s=draining_s)
        return Handover(code=ResultCode.NO_LEADER)

    async def proclaim(self, value: bytes | str) -> bool:
        """Show `value` to observers from now on. Returns False if this process is not the leader. The next term begins again with
        the value given to `campaign`.

        Raises InvalidInput if the value is too large, and OutcomeUnknown if the engine does not answer for a TTL.
        """
        for campaign in self._own_campaigns:
            if campaign.leads:
                return await campaign.proclaim(check_value(value))
        return False

    async def candidates(self) -> tuple[Candidate, ...]:
        """Return all candidates in the queue's order; the first leads. Raises EngineUnavailable and OutcomeUnknown."""
        return await self.operations.candidates()

    @property
    def operations(self) -> Operations:
        """What operators do: pause, drain, evict, read the history. Works without being a candidate."""
        return Operations(self._context, self.name)

    def __repr__(self) -> str:
        return f"<Election {self.name!r}, candidate {self.candidate!r}>"


def as_lock(election: Election, *, history: bool) -> Election:
    """For recipes: mark an election as one of the many short-lived ones that an application generates."""
    election._is_lock, election._history = True, history  # noqa: SLF001  - not part of the public API
    return election
