"""Hands leadership over in good order: the successor warms up, the body stops, and only then leadership moves.

1. The successor is named in the control cell, and the candidates between it and the leader make room. 2. It runs its warm-up and
  says that it is ready. 3. The leader's body is told, and ends or is given its time. 4. The term ends and the member leaves. The
  successor is first and warm, so it begins at its first look.

If anything fails before step 4, leadership stays where it is: the successor is no longer named, and the leader continues. A
body that was told to stop and did so cannot be restarted; then the next candidate in the queue leads.
"""

from collections.abc import Callable
from typing import Final, Protocol

from msgspec.structs import replace

from incumbent.engines.api import Claimed
from incumbent.errors import EngineError
from incumbent.leadership.campaign.preference import successor_of
from incumbent.leadership.context import ClientContext
from incumbent.leadership.core.lease import NS_PER_S
from incumbent.leadership.reasons import Reason
from incumbent.leadership.reports.tracing import trace_handover
from incumbent.leadership.results import Handover, ResultCode
from incumbent.leadership.state.cells import change_control
from incumbent.leadership.state.control import Control, Successor
from incumbent.leadership.state.election_state import ElectionState
from incumbent.leadership.state.queue import QueueEntry, obstacle
from incumbent.leadership.support.environment import log
from incumbent.leadership.watch import wait_until

SEEN_S_MAX: Final = 10.0
"""How long a former leader watches for its successor to begin, to measure the time without a leader."""


class LeadingCampaign(Protocol):
    """The campaign that leads, as a hand-over uses it."""

    @property
    def leads(self) -> bool: ...

    @property
    def ended_for(self) -> Reason | None:
        """Why the term is over; None while it holds."""
        ...

    @property
    def ended_ns(self) -> int | None: ...

    def end(self, reason: Reason) -> bool:
        """End the term. Returns False if it was over before."""
        ...

    def record(self) -> None:
        """Add this term to the history, unless it is there."""
        ...

    async def drain(self, drain_s: float) -> None:
        """Tell the body to stop, and wait up to `drain_s` until it has. Does not wait for a body that never asks."""
        ...

    async def step_down(self, reason: Reason) -> None:
        """Tell the body to stop, and end the term once it has, or after the grace period."""
        ...

    def carry_on(self) -> None:
        """The hand-over failed: the body need not stop."""
        ...


class HandoverProcedure:
    """One hand-over."""

    def __init__(
        self, context: ClientContext, election: str, claimed: Claimed, campaign: LeadingCampaign
    ) -> None:
        self._context = context
        self._election = election
        self._claimed = claimed
        self._campaign = campaign
        self._name = context.environment.rng.randbytes(8).hex()

    async def run(self, to: str | None, *, warm_s: float, drain_s: float) -> Handover:
        """Never raises for what can go wrong in a hand-over: the `Handover` says it."""
        try:
            return await trace_handover(self._election, self._claimed.token, self._run(to, warm_s, drain_s))
        except EngineError as error:
            log.warning("%s: the handover failed: %r", self._election, error)
            return Handover(code=ResultCode.NOT_READY)

    async def _run(self, to: str | None, warm_s: float, drain_s: float) -> Handover:
        state = await self._context.ask(lambda: self._context.read_election(self._election))
        me = state.find(self._claimed.member)
        chosen = ResultCode.TERM_OVER if me is None else successor_of(state.queue, me, state.control, to)
        if isinstance(chosen, ResultCode):
            return Handover(code=chosen, successor=to or "")
        successor = Successor(chosen.id, chosen.order, chosen.candidate, self._name)
        refusal: ResultCode | None = ResultCode.TERM_OVER
        try:
            await self._change(lambda c: replace(c, successor=successor))
            refusal = await self._until_ready(chosen, warm_s)
            if refusal is None:
                await self._campaign.drain(drain_s)
                refusal = await self._cut_over(chosen)
        finally:
            if refusal is not None:
                self._campaign.carry_on()
                self._context.tasks.spawn(self._withdraw(successor), f"incumbent-keep-{self._election}")
        leaderless_s = None if refusal is not None else await self._until_followed()
        return Handover(
            code=refusal or ResultCode.DONE, successor=chosen.candidate, leaderless_s=leaderless_s
        )

    async def _cut_over(self, chosen: QueueEntry) -> ResultCode | None:
        """End the term, if the successor is still ready. Returns why not, or None."""
        # Example: the successor's process dies while the body finishes. Then this leader stays, and the operator is told `gone`.
        refusal = await self._until_ready(chosen, self._context.outage_s)
        if refusal is None:
            self._campaign.end(Reason.HANDED_OVER)
        if self._campaign.ended_for is Reason.HANDED_OVER:
            return None
        return refusal or ResultCode.TERM_OVER

    async def _until_ready(self, chosen: QueueEntry, timeout_s: float) -> ResultCode | None:
        """Wait until the successor is warm and directly behind the leader. Returns why it is not, or None."""

        def result(state: ElectionState) -> ResultCode | None:
            if not self._campaign.leads:
                return ResultCode.TERM_OVER
            now = next((q for q in state.queue if (q.id, q.order) == (chosen.id, chosen.order)), None)
            if now is None:
                return ResultCode.GONE
            if state.control.paused is not None:
                return ResultCode.PAUSED
            if obstacle(now, state.control) is not None:
                return ResultCode.UNABLE
            if now.info is not None and now.info.failed == self._name:
                return ResultCode.NOT_READY
            warm = now.info is None or now.info.ready == self._name
            return ResultCode.DONE if warm and state.queue[1:2] == (now,) else None

        found = await wait_until(self._context, self._election, result, timeout_s)
        return None if found is ResultCode.DONE else found or ResultCode.NOT_READY

    async def _until_followed(self) -> float | None:
        ended_ns = self._campaign.ended_ns
        assert ended_ns is not None

        def begun(state: ElectionState) -> float | None:
            if not any(record.token > self._claimed.token for record in state.records):
                return None
            return (self._context.environment.clock.now_ns() - ended_ns) / NS_PER_S

        try:
            return await wait_until(self._context, self._election, begun, SEEN_S_MAX)
        except EngineError:  # the term has been handed over, even if the program now closes its client
            return None

    async def _withdraw(self, successor: Successor) -> None:
        await self._change(lambda c: replace(c, successor=None) if c.successor == successor else c)

    async def _change(self, alter: Callable[[Control], Control]) -> None:
        engine, rng = self._context.engine, self._context.environment.rng
        await self._context.ask(lambda: change_control(engine, self._election, rng, alter))
