"""The part of a wait that reads the whole queue: preferences, operators' settings, dead members and giving up.

Even as the first, a candidate waits or rejoins at the back if the election is paused, it is drained or not eligible, or a
preferred candidate follows (`candidate_policy`). A lock's waiter only reads here if its queue stalls, its timeout is near,
or its claim returns settings.
"""

import math
from collections.abc import Callable
from itertools import takewhile
from typing import Final

from incumbent.engines.api import Claimed, Entry, Member, Waiting
from incumbent.errors import InvalidInput
from incumbent.leadership.campaign.candidate_policy import CandidatePolicy, Yielded
from incumbent.leadership.campaign.giving_up import is_taken
from incumbent.leadership.campaign.preference import Lead, Yield
from incumbent.leadership.campaign.queue_wait import EARLY_S, GROUP, QueueWait
from incumbent.leadership.campaign.rules import CampaignRules
from incumbent.leadership.campaign.wait_limit import wait_for_dead
from incumbent.leadership.context import ClientContext
from incumbent.leadership.core.lease import NS_PER_S
from incumbent.leadership.core.skip_times import ABSENT_S, ATTENTIVE_MAX, LOOK_S_EACH
from incumbent.leadership.reports.predecessors import Predecessors
from incumbent.leadership.state.dead_members import all_expire_in, log_wait, poll_interval
from incumbent.leadership.state.election_state import ElectionState
from incumbent.leadership.support.free_locks import UNWATCHED_S

GIVING_UP_PARTS: Final = 3
"""A candidate that does not want to wait allows a third of `outage_s` for those in front to give up. Their processes may be paused."""


class BehindAnother(Exception):
    """Another candidate is before this one, which wanted to lead only as the first."""


