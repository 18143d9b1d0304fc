"""Thread-safe versions of the recipes, for use with an `incumbent.Client`.

The client's methods create the first three: locks, semaphores and schedules. Pass it to the others::

    with Membership(client, "web").join("10.0.0.7:8000"):
        serve()

Arguments, results and errors are the same as for the async recipes. Because a thread can't be cancelled,
there are two differences:

- A block only learns of a loss from ``term.check()`` or when it ends, and it stays in the queue until then.
- A call that would run until cancelled ends when the cluster object is closed. It raises `EngineUnavailable`,
  or `LeadershipLost` with the reason ``closed`` if it was leading.
"""

from collections.abc import Callable, Generator
from copy import copy
from datetime import tzinfo
from functools import partial
from typing import Literal

from incumbent.durations import Duration
from incumbent.leadership import connect as asynchronous
from incumbent.leadership.blocking.blocking import Cluster, connection_of, reject_async
from incumbent.leadership.blocking.remote import BlockingWrapper, Remote, called
from incumbent.leadership.blocking.shared_campaign import SharedCampaign
from incumbent.leadership.campaign.shutdown import DefaultSigterm
from incumbent.leadership.campaign.work import WorkFinished
from incumbent.leadership.election import run_campaigns
from incumbent.leadership.hosts.calling_thread import CallingThread
from incumbent.leadership.hosts.hold import Hold, HoldRequest
from incumbent.leadership.hosts.options import Healthy
from incumbent.leadership.reports.leader import UNKNOWN, Sighting, Unknown
from incumbent.leadership.term import Term, was_told
from incumbent.recipes import leader_value, membership, ring, schedule, semaphore, sequence
from incumbent.recipes.blocking_lock import Lock
from incumbent.recipes.membership import News, Peer
from incumbent.recipes.ticks import Mark, Missed, Tick, Ticks
from incumbent.recipes.view import View
from incumbent.system import callbacks

__all__ = ["LeaderValue", "Lock", "Membership", "Ring", "Schedule", "Semaphore", "Sequence"]


type Work = Callable[[Tick, Term], object]


class BlockingRecipe[R](BlockingWrapper[R]):
    """A recipe that lives on a cluster object's event loop."""

    def __init__(
        self,
        cluster: Cluster,
        make: Callable[[asynchronous.Cluster], R],
        *,
        marks_thread: bool = False,
        has_callbacks: bool = False,
    ) -> None:
        connection = connection_of(cluster)
        super().__init__(Remote(connection, make, marks_thread=marks_thread, has_callbacks=has_callbacks))


class Semaphore(semaphore.BaseSemaphore):
    """The same as `incumbent.recipes.Semaphore`, except that `holders` is a blocking call."""

    _is_blocking = True

    def holders(self) -> tuple[Sighting, ...]:
        """Return the holder of each slot: a Leader, None (free) or UNKNOWN. Use it for display only: it is not a snapshot."""
        unknown = (UNKNOWN,) * self._request.slots
        return self._connection().portal.call(self._home.read_async(semaphore.SlotElections.holders, unknown))


class Membership(BlockingRecipe[membership.Membership]):
    """The live members of a group. Takes the arguments of `incumbent.recipes.Membership`."""

    def __init__(self, cluster: Cluster, name: str, *, member: str | None = None) -> None:
        super().__init__(cluster, lambda inner: membership.Membership(inner, name, member=member))
        self.name = name

    @property
    def member(self) -> str:
        """This process's name in the group. The default is different in a forked child."""
        return self.inner.member

    def join(self, metadata: bytes | str = b"") -> Hold[None]:
        """``with membership.join("10.0.0.7:8000"):`` makes this process a member while the block runs.

        If the session is lost, the block keeps running, and the member rejoins when the engine is reachable. A second `join`
        on the same cluster object waits for the first to end.

        Raises InvalidInput if the metadata is too large, and EngineUnavailable if the cluster object is closed during the wait.
        """
        return self._remote.hold(HoldRequest(f"membership/{self.name}"), lambda inner: inner.join(metadata))

    def update(self, metadata: bytes | str) -> None:
        """Replace this member's metadata, keeping its place in the order.

        Raises InvalidInput if the metadata is too large or this object has not joined, and MemberGone if the block of `join`
        ends during the call.
        """
        self._remote.call(lambda inner: inner.update(metadata))

    def members(self) -> tuple[Peer, ...] | Unknown:
        """Return the members in the order in which they joined, or UNKNOWN during an outage.

        It waits up to 5 seconds for a response.
        """
        return self._remote.read(membership.Membership.members, UNKNOWN)

    def watch(self) -> Generator[News | Unknown]:
        """Yield News with all members, then block until each change. Rapid changes are merged.

        Yields UNKNOWN during an outage, like `members`. Raises EngineUnavailable when the cluster object is closed.
        """
        return self._remote.each_or_unknown(membership.Membership.watch)


