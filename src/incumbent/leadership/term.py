"""A term as its holder sees it: whether it is valid, how long it lasts, and its token."""

from collections.abc import Awaitable, Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from types import TracebackType

from incumbent._public import public
from incumbent.durations import Duration, seconds
from incumbent.engines.api import Claimed
from incumbent.errors import LeadershipLost, LeaseTooShort
from incumbent.leadership.core.idle_work import IdleWork
from incumbent.leadership.core.lease import NS_PER_S
from incumbent.leadership.core.term_state import TermState
from incumbent.leadership.hosts.body import Body, ThreadMarker
from incumbent.leadership.notice import Notice
from incumbent.leadership.reasons import Reason, State


@public("incumbent")
class Term:
    """One uninterrupted period of leadership. Its methods are thread-safe and do no I/O.

    `is_valid`, `remaining` and `check` are advisory, because a process can be paused between a check and the
    next line. To be safe, send `token` with every write, and have the resource reject lower tokens.
    """

    __slots__ = {  # `help()` shows the values as docstrings
        "__weakref__": None,
        "_body": None,
        "_notice": None,
        "_term_state": None,
        "candidate": "The name of the candidate that leads.",
        "claimed": "Proof of this term, for ``cluster.engine.write_cells(group, writes, term.claimed)``.",
        "election": "The name of the election.",
        "token": "The fencing token: send it with every write. From 1 to 2**63 - 1, and higher than that of every earlier term.",
    }

    def __init__(
        self,
        term_state: TermState,
        body: Body,
        *,
        election: str,
        candidate: str,
        claimed: Claimed,
        notice: Notice | None = None,
    ) -> None:
        self._term_state = term_state
        self._body = body
        self._notice = notice or Notice(election, body)
        self.election = election
        self.candidate = candidate
        self.token = claimed.token
        """The fencing token: send it with every write. Higher than that of every earlier term."""
        self.claimed = claimed

    @property
    def is_valid(self) -> bool:
        """Whether this process still leads. Once it is False, it stays False."""
        term_state = self._term_state
        term_state.was_checked = True
        return term_state.now_ns() < term_state.until_ns or term_state.remaining_ns() > 0 or term_state.tell()

    def remaining(self) -> float:
        """Return the seconds left unless the lease is renewed. This is at most the TTL, and 0.0 once the term
        has ended.
        """
        term_state = self._term_state
        term_state.was_checked = True
        now_ns = term_state.now_ns()  # read before the deadline, which another thread may move
        left_ns = term_state.until_ns - now_ns
        if left_ns <= 0 and not (left_ns := term_state.remaining_ns()):
            term_state.tell()
        return left_ns / NS_PER_S

    def check(self) -> None:
        """Check that this process still leads.

        Raises:
            LeadershipLost: The term has ended.
        """
        term_state = self._term_state
        term_state.was_checked = True
        if term_state.now_ns() >= term_state.until_ns:
            raise_if_over(self)

    def guard(self, min_remaining: Duration = 0.0) -> Guard:
        """Check leadership at the start and end of a block.

        This works in async code and in threads, and does no I/O::

            with term.guard(min_remaining=0.5) as token:
                write(fencing_token=token)

        It detects a loss but can't prevent a late write. Only a resource that checks the token can do that.
        An exception from the block propagates.

        Args:
            min_remaining: The time that must be left on the lease when the block starts.

        Raises:
            LeadershipLost: The term ended before or during the block. In the second case, another leader may
                have been working at the same time.
            LeaseTooShort: Less than `min_remaining` was left, so the block was not entered.
        """
        return Guard(self, seconds("min_remaining", min_remaining, 0.0))

    def beat(self) -> None:
        """Report progress. If the election has a `progress_timeout`, call this at least that often."""
        self._term_state.beat_ns = self._term_state.now_ns()

    def in_this_thread(self) -> AbstractContextManager[None]:
        """Mark the current thread as doing the term's work: ``with term.in_this_thread():``.

        The lock or leadership isn't released until every such block has ended. Use it in each thread to which you
        pass work. With ``on_stuck="raise"``, `LeadershipLost` is raised in these threads if the work outlasts its
        grace period.

        Raises:
            LeadershipLost: The thread has started too late, after the term's other work had ended.
        """
        return ThreadMarker(self._body, lambda: self.reason)

    @property
    def handover_requested(self) -> bool:
        """Whether the work should finish soon, because of SIGTERM, a lifespan's shutdown, a handover or a drain.

        It becomes False again if a handover fails. Only work that has read this flag or called `wait_handover`
        gets a grace period in which to finish.

        In the work of a share's key, reading it also calls `check`.
        """
        if self._notice.checks_term:
            self.check()
        return self._notice.ask()

    async def wait_handover(self) -> None:
        """Wait until `handover_requested` is True."""
        await self._notice.wait()

    @property
    def state(self) -> State:
        """The current `State`: `HELD`, `JEOPARDY`, `LOST`, or `OUT` once the candidate has left the queue."""
        self._term_state.was_checked = True
        state = self._term_state.state
        if state not in (State.HELD, State.JEOPARDY):
            self._term_state.tell()
        return state

    @property
    def reason(self) -> Reason | None:
        """Why the term ended, or None while it is valid."""
        self._term_state.was_checked = True
        reason = self._term_state.reason
        if reason is not None:
            self._term_state.tell()
        return reason

    def __repr__(self) -> str:
        term_state = self._term_state  # logging a term is not a check
        return (
            f"<Term of {self.election!r}: {self.candidate!r}, token {self.token}, {term_state.state}, "
            f"{term_state.remaining_ns() / NS_PER_S:.3f} s left>"
        )


def raise_if_over(term: Term) -> None:
    """`Term.check` for our own recipes. Work that calls one of them once still counts as never checking."""
    term_state = term._term_state  # noqa: SLF001
    if term_state.now_ns() >= term_state.until_ns and not term_state.remaining_ns():
        term_state.tell()
        raise LeadershipLost(term_state.ended_for)


def was_told(term: Term) -> bool:
    """Return whether the term's work has asked and been told that the term is over."""
    return term._term_state.told  # noqa: SLF001  - one subject


def body_of(term: Term) -> Body:
    return term._body  # noqa: SLF001


def notice_of(term: Term) -> Notice:
    return term._notice  # noqa: SLF001


@contextmanager
def between_runs(term: Term, undo: Callable[[], Awaitable[object]] | None = None) -> Iterator[None]:
    """Surrounds each of a schedule's own waits, which count as progress. See `IdleWork` for `undo`.

    Raises LeadershipLost at the end if the term was given up meanwhile, because the event loop was blocked.
    """
    body = body_of(term)
    idle = IdleWork(undo)
    body.idle = idle
    body.expects_progress = False
    try:
        yield
    finally:
        has_resumed = idle.resume()
        term.beat()
        body.expects_progress = True
    if not has_resumed:
        raise LeadershipLost(Reason.LOOP_STALL)


@public("incumbent")
class Guard:
    """The context manager that `Term.guard` returns. It provides the token, and can be reused."""

    __slots__ = ("_min_remaining", "_term")

    def __init__(self, term: Term, min_remaining: float) -> None:
        self._term = term
        self._min_remaining = min_remaining

    def __enter__(self) -> int:
        """The fencing token."""
        remaining = self._term.remaining()
        if not remaining:
            self._term.check()
        if remaining < self._min_remaining:
            raise LeaseTooShort(remaining, self._min_remaining)
        return self._term.token

    def __exit__(
        self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None
    ) -> None:
        if exc is None:
            self._term.check()
