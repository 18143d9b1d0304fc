"""The elections of `incumbent` for threads: everything happens on an event loop in a daemon thread.

    with incumbent.blocking.connect("local:///var/lib/app", ttl=5.0) as cluster:
        with cluster.election("scheduler").campaign() as term:      # waits until elected
            while True:
                term.check()                                        # raises LeadershipLost: stop
                work(fencing_token=term.token)

The block runs in the caller's thread, and a thread cannot be cancelled. It learns of a loss from ``term.check()``, so call it
before every action. The member does not leave the queue while the block runs.
"""

from __future__ import annotations

import atexit
import os
import threading
from collections.abc import Awaitable, Callable, Generator, Iterable
from contextlib import AbstractAsyncContextManager, AbstractContextManager, ExitStack
from types import TracebackType
from typing import Final, Generic, Literal, NamedTuple, Self, TypeVar

from incumbent.durations import Duration
from incumbent.engines.api import Engine, Guarantees
from incumbent.errors import EngineUnavailable
from incumbent.leadership import connect as asynchronous
from incumbent.leadership import election as elections
from incumbent.leadership import operations as operate
from incumbent.leadership.blocking.methods import BlockingWrapper, called
from incumbent.leadership.blocking.portal import Block, BlockingContext, CallingThread, Portal
from incumbent.leadership.campaign.work import BlockingWork, LeaderWork
from incumbent.leadership.events import Listener
from incumbent.leadership.results import Handover
from incumbent.leadership.rules.leader import Candidate, Sighting
from incumbent.leadership.rules.preference import Preference
from incumbent.leadership.rules.summary import ElectionSummary
from incumbent.leadership.supervision.options import Healthy
from incumbent.leadership.support.environment import Environment
from incumbent.leadership.support.sigterm import end_on_sigterm
from incumbent.leadership.term import Term

AT_EXIT_S_MAX: Final = 2.0
"""How long the end of the program waits for blocks in daemon threads, and for the engine."""
T = TypeVar("T")
M = TypeVar("M", bound=Term | None)


def connect(
    url: str | os.PathLike[str] | None = None,
    *,
    ttl: Duration = 5.0,
    require: Iterable[str] = (),
    guardian: bool | None = None,
    resume: str | os.PathLike[str] | None = None,
    engine: Engine | None = None,
    world: Environment | None = None,
) -> Cluster:
    """Connect to an engine from blocking code. Arguments and errors are the same as for `incumbent.connect`.

    You can use the result in a ``with`` block, or keep it. In that case it connects on first use, and is
    closed by `Cluster.close` or when the program exits.
    """
    required = (require,) if isinstance(require, str) else tuple(require)

    def make() -> AbstractAsyncContextManager[asynchronous.Cluster]:
        return asynchronous.connect(
            url, ttl=ttl, require=required, guardian=guardian, resume=resume, engine=engine, world=world
        )

    make()  # raises now if an argument is wrong
    end_on_sigterm()
    return Cluster(make)