class Schedule(BlockingRecipe[schedule.Schedule]):
    """Periodic work that runs on one machine. Takes the arguments of `incumbent.recipes.Schedule`.

    `at` and `wall` are called on the event loop's thread, so they must not block.
    """

    def __init__(
        self,
        cluster: Cluster,
        name: str,
        *,
        every: Duration | None = None,
        at: Ticks | None = None,
        cron: str | None = None,
        timezone: str | tzinfo | None = None,
        missed: Missed = Missed.RUN_ONCE,
        on_time: Duration = 1.0,
        missed_within: Duration | None = None,
        missed_max: int = 100,
        at_least_once: bool = False,
        wall: Callable[[], float] = schedule.wall_s,
        candidate: str | None = None,
        fenced: bool = False,
        ttl: Duration | None = None,
        healthy: Healthy | None = None,
        progress_timeout: Duration | None = None,
        on_stuck: Literal["raise", "exit", "kill"] | None = None,
        on_error: Literal["raise", "log"] = "log",
    ) -> None:
        make = partial(
            schedule.Schedule,
            name=name,
            every=every,
            at=at,
            cron=cron,
            timezone=timezone,
            missed=missed,
            on_time=on_time,
            missed_within=missed_within,
            missed_max=missed_max,
            at_least_once=at_least_once,
            wall=wall,
            candidate=candidate,
            fenced=fenced,
            ttl=ttl,
            healthy=healthy,
            progress_timeout=progress_timeout,
            on_stuck=on_stuck,
            on_error=on_error,
        )
        super().__init__(cluster, make, marks_thread=True, has_callbacks=healthy is not None)
        self.name = name

    def run(self, work: Work) -> None:
        """Campaign and, while leading, call ``work(tick, term)`` in this thread for each tick in turn.

        `work` must call ``term.check()``. Its exceptions are logged, unless the schedule has ``on_error="raise"``.
        Closing the cluster object from another thread ends the run.
        """
        reject_async(work)

        def marked(tick: Tick, term: Term) -> None:
            # An earlier job may have removed our signal handler, as asyncio does after `add_signal_handler`.
            with DefaultSigterm(), term.in_this_thread():  # so that ``on_stuck="raise"`` reaches it
                callbacks.call("work", work, tick, term)
            if not was_told(term):
                raise WorkFinished(None)  # unlike a result, an exception outranks a pending cancellation

        async def run(inner: schedule.Schedule, here: CallingThread) -> None:
            async def work_there(tick: Tick, term: Term) -> None:
                await here.do(partial(marked, tick, term))

            await inner.run(work_there)

        self._remote.run(run)

    async def run_async(self, work: schedule.Work) -> None:
        """`run` for an async function. It runs on this event loop, and is cancelled before the lease can expire."""
        with DefaultSigterm():
            here = await self._on_this_loop()
            await here.run(work)

    async def _on_this_loop(self) -> schedule.Schedule:
        """Return a copy of the async schedule that only sends its requests through the portal."""
        inner = await self._remote.connected()
        here, election = copy(inner), inner._election  # noqa: SLF001
        here._ask = lambda act: self._remote.call_async(lambda there: there._ask(act))  # type: ignore[method-assign]  # noqa: SLF001
        here._lead = partial(run_campaigns, election, partial(SharedCampaign, self._remote, election.name))  # noqa: SLF001
        return here

    async def last_async(self) -> Mark | None:
        """`last` for async code."""
        return await self._remote.call_async(schedule.Schedule.last)

    def last(self) -> Mark | None:
        """Return the last recorded tick, or None if there has never been a leader.

        The first record is the time at which the first leader began. Raises EngineUnavailable and OutcomeUnknown.
        """
        return self._remote.call(schedule.Schedule.last)


