"""One leadership, as its holder sees it: is it still valid, how long does it last, which token does it have?

Three threads meet here. The event loop renews and ends the term, the alarm's thread ends it at the deadline, and the body asks
from any thread. All of them take one lock and read the clock inside it. So once any thread was told that the term is over, every
thread is.
"""

from __future__ import annotations

import asyncio
import threading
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
        self._on_over = on_over
        # Reentrant: a signal handler or finalizer may ask about the term while this thread holds the lock.
        self._lock = threading.RLock()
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
            self._on_over()
        return answer


class Notice:
    """Tells the body that leadership is about to be handed over."""

    def __init__(self) -> None:
        self.heard = False  # the body has asked at least once, so the hand-over waits for it
        self.given = asyncio.Event()


class Term:
    """One leadership of one candidate. Every method works from any thread, without I/O.

    `is_valid`, `remaining()` and `check()` are advice: a process can be stopped between the check and its next line. The
    guarantee is `token`: send it to the resource with every write, and let the resource refuse a lower one.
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
        """Whether this process leads now. Once False, always False."""
        term_state = self._term_state
        return term_state.now_ns() < term_state.until_ns or term_state.remaining_ns() > 0 or term_state.tell()

    def remaining(self) -> float:
        """Return the seconds of leadership left without another renewal, at most the TTL; 0.0 when the term is over."""
        term_state = self._term_state
        now_ns = term_state.now_ns()  # read before the deadline, which another thread may move
        left_ns = term_state.until_ns - now_ns
        if left_ns <= 0 and not (left_ns := term_state.remaining_ns()):
            term_state.tell()
        return left_ns / NS_PER_S

    def check(self) -> None:
        """Raise LeadershipLost, with the reason, if this process does not lead any more."""
        term_state = self._term_state
        if term_state.now_ns() >= term_state.until_ns and not term_state.remaining_ns():
            term_state.tell()
            raise LeadershipLost(term_state.ended_for)

    def guard(self, min_remaining: Duration = 0.0) -> Guard:
        """``with term.guard(min_remaining=0.5) as token:`` around a section that must begin and end as the leader.

        Raises LeadershipLost at the beginning if this process does not lead, and LeaseTooShort if fewer than `min_remaining`
        seconds are left. Raises LeadershipLost at the end if the term ended meanwhile: another leader may have worked at the same
        time. An exception of the section propagates.

        Works in async code and in threads, without I/O. NB it detects and does not prevent: only a resource that checks the token
        refuses a stopped process's write.
        """
        return Guard(self, seconds("min_remaining", min_remaining, 0.0))

    def beat(self) -> None:
        """Report progress. With `progress_timeout` a term without progress for that time ends as `stuck`."""
        self._term_state.beat_ns = self._term_state.now_ns()

    def in_this_thread(self) -> AbstractContextManager[None]:
        """``with term.in_this_thread():`` marks the thread that does the term's work. With ``on_stuck="raise"`` LeadershipLost is
        raised in that thread if the work runs on after its grace. For work that an async body gave to a thread;
        `incumbent.blocking` does this itself."""
        return self._body

    @property
    def handover_requested(self) -> bool:
        """Whether leadership is about to be handed over and the body should finish within some seconds. False again if the
        hand-over fails. A body that never asks, here or by `wait_handover`, is cancelled without that time."""
        self._notice.heard = True
        return self._notice.given.is_set()

    async def wait_handover(self) -> None:
        """Wait until `handover_requested` is True. On the event loop."""
        self._notice.heard = True
        await self._notice.given.wait()

    @property
    def state(self) -> State:
        """HELD, JEOPARDY (leading, but a renewal is overdue), LOST, or OUT when the candidate has left the queue."""
        state = self._term_state.state
        if state not in (State.HELD, State.JEOPARDY):
            self._term_state.tell()
        return state

    @property
    def reason(self) -> Reason | None:
        """Why the term is over; None while it holds."""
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


class Guard:
    """Made by `Term.guard`. Can be entered again."""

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
