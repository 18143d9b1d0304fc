"""Decides what a leader does when its election changes: obey an operator, make room for another candidate, or lead on.

It runs beside the body, so it never delays the leader's work.
"""

import asyncio
from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from incumbent.engines.api import Claimed
from incumbent.errors import IncumbentError, Overloaded
from incumbent.leadership.campaign.candidacy import Candidacy
from incumbent.leadership.campaign.handover import HandoverProcedure, LeadingCampaign
from incumbent.leadership.campaign.preference import REASONS, KeepPlace, Yield, decide_as_leader
from incumbent.leadership.context import ClientContext
from incumbent.leadership.core.lease import NS_PER_MS, NS_PER_S
from incumbent.leadership.reasons import EVICTIONS, Reason
from incumbent.leadership.results import Handover, ResultCode
from incumbent.leadership.state.cells import change_control
from incumbent.leadership.state.control import NOTHING_SAID, Control, LeaderReply, LeaderRequest
from incumbent.leadership.state.election_state import ElectionState
from incumbent.leadership.state.member_value import CandidateInfo, member_value
from incumbent.leadership.state.queue import DecisionReason, QueueEntry, named
from incumbent.leadership.support.environment import log
from incumbent.leadership.support.turns import Lane
from incumbent.system.unmocked import sleep

ROOM_S: Final = 1.0
"""A leader that makes room for a named successor waits this long for the candidates between them to step back. A candidate that
has not stepped back by then does so when it becomes first."""

OWN_WAKEUPS_S: Final = 0.3
"""How long after a term's start, or a change of its member, wake-ups are attributed to its own writes."""
PUBLISH_START_S: Final = 1.0
"""A lock without a history shows its start once it has been held this long, so that short holds need no write."""


