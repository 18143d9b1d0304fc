"""The recipes for threads, on the cluster object of `incumbent.blocking`.

    with incumbent.blocking.connect("local:///var/lib/app") as cluster:
        with Lock(cluster, "backup").hold() as term:
            for piece in pieces:
                term.check()                            # raises LeadershipLost: stop
                back_up(piece, fencing_token=term.token)

Arguments, results and errors are those of the async recipes. Two things differ, because a thread cannot be cancelled. A block
learns of a loss from ``term.check()`` or at its end, and its member stays in the queue until then. And a call that would run
until it is cancelled ends when the cluster object is closed: with EngineUnavailable, or with LeadershipLost (``closed``) if it
led. Everything is thread-safe.
"""

from __future__ import annotations

from collections.abc import Callable
from datetime import tzinfo
from typing import ParamSpec, TypeAlias, TypeVar

from incumbent.durations import Duration
from incumbent.leadership import connect as asynchronous
from incumbent.leadership.blocking import methods as faces
from incumbent.leadership.blocking.blocking import Cluster, portal_of
from incumbent.leadership.blocking.methods import called, followed, held
from incumbent.leadership.blocking.portal import CallingThread
from incumbent.leadership.term import Term
from incumbent.recipes import lock, membership, ring, schedule, semaphore
from incumbent.recipes.ticks import Missed, Tick, Ticks

P = ParamSpec("P")
R = TypeVar("R")
T = TypeVar("T")

Work: TypeAlias = Callable[[Tick, Term], object]


class BlockingRecipe(faces.BlockingWrapper[R]):
    """A recipe that lives on a cluster object's event loop."""

    def __init__(self, cluster: Cluster, make: Callable[[asynchronous.Cluster], R]) -> None:
        portal, inner = portal_of(cluster)
        super().__init__(portal, make(inner))


class Lock(BlockingRecipe[lock.Lock]):
    """See `incumbent.recipes.lock.Lock`. Not reentrant: a thread that holds it and asks again waits for itself."""

    def __init__(
        self, cluster: Cluster, name: str, *, holder: str | None = None, fenced: bool = False
    ) -> None:
        super().__init__(cluster, lambda inner: lock.Lock(inner, name, holder=holder, fenced=fenced))
        self.name = name

    hold = held(lock.Lock.hold)
    try_hold = held(lock.Lock.try_hold)
    holder = called(lock.Lock.holder)


class Semaphore(BlockingRecipe[semaphore.Semaphore]):
    """See `incumbent.recipes.semaphore.Semaphore`."""

    def __init__(
        self, cluster: Cluster, name: str, slots: int, *, holder: str | None = None, fenced: bool = False
    ) -> None:
        super().__init__(
            cluster, lambda inner: semaphore.Semaphore(inner, name, slots, holder=holder, fenced=fenced)
        )
        self.name = name

    hold = held(semaphore.Semaphore.hold)
    try_hold = held(semaphore.Semaphore.try_hold)
    holders = called(semaphore.Semaphore.holders)


class Membership(BlockingRecipe[membership.Membership]):
    """See `incumbent.recipes.membership.Membership`. There is no term to check: a lost session does not end the block of `join`."""

    def __init__(self, cluster: Cluster, name: str, *, member: str | None = None) -> None:
        super().__init__(cluster, lambda inner: membership.Membership(inner, name, member=member))
        self.name, self.member = name, self.inner.member

    join = held(membership.Membership.join)
    update = called(membership.Membership.update)
    members = called(membership.Membership.members)
    watch = followed(membership.Membership.watch)


class Schedule(BlockingRecipe[schedule.Schedule]):
    """See `incumbent.recipes.schedule.Schedule`. `at` and `wall` are called on the event loop's thread, so they must not block."""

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
        missed_within: Duration = 3600.0,
        missed_max: int = 100,
        at_least_once: bool = False,
        wall: Callable[[], float] = schedule.wall_s,
        candidate: str | None = None,
        fenced: bool = False,
    ) -> None:
        super().__init__(
            cluster,
            lambda inner: schedule.Schedule(
                inner,
                name,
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
            ),
        )
        self.name = name

    def run(self, work: Work) -> None:
        """Campaign, and as the leader call ``work(tick, term)`` in this thread for each tick, one after another.

        `work` has to call ``term.check()``. An exception of `work` ends the run, except for LeadershipLost once the term is over.
        Closing the cluster object from another thread ends it, too.
        """
        serving = CallingThread()

        async def work_there(tick: Tick, term: Term) -> None:
            await serving.do(lambda: work(tick, term))

        serving.until_ended(self.portal.begin(self.inner.run(work_there)))

    last = called(schedule.Schedule.last)


class Ring(BlockingRecipe[ring.Ring]):
    """See `incumbent.recipes.ring.Ring`. Call `serve` in a thread of its own."""

    def __init__(self, cluster: Cluster, name: str, *, node: str) -> None:
        super().__init__(cluster, lambda inner: ring.Ring(inner, name, node=node))

    serve = called(ring.Ring.serve)
    views = followed(ring.Ring.views)