class ElectionWait:
    """The decisions of one member."""

    def __init__(
        self,
        context: ClientContext,
        policy: CandidatePolicy,
        member: Member,
        queue: QueueWait,
        *,
        rules: CampaignRules,
        only_as_first: bool,
    ) -> None:
        self._context, self.policy, self._member, self._queue = context, policy, member, queue
        self._rules = rules
        self.only_as_first = only_as_first  # do not wait behind another candidate; see `giving_up`
        self.predecessors: Predecessors | None = None  # once it has read the queue
        self._gives_up_ns = math.inf  # when it stops waiting for others that give up
        self._expires_in: float | None = None  # set while every member in front may be dead
        self._follows = ""  # the member in front, if the last read showed that the others don't matter
        self._looks_s = math.inf  # when it reads again even so
        self._noticed_s = context.engine_status.now_s() + UNWATCHED_S  # when a lock's holder knows of it

    async def step(self, answer: Claimed | Waiting, on_waiting: Callable[[], None]) -> Claimed | None:
        """Return the claim to lead on, or None once it is time to claim again. Raises Yielded and BehindAnother."""
        if isinstance(answer, Waiting) and self._is_still_far_back(answer):
            if self.policy.check_for_news():
                await self.policy.say(self._member)
            await self._follow(answer)
        elif isinstance(decision := await self._decide(answer), Claimed):
            return decision
        elif decision is None or not await self._watch_for(answer, decision):
            return None
        on_waiting()
        limits = [
            self.policy.look_again_s,
            self._looks_in_s if self._follows else None,
        ]
        if self.policy.gives_up:
            limits.append(poll_interval(self._context.outage_s / GIVING_UP_PARTS))
        if isinstance(answer, Waiting) and self._expires_in is not None:
            limits.append(poll_interval(self._expires_in))
        await self._queue.sleep(answer, *limits)
        if self._queue.changed and self._queue.watched == GROUP and self.predecessors is not None:
            self.predecessors.woken(self._context.environment.clock.now_ns())
        return None

    @property
    def _looks_in_s(self) -> float:
        return self._looks_s - self._context.engine_status.now_s()

    def _is_still_far_back(self, answer: Waiting) -> bool:
        """Whether the last decision holds, so that the queue need not be read."""
        is_routine = not self._queue.changed or (answer.is_distant and self._expires_in is None)
        return is_routine and answer.behind == self._follows and self._looks_in_s > EARLY_S

    async def _decide(self, answer: Claimed | Waiting) -> Claimed | ElectionState | None:
        """Return the claim to lead on, the state of the election to wait in, or None to claim again immediately."""
        member, context = self._member, self._context
        if self._may_give_up(answer) != self.policy.gives_up:
            await self._set_gives_up(gives_up=not self.policy.gives_up)
        # The usual case: the queue and the operators' settings are known, and nothing is against leading.
        if isinstance(answer, Claimed) and self.policy.can_lead_without_reading(answer):
            return answer

        queue_lock = context.queue_lock(member.group)
        askers = queue_lock.askers
        step, state = await self.policy.decide(member, answer, self._queue.wake)
        self._queue.queue_length, self.predecessors = len(state.queue), self.predecessors or Predecessors()
        self.predecessors.saw(state.roster.token, context.environment.clock.now_ns())
        ahead = list(takewhile(lambda entry: entry.id != member.id, state.roster.members))
        self._looks_s = self._next_look_s(len(ahead))
        if ahead:
            queue_lock.is_next = len(ahead) == 1
            context.absent_waiters.saw(member.group, state.roster, self._rules.has_free_slot, member.id)
        # If those in front left between the claim and the read, the next claim decides.
        if not isinstance(step, Lead) and (ahead or isinstance(answer, Claimed)):
            self._allow_for_expiry(ahead)
            if self._may_give_up(answer) != self.policy.gives_up:
                return None
            if self.policy.gives_up and (is_taken(ahead, state.control) or self._is_out_of_patience()):
                queue_lock.turn_away(askers)
                raise BehindAnother
        if isinstance(step, Yield):
            raise Yielded(step)
        # Publish first, also before leading: to observers, a leader must not look like a candidate that waits.
        if self.policy.has_news:
            await self.policy.say(member)
            return None
        if isinstance(step, Lead) and isinstance(answer, Claimed):
            return answer
        # Another member is in front, or this one is first and held back, for example because the election is paused.
        return state

    def _next_look_s(self, in_front: int) -> float:
        """When to check whether the waiters in front have died, in case the holder doesn't do that after its release."""
        now_s = self._context.engine_status.now_s()
        if not self._context.absent_waiters.can_skip:
            return math.inf
        # A holder that releases in its first second has seen no waiters.
        if not self._rules.history and in_front > 1 and self._noticed_s - now_s > EARLY_S:
            return self._noticed_s
        return now_s + LOOK_S_EACH * max(1, in_front) if in_front <= ATTENTIVE_MAX else math.inf

    def _may_give_up(self, answer: Claimed | Waiting) -> bool:
        if not self.only_as_first or self._expires_in is not None:
            return False
        return isinstance(answer, Waiting) and answer.behind not in ("", self._member.id)

    async def _set_gives_up(self, *, gives_up: bool) -> None:
        try:
            await self.policy.set_gives_up(self._member, gives_up=gives_up)
        except InvalidInput:
            raise BehindAnother from None  # the caller's value is valid, but leaves no room for the flag

    def _is_out_of_patience(self) -> bool:
        """Return whether it has waited long enough for others to give up. The time starts with the first call."""
        now_ns = self._context.environment.clock.now_ns()
        self._gives_up_ns = min(
            self._gives_up_ns, now_ns + self._context.outage_s / GIVING_UP_PARTS * NS_PER_S
        )
        return now_ns >= self._gives_up_ns

    def _allow_for_expiry(self, ahead: list[Entry]) -> None:
        """Outlast the caller's timeout only while every member in front may be dead."""
        before, self._expires_in = self._expires_in, all_expire_in(ahead)
        absent = self._context.absent_waiters
        if len(ahead) == 1 and absent.may_be_absent(ahead[0]) and is_taken(ahead) and not absent.grace_s:
            self._expires_in = ABSENT_S
        wait_for_dead(self._expires_in)
        if self._expires_in is not None and before is None:
            log_wait(self._member.group, self._expires_in)

    async def _watch_for(self, answer: Claimed | Waiting, state: ElectionState) -> bool:
        """Watch for the changes that concern this candidate. Returns False if it must claim again before it waits."""
        attentive = self._rules.attentive if len(state.queue) <= self._rules.attentive + 1 else 1
        # One that may give up has to see every flag that is cleared.
        if isinstance(answer, Waiting) and not (
            self.only_as_first or state.is_near(answer.behind, attentive)
        ):
            await self._follow(answer)
            return True
        self._follows = ""
        # A new watch of the whole queue misses a change of the control cell that came just before it began.
        return await self._queue.watch(GROUP, state.roster.cursor)

    async def _follow(self, answer: Waiting) -> None:
        self.policy.forget_queue()
        self._follows = answer.behind
        await self._queue.watch_predecessor(answer)