class Cluster:
    """One process's connection to an engine. Create it with `connect`.

    It is thread-safe, and keeps working after the thread that created it has ended.
    """

    def __init__(self, make: Callable[[], AbstractAsyncContextManager[asynchronous.Cluster]]) -> None:
        self._make = make
        self._lock = threading.Lock()  # held while connecting and closing
        self._connection: _Connection | None = None
        self._closed = False

    def __enter__(self) -> Self:
        self._connect()
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """End this object's terms, wait for their blocks to finish, and disconnect.

        A term that the calling thread holds ends with this call. Calling it again is harmless.
        """
        self._close(None)

    def _connect(self) -> _Connection:
        """For the recipes. Connects at the first call, and raises what that raises."""
        if self._connection is None:
            with self._lock:
                if self._closed:
                    raise EngineUnavailable("this cluster object is closed")
                if self._connection is None:
                    self._connection = _open_connection(self._make)
                    _open.add(self)
        return self._connection

    def _close(self, within_s: float | None) -> None:
        if self._connection is not None and self._connection.portal.forked:
            return  # checked before the lock, which another thread of the parent may have held at the fork
        with self._lock:
            connection, was_closed, self._closed = self._connection, self._closed, True
        if connection is None or was_closed:
            return
        _open.discard(self)
        connection.portal.end_blocks_here()
        try:
            connection.held.leave(within_s=within_s)
        finally:
            connection.portal.close()

    @property
    def guarantees(self) -> Guarantees:
        """The guarantees that the engine declares."""
        return self._connect().cluster.guarantees

    @property
    def last_error(self) -> BaseException | None:
        """See `incumbent.Cluster.last_error`. Does not connect."""
        return None if self._connection is None else self._connection.cluster.last_error

    def elections(self, prefix: str = "") -> tuple[ElectionSummary, ...]:
        """Return a summary of each election whose name starts with `prefix`; see `incumbent.Cluster.elections`."""
        portal, _, cluster = self._connect()
        return portal.call(cluster.elections(prefix))

    def election(
        self,
        name: str,
        *,
        candidate: str | None = None,
        fenced: bool = False,
        preference: Preference | None = None,
        listener: Listener | None = None,
        healthy: Healthy | None = None,
        probe_interval: Duration | None = None,
        probe_timeout: Duration | None = None,
        progress_timeout: Duration | None = None,
        on_stuck: Literal["raise", "exit", "kill"] | None = None,
        grace: Duration | None = None,
    ) -> Election:
        """Return the election called `name`. See `incumbent.Cluster.election` for the arguments.

        The functions in `preference` run on the background event loop's thread.
        """
        portal, _, cluster = self._connect()
        election = cluster.election(
            name,
            candidate=candidate,
            fenced=fenced,
            preference=preference,
            listener=listener,
            healthy=healthy,
            probe_interval=probe_interval,
            probe_timeout=probe_timeout,
            progress_timeout=progress_timeout,
            on_stuck=on_stuck,
            grace=grace,
        )
        return Election(portal, election)


def portal_of(cluster: Cluster) -> tuple[Portal, asynchronous.Cluster]:
    """For recipes: the portal to the event loop, and the cluster object that lives there."""
    portal, _, inner = cluster._connect()  # noqa: SLF001  - one subject in two layers, and nothing for users
    return portal, inner


class _Connection(NamedTuple):
    portal: Portal
    held: BlockingContext[asynchronous.Cluster]
    cluster: asynchronous.Cluster


def _open_connection(make: Callable[[], AbstractAsyncContextManager[asynchronous.Cluster]]) -> _Connection:
    portal = Portal()
    held = BlockingContext(portal, make, of_one_thread=False)
    try:
        return _Connection(portal, held, held.__enter__())
    except BaseException:
        portal.close()
        raise


_open: Final = set[Cluster]()
"""Open cluster objects. The references keep one alive whose program kept none."""


def _close_all() -> None:
    """At the end of the program: leave all elections, so that the next leader need not wait."""
    for cluster in tuple(_open):
        cluster._close(AT_EXIT_S_MAX)  # noqa: SLF001  - its other half


atexit.register(_close_all)