class Sequence(BlockingRecipe[sequence.Sequence]):
    """Rising numbers that are never repeated. Takes the arguments of `incumbent.recipes.Sequence`."""

    def __init__(
        self, cluster: Cluster, election: str, name: str, *, above: int = 0, block: int = 10_000,
        use_clock: bool = True,
    ) -> None:  # fmt: skip
        super().__init__(
            cluster,
            lambda inner: sequence.Sequence(
                inner, election, name, above=above, block=block, use_clock=use_clock
            ),
        )
        self._issuer = self.inner  # looking it up would take longer than issuing a number

    def next(self, term: Term) -> int:
        """Return the next number. See `incumbent.recipes.Sequence.next`."""
        if number := self._issuer._take(term):  # noqa: SLF001  - avoids a switch of threads
            return number
        self._issuer = self.inner
        return self._remote.call(lambda inner: inner.next(term))


class LeaderValue(BlockingRecipe[leader_value.LeaderValue]):
    """A value that only the leader can set. Takes the arguments of `incumbent.recipes.LeaderValue`."""

    def __init__(self, cluster: Cluster, election: str, name: str) -> None:
        super().__init__(cluster, lambda inner: leader_value.LeaderValue(inner, election, name))

    get = called(leader_value.LeaderValue.get)
    set = called(leader_value.LeaderValue.set)
    delete = called(leader_value.LeaderValue.delete)

    async def get_async(self) -> bytes | None:
        """`get` for async code."""
        return await self._remote.call_async(leader_value.LeaderValue.get)

    async def set_async(self, term: Term, value: bytes | str) -> None:
        """`set` for async code."""
        await self._remote.call_async(lambda inner: inner.set(term, value))

    async def delete_async(self, term: Term) -> None:
        """`delete` for async code."""
        await self._remote.call_async(lambda inner: inner.delete(term))

    def watch(self) -> Generator[bytes]:
        """Yield the value, if there is one, then block until each newer one. Rapid changes are merged."""
        return self._remote.each(leader_value.LeaderValue.watch)


class Ring(BlockingRecipe[ring.Ring]):
    """One node of a ring that assigns keys to nodes. Takes the arguments of `incumbent.recipes.Ring`."""

    def __init__(self, cluster: Cluster, name: str, *, node: str) -> None:
        super().__init__(cluster, lambda inner: ring.Ring(inner, name, node=node))

    def serve(self, work: Callable[[Term], object] | None = None) -> None:
        """Be a node of the ring, and its coordinator while elected. Call it in a separate thread.

        Blocks until another thread closes the cluster object. Then it raises EngineUnavailable, or LeadershipLost if this node
        was the coordinator. `work` is called in this thread in each term as the coordinator. It should call
        ``term.check()``, and is otherwise interrupted like the work of `incumbent.blocking.Election.run`.
        """

        def marked(term: Term) -> None:
            assert work is not None
            with term.in_this_thread():
                callbacks.call("work", work, term)

        async def serve(inner: ring.Ring, here: CallingThread) -> None:
            await inner.serve(None if work is None else lambda term: here.do(partial(marked, term)))

        self._remote.run(serve)

    def views(self) -> Generator[View]:
        """Yield the current view, if there is one, then block until each newer one. See `incumbent.recipes.Ring.views`.

        Raises InvalidInput if the engine holds something other than a view, and EngineUnavailable when the cluster object is
        closed.
        """
        return self._remote.each(ring.Ring.views)
