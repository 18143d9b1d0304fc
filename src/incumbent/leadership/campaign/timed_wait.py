"""The wait with a timeout, for locks, semaphores and campaigns.

1. Wait in the queue until the timeout.
2. If the timeout is 0, or an outage must not look like a taken lock, try once without waiting for others. That waits
   up to `outage_s` for the engine.

A dead holder or a promotion extends both steps (see `wait_limit`). `OverallLimit` ends the wait at the latest after::

    timeout + outage_s + MARGIN_S + RECHECK_S

By default `outage_s` is 5 s, so ``hold(timeout=2)`` has a result within 7.55 s. That includes the wait for the engine in a
process's first call, but not the local work of connecting (see `Connection.wait_for`). An async caller
gets that result once its own event loop runs. A semaphore can take a third of `outage_s` more, 9.22 s in all, because its
caller then leaves the queue as a holder would (`CampaignRun.wait_left`).

This module only ends waits and reads queues, so a wrong guess costs time and never safety.
"""

from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial
from typing import Final, NamedTuple

from incumbent.durations import Duration, seconds
from incumbent.errors import LockTaken, RetryLater
from incumbent.leadership.campaign.contest import BRIEFLY_S, Contest
from incumbent.leadership.campaign.wait_limit import DeadWait, TimeIsUp, within
from incumbent.system.timers import Timeout
from incumbent.system.unmocked import sleep

SOON_S: Final = 2.0
"""A caller waits for an obstacle that ends within this time, because an outage would take longer to report."""
RECHECK_S: Final = 0.05
"""After the timeout, a caller checks this often whether to stop waiting."""
MARGIN_S: Final = 0.5
"""Lets the attempt reach its own result, which is more precise. It is also the shortest pause before a retry."""


class TimedWait(NamedTuple):
    """The caller's choices."""

    timeout: Duration
    raise_on_outage: bool = True
    """If False, a wait that times out counts as taken, whatever the cause. A timeout of 0 raises anyway."""
    taken_error: Callable[[], LockTaken] | None = None
    """Creates the error for a taken lock. Without it, the block runs with None."""
    outlasts_dead: bool = False
    """Whether it waits until a dead holder has expired, instead of raising RetryLater."""
    used_s: float = 0.0
    """How much of the timeout has passed while connecting, or while the caller's event loop was blocked."""

    def timeout_s(self) -> float:
        """Raises InvalidInput."""
        return seconds("timeout", self.timeout, least=0)

    def resumed(self, waited_s: float) -> TimedWait:
        """Return the rest of this wait. Even if the time is up, it is long enough to get a lock that is free."""
        return self._replace(used_s=min(waited_s, max(0.0, self.timeout_s() - BRIEFLY_S)))


@asynccontextmanager
async def enter_timed[T](contest: Contest[T], wait: TimedWait) -> AsyncGenerator[T | None]:
    """Hold the term or slot during the block. Raises LockTaken, RetryLater and EngineUnavailable."""
    left_s = wait.timeout_s() - wait.used_s
    async with AsyncExitStack() as held:
        attempt = partial(try_enter, contest, held, left_s, raise_on_outage=wait.raise_on_outage)
        if wait.outlasts_dead:
            value = await _repeat_past_dead_holder(contest, attempt)
        else:
            value = await OverallLimit(contest, left_s).run(attempt())
        if value is None and wait.taken_error is not None:
            raise wait.taken_error()
        yield value


async def try_enter[T](
    contest: Contest[T], held: AsyncExitStack, timeout_s: float, *, raise_on_outage: bool
) -> T | None:
    """Run both steps, and return None if it stays taken. Closing `held` releases the result."""
    if timeout_s <= 0:
        return await contest.try_once(held)
    context = contest.context
    status = context.engine_status
    with suppress(TimeIsUp):
        return await within(held.enter_async_context(contest.hold()), timeout_s, status.known_wait_s)
    if raise_on_outage:
        return await contest.try_once(held)
    if status.last_error is None:
        # Let the member leave first, because the process may be frozen once its caller has responded.
        with suppress(TimeoutError), Timeout(context.timers(BRIEFLY_S)):
            await context.queue_lock(contest.queue).is_busy()
    return None


async def _repeat_past_dead_holder[T](
    contest: Contest[T], attempt: Callable[[], Awaitable[T | None]]
) -> T | None:
    """Retry until no dead holder is left. An attempt gives up behind that holder's waiters, but they may all time out."""
    while True:
        value = await attempt()
        if value is not None or contest.context.dead_holders.expires_in(contest.groups) is None:
            return value
        await sleep(MARGIN_S)


class OverallLimit:
    """Cancels an attempt whose timeout has been extended, and reports why."""

    def __init__(self, contest: Contest[object], left_s: float) -> None:
        self._contest = contest
        self._status = contest.context.engine_status
        self._left_s = left_s
        self._began_s = self._status.now_s()
        self._latest_s = self._began_s + left_s + contest.context.outage_s + MARGIN_S
        self._obstacle: RetryLater | None = None  # at the last check
        self._dead_wait = DeadWait()

    async def run[T](self, attempt: Awaitable[T | None]) -> T | None:
        """Raises RetryLater if a dead holder or a promotion is in the way, and EngineUnavailable during an outage."""
        with suppress(TimeIsUp), self._dead_wait:
            value = await within(attempt, max(RECHECK_S, self._left_s), self._more_s, strict=True)
            if value is None and (obstacle := self._promotion() or self._dead_holder()) is not None:
                raise obstacle
            return value
        raise self._obstacle or self._contest.undecided()

    def _more_s(self) -> float:
        self._obstacle = self._promotion()
        if self._obstacle is None and self._dead_wait.is_waiting:  # until then, another slot may be free
            self._obstacle = self._dead_holder()
        if self._status.now_s() >= self._latest_s:
            return 0.0
        if self._obstacle is not None and self._obstacle.retry_after > SOON_S:
            return 0.0
        return RECHECK_S

    def _promotion(self) -> RetryLater | None:
        left_s = self._status.known_wait_left_s(since_s=self._began_s)
        return self._retry_later(
            "the engine's server has changed, and earlier leases must expire first", left_s
        )

    def _dead_holder(self) -> RetryLater | None:
        left_s = self._contest.context.dead_holders.expires_in(self._contest.groups)
        return self._retry_later("its holder is probably dead, but has not expired yet", left_s)

    def _retry_later(self, problem: str, left_s: float | None) -> RetryLater | None:
        if left_s is None:
            return None
        left_s = max(left_s, MARGIN_S)
        return RetryLater(f"{self._contest.name}: {problem}; retry in {left_s:.1f} s", left_s)