class Election:
    """One candidate's view of an election. It is thread-safe, and campaigns from several threads take turns."""

    def __init__(self, portal: Portal, election: elections.Election) -> None:
        self._portal = portal
        self._election = election
        self.name = election.name
        self.candidate = election.candidate
        self.fenced = election.fenced

    def campaign(self, value: bytes | str = b"") -> AbstractContextManager[Term]:
        """Wait until elected, and then run the block as the leader: ``with election.campaign() as term:``.

        The block is not cancelled if leadership is lost, so call ``term.check()`` before each action. The
        term ends with the block. Pressing Ctrl-C during the wait leaves the queue.

        Raises:
            LeadershipLost: The term has ended. Raised by ``term.check()``, or otherwise at the end of the
                block.
        """
        return _Led(BlockingContext(self._portal, lambda: self._election.campaign(value)))

    def try_campaign(
        self, timeout: Duration, value: bytes | str = b"", *, raise_on_outage: bool = False
    ) -> AbstractContextManager[Term | None]:
        """Like `campaign`, but the term is None if this candidate isn't elected within `timeout`.

        See `incumbent.Election.try_campaign` for a timeout of 0 and for `raise_on_outage`.
        """
        return _Led(
            BlockingContext(
                self._portal,
                lambda: self._election.try_campaign(timeout, value, raise_on_outage=raise_on_outage),
            )
        )

    def run(
        self,
        work: BlockingWork[T],
        *,
        value: bytes | str = b"",
        standby: Callable[[threading.Event], object] | None = None,
        exit_with_term: bool = False,
    ) -> T:
        """Call ``work(term)`` in this thread as the leader, and campaign again whenever leadership is lost.

        Args:
            work: A function that takes the `Term` and calls ``term.check()`` regularly. Its exceptions
                propagate, except `LeadershipLost` after the term has ended. It can also be a context manager,
                or a `contextlib.contextmanager` function of the `Term`, which is entered for the length of each
                term. An async one runs on the background event loop.
            value: A value that observers see.
            standby: A function to run in a separate thread while this candidate waits. It receives a
                `threading.Event`, and must return when that is set. `work` only starts afterwards.
            exit_with_term: End the process with its term. See `incumbent.Election.run`.

        Returns:
            The result of `work`.
        """
        serving = CallingThread()
        lead: Callable[[Term], Awaitable[T]] = LeaderWork(work, in_thread=serving.do)

        async def wait() -> None:
            assert standby is not None
            await _in_a_thread(standby)

        job = self._portal.begin(
            self._election.run(
                lead, value=value, standby=None if standby is None else wait, exit_with_term=exit_with_term
            )
        )
        return serving.until_ended(job)

    def observe(self) -> Generator[Sighting, None, None]:
        """Yield the current leader, and then each change: a `Leader`, None or `UNKNOWN`. Rapid changes are
        merged.
        """
        return self._portal.each(self._election.observe)

    def leader(self) -> Sighting:
        """Return the current `Leader`, None if there is none, or `UNKNOWN` after a TTL without a response."""
        return self._portal.call(self._election.leader())

    def resign(self) -> bool:
        """Step down, and wait until the campaign's block has ended and the candidate has left the queue.

        The block only notices when it calls ``term.check()``.

        Returns:
            False if this process was not the leader.

        Raises:
            LeadershipLost: It was called inside the block.
        """
        self._election.resign_here()
        return self._portal.call(self._election.resign())

    def proclaim(self, value: bytes | str) -> bool:
        """Change the value that observers see. Returns False if this process is not the leader."""
        return self._portal.call(self._election.proclaim(value))

    def candidates(self) -> tuple[Candidate, ...]:
        """Return all candidates in the queue's order."""
        return self._portal.call(self._election.candidates())

    def handover(
        self, to: str | None = None, *, warm_s: Duration = 10.0, drain_s: Duration = 5.0
    ) -> Handover:
        """Transfer leadership to another candidate. See `incumbent.Election.handover`.

        Call this from a thread other than the leader's. The block is notified through
        ``term.handover_requested`` and ``term.check()``, and leadership moves when it has ended.
        """
        return self._portal.call(self._election.handover(to, warm_s=warm_s, drain_s=drain_s))

    @property
    def operations(self) -> Operations:
        """Administrative operations, such as pausing and draining. See `incumbent.Election.operations`."""
        return Operations(self._portal, self._election.operations)

    def __repr__(self) -> str:
        return repr(self._election)


class Operations(BlockingWrapper[operate.Operations]):
    """`incumbent.Operations` for threads: each method blocks until it has its result."""

    present = called(operate.Operations.present)
    candidates = called(operate.Operations.candidates)
    control = called(operate.Operations.control)
    history = called(operate.Operations.history)
    why = called(operate.Operations.why)
    pause = called(operate.Operations.pause)
    resume = called(operate.Operations.resume)
    drain = called(operate.Operations.drain)
    undrain = called(operate.Operations.undrain)
    anoint = called(operate.Operations.anoint)
    evict = called(operate.Operations.evict)
    resign = called(operate.Operations.resign)
    handover = called(operate.Operations.handover)


class _Led(Generic[M]):
    """A held campaign whose term knows its thread, which on_stuck="raise" needs."""

    def __init__(self, held: BlockingContext[M]) -> None:
        self._held = held
        self._here = ExitStack()

    def __enter__(self) -> M:
        term = self._held.__enter__()
        if term is not None:
            self._here.enter_context(term.in_this_thread())
        return term

    def __exit__(
        self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self._here.close()
        self._held.__exit__(exc_type, exc, traceback)


async def _in_a_thread(standby: Callable[[threading.Event], object]) -> None:
    """Run `standby` on a daemon thread and wait until it returns; if cancelled, set its event first.

    Python waits for the threads of asyncio's own pool when it ends, and a standby that hangs would keep it from ending.
    """
    stop, block = threading.Event(), Block()

    def run() -> None:
        try:
            standby(stop)
        except BaseException as error:
            block.end(error)
        else:
            block.end(None)

    threading.Thread(target=run, name="incumbent-standby", daemon=True).start()
    await block.outlast(stop.set)