class LeaderPolicy:
    """The decisions of one leader in one term."""

    def __init__(
        self,
        context: ClientContext,
        candidacy: Candidacy,
        claimed: Claimed,
        campaign: LeadingCampaign,
        lane: Lane,
        elected_ns: int,
    ) -> None:
        self._context, self._candidacy, self._claimed, self._campaign = context, candidacy, claimed, campaign
        self._election, self._preference = candidacy.election, candidacy.preference
        self._lane, self._elected_ns = lane, elected_ns
        self._me: QueueEntry | None = None  # as of the last look
        self._own_until_s = 0.0
        self._room_since_ns: int | None = None
        self._obeyed = ""  # the last hand-over request that this leader accepted
        self._handing: asyncio.Task[Handover] | None = None
        self._stepping_down: asyncio.Task[None] | None = None

    # --- looking --------------------------------------------------------------------------------------------------

    async def look(self, *, woken: bool) -> Reason | float | None:
        """Called at each change of the queue. Returns a reason to end the term, the seconds after which to look again, or None."""
        environment = self._context.environment
        state = await self._context.ask_in(self._lane, lambda: self._context.read_election(self._election))
        me = state.find(self._claimed.member)
        if me is None:
            return None  # the next claim's answer says why
        self._note_demand(state, me, woken=woken)
        control = state.control
        if control != NOTHING_SAID:
            self._campaign.record()
        # Example: an operator asks this leader to resign, and it dies first. The request names this very member, so the
        # successor does not resign.
        if control.ask is not None and (control.ask.id, control.ask.order) == (me.id, me.order):
            reason = self._obey(control.ask)
            if reason is not None:
                return reason
        # This member was the named successor, and leads now: the name has served its purpose.
        if control.successor is not None and control.successor.id == me.id and not self._is_handing:
            self._tell(lambda c: replace(c, successor=None) if c.successor == control.successor else c)
        now_ns = environment.clock.now_ns()
        step = decide_as_leader(
            state.queue, me, control, self._preference, elected_ns=self._elected_ns, now_ns=now_ns
        )
        if isinstance(step, KeepPlace) and step.at_ns is not None:
            return max(0.0, (step.at_ns - now_ns) / NS_PER_S)
        if not isinstance(step, Yield):
            self._room_since_ns = None
            return None
        return self._make_room(state, step, now_ns)

    def _note_demand(self, state: ElectionState, me: QueueEntry, *, woken: bool) -> None:
        """A caller of `try_hold(0)` has usually left again, so any wake-up counts that this member hasn't caused."""
        queue_lock, now_s = self._context.queue_lock(self._election), self._context.engine_status.now_s()
        if me != self._me:
            self._me, self._own_until_s = me, now_s + OWN_WAKEUPS_S
        queue_lock.has_waiters = len(state.queue) > 1
        queue_lock.was_asked_for |= queue_lock.has_waiters or (woken and now_s > self._own_until_s)

    def _make_room(self, state: ElectionState, step: Yield, now_ns: int) -> Reason | float | None:
        """The work gets its grace period, except after `anoint`, which only waits for the candidates in between."""
        if step.code is not DecisionReason.OTHER_NAMED:
            self._step_down(step)
            return None
        chosen = named(state.queue, state.control.successor, state.control)
        if state.queue[1] != chosen:
            if self._room_since_ns is None:
                self._room_since_ns = now_ns
            left_s = ROOM_S - (now_ns - self._room_since_ns) / NS_PER_S
            if left_s > 0:
                return left_s
        self._report_yield(step)
        return REASONS[step.code]

    def _step_down(self, step: Yield) -> None:
        """In a task of its own, so that the term is still checked during the grace period."""
        if self._stepping_down is None:
            self._report_yield(step)
            self._stepping_down = self._context.tasks.spawn(
                self._campaign.step_down(REASONS[step.code]), f"incumbent-step-down-{self._election}"
            )

    def _report_yield(self, step: Yield) -> None:
        log.info("%s: stepping down for %s (%s)", self._election, step.to or "other candidates", step.code)

    def _obey(self, ask: LeaderRequest) -> Reason | None:
        match ask.verb:
            case "resign":
                return Reason.RESIGNED
            case "evict":
                return Reason(ask.reason) if ask.reason in EVICTIONS else Reason.EVICTED
            case "handover" if ask.request != self._obeyed:
                self._obeyed = ask.request
                self._context.tasks.spawn(self._hand_over_as_asked(ask), f"incumbent-asked-{self._election}")
            case _:
                pass  # accepted before, or of a newer release, whose operator is told that nothing came of it
        return None

    # --- handing over ---------------------------------------------------------------------------------------------

    @property
    def _is_handing(self) -> bool:
        return self._handing is not None and not self._handing.done()

    async def hand_over(self, to: str | None, *, warm_s: float, drain_s: float) -> Handover:
        """Hand over; one hand-over at a time. Cancelling this call does not stop the hand-over."""
        if self._is_handing:
            return Handover(code=ResultCode.BUSY)
        handing = HandoverProcedure(self._context, self._election, self._claimed, self._campaign)
        self._handing = self._context.tasks.spawn(
            handing.run(to, warm_s=warm_s, drain_s=drain_s), f"incumbent-hand-over-{self._election}"
        )
        return await asyncio.shield(self._handing)

    async def _hand_over_as_asked(self, ask: LeaderRequest) -> None:
        done = await self.hand_over(ask.to or None, warm_s=ask.warm_s, drain_s=ask.drain_s)
        answer = LeaderReply(ask.request, "" if done.ok else done.code, done.successor)
        await self._change(lambda c: replace(c, answer=answer, ask=None if c.ask == ask else c.ask))

    # --- telling --------------------------------------------------------------------------------------------------

    async def publish_start(self) -> None:
        """Store the start of a long term in the member, unless the history has it. Cancel this when the term ends."""
        context, candidacy = self._context, self._candidacy
        if candidacy.rules.history or not candidacy.rules.publishes_start:
            return
        environment = context.environment
        led_ns = environment.clock.now_ns() - self._elected_ns
        # Only locks have no history, and their members have no preference or other value to keep.
        info = CandidateInfo(since_ms=environment.wall_ms() - led_ns // NS_PER_MS)
        await sleep(PUBLISH_START_S - led_ns / NS_PER_S)
        value = member_value(candidacy.candidate, candidacy.value, info)
        try:
            await context.ask_in(self._lane, lambda: context.engine.update(self._claimed.member, value))
        except IncumbentError as error:
            log.info("%s: the time of acquisition was not stored: %r", self._election, error)

    def _tell(self, alter: Callable[[Control], Control]) -> None:
        self._context.tasks.spawn(self._change(alter), f"incumbent-tell-{self._election}")

    async def _change(self, alter: Callable[[Control], Control]) -> None:
        engine, rng = self._context.engine, self._context.environment.rng
        try:
            await self._context.ask(lambda: change_control(engine, self._election, rng, alter))
        except Overloaded as error:
            log.warning("%s: the election's settings could not be updated: %r", self._election, error)
