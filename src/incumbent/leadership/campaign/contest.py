"""The two ways to compete for a term or a slot: wait in the queue, or try once. `timed_wait` combines them."""

from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, AsyncExitStack, suppress
from typing import Final, Protocol

from incumbent.errors import EngineUnavailable, IncumbentError
from incumbent.leadership.campaign.campaign import CampaignRun
from incumbent.leadership.campaign.election_wait import BehindAnother
from incumbent.leadership.campaign.giving_up import is_taken
from incumbent.leadership.campaign.wait_limit import TimeIsUp, within
from incumbent.leadership.context import ClientContext
from incumbent.leadership.support.engine_status import EngineStatus
from incumbent.leadership.term import Term
from incumbent.system.timers import Timeout

TAKEN_S: Final = 2.0
"""For this long after giving up, a caller reads before it joins. Only a join notifies a holder that its lock is wanted."""
BRIEFLY_S: Final = 0.5
"""The limit for that read, and for the departure of a caller that has given up."""


class Contest[T](Protocol):
    """A `TermContest` for a lock or an election, or `SlotElections` for a semaphore."""

    context: ClientContext
    name: str  # for messages
    queue: str  # the group in which callers wait

    @property
    def groups(self) -> tuple[str, ...]:
        """All groups in which a dead holder can be in the way."""
        ...

    def hold(self) -> AbstractAsyncContextManager[T]:
        """Wait in the queue, without a limit."""
        ...

    async def try_once(self, held: AsyncExitStack) -> T | None:
        """Wait for the engine, but not for a live holder. Closing `held` releases the result.

        Returns None if a holder or an operator is in the way. Raises EngineUnavailable after `context.outage_s`
        without a decision. That time is extended by a dead holder, by a promotion, and while a burst of this
        process's own requests advances.
        """
        ...

    def undecided(self) -> EngineUnavailable:
        """Return the error for an attempt that has run out of time."""
        ...


class TermContest:
    """The `Contest` for a term. Each attempt is a new campaign."""

    def __init__(self, context: ClientContext, name: str, new_run: Callable[[], CampaignRun]) -> None:
        self.context = context
        self.name = name
        self.queue = name
        self.groups: tuple[str, ...] = (name,)
        self._new_run = new_run
        self._latest: CampaignRun | None = None

    def hold(self) -> CampaignRun:
        self._latest = self._new_run()
        return self._latest

    async def try_once(self, held: AsyncExitStack) -> Term | None:
        status = self.context.engine_status
        campaign = self.hold()
        if await self._is_still_taken():
            return None
        campaign.only_as_first()
        is_held_back = False  # the engine responds, but the election is paused, for example

        def more_s() -> float:
            nonlocal is_held_back
            is_held_back = campaign.blocks_others()
            if is_held_back:
                return 0.0
            return max(campaign.turns.patience_s(), status.known_wait_s())

        try:
            with suppress(TimeIsUp):
                return await within(held.enter_async_context(campaign), self.context.outage_s, more_s)
        except BehindAnother:
            await campaign.wait_left()  # or its member would turn away the next process that tries
            return None
        if is_held_back:
            return None
        raise self.undecided()

    def undecided(self) -> EngineUnavailable:
        complaint = None if self._latest is None else self._latest.health_complaint()
        if complaint is None:
            return no_answer(self.context.engine_status, self.name)
        return EngineUnavailable(f"{self.name}: did not campaign, because the `healthy` check {complaint}")

    async def _is_still_taken(self) -> bool:
        """Any doubt returns False, so that a full attempt decides."""
        context = self.context
        gave_up_s = context.taken_s.get(self.queue)
        if context.closed or gave_up_s is None or context.engine_status.now_s() >= gave_up_s + TAKEN_S:
            return False
        with suppress(IncumbentError, TimeoutError), Timeout(context.timers(BRIEFLY_S)):
            if await context.queue_lock(self.queue).is_busy():  # otherwise our own member has left
                return True
            with await context.lock_turns.claims.turn():
                state = await context.read_election(self.queue)
            context.absent_waiters.saw(self.queue, state.roster)
            if is_taken(state.roster.members, state.control):
                return True
        context.taken_s.pop(self.queue, None)
        return False


def no_answer(status: EngineStatus, name: str) -> EngineUnavailable:
    """The error for an attempt that the engine has not decided within `outage_s`."""
    cause = status.last_error
    reason = str(cause or "") or "no response in time"
    error = EngineUnavailable(f"{name}: cannot tell whether it is free: {reason}")
    error.__cause__ = cause
    return error
