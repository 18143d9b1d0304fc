"""Campaigns again after each loss: `Election.run`."""

import asyncio
from collections.abc import Awaitable, Callable
from types import TracebackType
from typing import Any, Final, cast

from incumbent.errors import LeadershipLost
from incumbent.leadership.campaign.shutdown import StoppableRun
from incumbent.leadership.campaign.work import AsyncWork, LeaderWork, WorkFinished
from incumbent.leadership.campaign.work_campaign import WorkCampaign
from incumbent.leadership.context import ClientContext
from incumbent.leadership.hosts.awaited_threads import AwaitedThreads
from incumbent.leadership.hosts.options import SupervisionOptions
from incumbent.leadership.notice import Notice
from incumbent.leadership.reasons import RELEASED, YIELDED, Reason
from incumbent.leadership.term import body_of, notice_of
from incumbent.system import callbacks
from incumbent.system.backoff import Backoff
from incumbent.system.tasks import start_task

STAND_AGAIN_S_MAX: Final = 2.0
STEADY_TTLS: Final = 2
"""After a term of at least this many TTLs the pause before the next campaign is short again."""


async def run[T](
    context: ClientContext,
    election: str,
    new_campaign: Callable[[], WorkCampaign],
    work: AsyncWork[T],
    standby: Callable[[], Awaitable[object]] | None,
    *,
    supervision: SupervisionOptions,
    exits: bool,
    one_off: bool,
) -> T:
    """See `Election.run`."""
    stoppable = StoppableRun(context, election, exits=exits, one_off=one_off)
    campaigns = _campaigns(
        context, new_campaign, work, standby, stoppable, supervision=supervision, exits=exits
    )
    return await stoppable.run(campaigns)


async def _campaigns[T](
    context: ClientContext,
    new_campaign: Callable[[], WorkCampaign],
    work: AsyncWork[T],
    standby: Callable[[], Awaitable[object]] | None,
    stoppable: StoppableRun,
    *,
    supervision: SupervisionOptions,
    exits: bool,
) -> T:
    leader_work = work if isinstance(work, LeaderWork) else LeaderWork(work)
    clock = context.environment.clock
    backoff = Backoff(context.environment.rng, max_s=STAND_AGAIN_S_MAX)
    stoppable.set_term(None)
    while True:
        campaign = new_campaign()
        campaign.kept_task = asyncio.current_task()
        elected_ns: int | None = None
        finished = False
        result = None
        notice: Notice | None = None
        try:
            async with WaitingWork(standby) as waiting, campaign as term:
                elected_ns = clock.now_ns()
                notice = notice_of(term)
                notice.follow_stops()
                # Inside the term, so that a standby which does not end cannot outlast the lease.
                await waiting.stop()
                stoppable.set_term(term)
                with AwaitedThreads(body_of(term).workers):
                    result = await leader_work.lead(
                        term, campaign, ttl=campaign.ttl, supervision=supervision, exits=exits
                    )
                # Work that has not noticed a loss did not stop because of it, so it is not started again.
                finished = not campaign.body_was_told
                if not _has_made_way(notice):
                    return cast(T, result)
        except WorkFinished as ended:
            finished = True
            result = ended.result
        except LeadershipLost as lost:
            # The loss of another election may pass through `work`. It ends the run, unless this term was lost, too.
            was_removed = finished and lost.reason is Reason.EVICTED
            if campaign.ended_for in RELEASED - YIELDED - {Reason.RESIGNED} and not was_removed:
                raise
        if finished and not _has_made_way(notice):
            if not leader_work.is_ours and (reason := campaign.unnoticed_loss) is not None:
                raise LeadershipLost(
                    reason, "the work finished without noticing; another leader may have run"
                )
            return cast(T, result)
        if elected_ns is not None and clock.now_ns() - elected_ns > STEADY_TTLS * campaign.ttl * 1e9:
            backoff.reset()
        stoppable.set_term(None)
        await backoff.pause()


def _has_made_way(notice: Notice | None) -> bool:
    """Whether the work has returned for a drain or a preemption. Its process must remain a candidate for later."""
    return notice is not None and notice.was_seen and notice.reason is not Reason.HANDED_OVER


class WaitingWork:
    """Runs while this candidate does not lead. If it fails, the block ends at once with its exception."""

    def __init__(self, work: Callable[[], Awaitable[object]] | None) -> None:
        self._work = work
        self._task: asyncio.Task[object] | None = None
        self._stopping = False
        self._home: asyncio.Task[Any] | None = None
        self._cancelling_before = 0
        self._cancel_sent = False

    async def __aenter__(self) -> WaitingWork:
        if self._work is not None:
            self._home = asyncio.current_task()
            assert self._home is not None
            self._cancelling_before = self._home.cancelling()
            self._task = start_task(_call(self._work))
            self._task.add_done_callback(self._on_done)
        return self

    async def stop(self) -> None:
        """Cancel it and wait until it has ended. Raises what it raised."""
        task = self._task
        if task is None:
            return
        self._stopping = True
        task.cancel()
        await asyncio.wait({task})
        self._task = None
        if not task.cancelled():
            task.result()

    def _on_done(self, task: asyncio.Task[object]) -> None:
        if not self._stopping and not task.cancelled() and task.exception() is not None:
            assert self._home is not None
            self._cancel_sent = True
            self._home.cancel("standby failed")

    async def __aexit__(
        self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None
    ) -> None:
        if self._cancel_sent:
            assert self._home is not None
            ours_alone = self._home.uncancel() <= self._cancelling_before
            if not ours_alone and isinstance(exc, asyncio.CancelledError):
                return  # a cancellation from outside stays one
        await self.stop()


async def _call(work: Callable[[], Awaitable[object]]) -> object:
    """Inside the task, which may be cancelled before it begins."""
    return await callbacks.awaited(await work())
