"""One leadership, as its holder sees it: is it still valid, how long does it last, which token does it have?

Three threads meet here. The event loop renews and ends the term, the alarm's thread ends it at the deadline, and the body asks
from any thread. All of them take one lock and read the clock inside it. So once any thread was told that the term is over, every
thread is.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import AbstractContextManager
from types import TracebackType
from typing import TypeVar

from incumbent.durations import Duration, seconds
from incumbent.engines.api import Claimed
from incumbent.errors import LeadershipLost, LeaseTooShort, invariant
from incumbent.leadership.rules.lease import NS_PER_S, Reason, State, TermLease
from incumbent.leadership.supervision.body import Body
from incumbent.ports import Clock
from incumbent.system import native
from incumbent.system.fork import call_in_child

T = TypeVar("T")


class TermState:
    """The thread-safe state behind a `Term`. Calls `on_over` once, from the thread that noticed the end.

    `until_ns` alone is read without the lock. Before that time the clock proves that the term holds; from then on the lease is
    asked. It changes only under the lock, and is 0 before any thread is told that the term is over.
    """

    def __init__(self, term_lease: TermLease, clock: Clock, on_over: Callable[[], None]) -> None:
        self.now_ns = clock.now_ns
        self.until_ns = term_lease.deadline_ns
        self.forked = False
        self.beat_ns = clock.now_ns()  # when the body last reported progress
        self.told = False  # whether the body has asked and been told that the term is over
        self._term_lease = term_lease
        self._on_over: Callable[[], object] = on_over
        # Reentrant: a signal handler or finalizer may ask about the term while this thread holds the lock.
        self._lock = native.new_rlock()
        call_in_child(self)

    def on_forked(self) -> None:
        """This is the copy in a forked child process, which never leads (P75)."""
        self.forked = True
        self.until_ns = 0

    def expire_if_due(self) -> bool:
        """End the term if its deadline has passed. Returns True if the term is over."""
        return self.forked or self._do(self._term_lease.expire_if_due)

    def remaining_ns(self) -> int:
        """Return how long the term lasts without another renewal. Ends the term first if its deadline has passed; then 0."""
        return 0 if self.forked else self._do(self._term_lease.remaining_ns)

    def renewed(self) -> bool:
        """The session was renewed. Returns True if the deadline moved. The clock is read now: a reply that is handled after the
        deadline does not count (P12)."""
        return self._do(self._term_lease.renewed)

    def end(self, reason: Reason) -> bool:
        """End the term. Returns False if it was over before."""
        return not self.forked and self._do(lambda now_ns: self._term_lease.end(reason, now_ns))

    def left(self) -> None:
        with self._lock:
            self._term_lease.left()

    def tell(self) -> bool:
        """Note that the body was told that the term is over. Returns False, the answer to "is it valid?"."""
        self.told = True
        return False

    @property
    def state(self) -> State:
        self.expire_if_due()
        return State.OUT if self.forked else self._term_lease.state

    @property
    def reason(self) -> Reason | None:
        """Why the term is over; None while it holds."""
        return self.ended_for if self.expire_if_due() else None

    @property
    def ended_for(self) -> Reason:
        """Why the term is over. Only for a term that is."""
        if self.forked:
            return Reason.FORKED
        invariant(self._term_lease.reason is not None, "a term that is over has a reason")
        assert self._term_lease.reason is not None
        return self._term_lease.reason

    @property
    def ended_ns(self) -> int | None:
        return self._term_lease.ended_ns

    @property
    def deadline_ns(self) -> int:
        return self._term_lease.deadline_ns

    @property
    def over(self) -> bool:
        return self.expire_if_due()

    @property
    def act_ns(self) -> int:
        return self._term_lease.act_ns

    def force_ns(self) -> int:
        """When a body that still runs is to be ended by force."""
        with self._lock:
            return self._term_lease.force_ns()

    def _do(self, act: Callable[[int], T]) -> T:
        with self._lock:
            led = self._term_lease.leads
            answer = act(self.now_ns())
            ended = led and not self._term_lease.leads
            self.until_ns = self._term_lease.deadline_ns if self._term_lease.leads else 0
        if ended:
            # Replaced by a no-op, which breaks the reference cycle with the campaign.
            on_over, self._on_over = self._on_over, bool
            on_over()
        return answer


class Notice:
    """Tells the body that leadership is about to be handed over."""

    def __init__(self) -> None:
        self.heard = False  # the body has asked at least once, so the hand-over waits for it
        self.given = asyncio.Event()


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
        self._notice = notice or Notice()
        self.election = election
        self.candidate = candidate
        self.token = claimed.token
        """The fencing token: send it with every write. Higher than that of every earlier term."""
        self.claimed = claimed

    @property
    def is_valid(self) -> bool:
        """Whether this process still leads. Once it is False, it stays False."""
        term_state = self._term_state
        return term_state.now_ns() < term_state.until_ns or term_state.remaining_ns() > 0 or term_state.tell()

    def remaining(self) -> float:
        """Return the seconds left unless the lease is renewed. This is at most the TTL, and 0.0 once the term
        has ended.
        """
        term_state = self._term_state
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
        if term_state.now_ns() >= term_state.until_ns and not term_state.remaining_ns():
            term_state.tell()
            raise LeadershipLost(term_state.ended_for)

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

        With ``on_stuck="raise"``, `LeadershipLost` is raised in this thread if the work outlasts its grace
        period. Use it when async code passes work to a thread. `incumbent.blocking` does it for you.
        """
        return self._body

    @property
    def handover_requested(self) -> bool:
        """Whether a handover has started, so that the work should finish soon.

        It becomes False again if the handover fails. Code that never checks this flag or calls
        `wait_handover` is cancelled with no drain period.
        """
        self._notice.heard = True
        return self._notice.given.is_set()

    async def wait_handover(self) -> None:
        """Wait until `handover_requested` is True. Call this on the cluster object's event loop."""
        self._notice.heard = True
        await self._notice.given.wait()

    @property
    def state(self) -> State:
        """The current `State`: `HELD`, `JEOPARDY`, `LOST`, or `OUT` once the candidate has left the queue."""
        state = self._term_state.state
        if state not in (State.HELD, State.JEOPARDY):
            self._term_state.tell()
        return state

    @property
    def reason(self) -> Reason | None:
        """Why the term ended, or None while it is valid."""
        reason = self._term_state.reason
        if reason is not None:
            self._term_state.tell()
        return reason

    def __repr__(self) -> str:
        return (
            f"<Term of {self.election!r}: {self.candidate!r}, token {self.token}, {self.state}, "
            f"{self.remaining():.3f} s left>"
        )


def was_told(term: Term) -> bool:
    """Return whether the term's work has asked and been told that the term is over."""
    return term._term_state.told  # noqa: SLF001  - one subject


def body_of(term: Term) -> Body:
    return term._body  # noqa: SLF001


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
