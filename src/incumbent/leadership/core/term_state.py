"""The state of one term, which any thread can read or end.

The event loop renews and ends the term, the alarm's thread ends it at the deadline, and the work checks it from any
thread. All of them take one lock and read the clock inside it, so once one thread has seen the end, all of them do.
"""

from collections.abc import Callable

from incumbent.leadership.core.lease import TermLease
from incumbent.leadership.reasons import Reason, State
from incumbent.ports import Clock
from incumbent.system import native
from incumbent.system.fork import call_in_child


class TermState:
    """The thread-safe state behind a `Term`. Calls `on_over` once, from the thread that noticed the end.

    `until_ns` alone is read without the lock. Before that time the clock proves that the term holds; from then on the lease is
    asked. It changes only under the lock, and is 0 before any thread is told that the term is over.
    """

    def __init__(self, term_lease: TermLease, clock: Clock, on_over: Callable[[], None]) -> None:
        self.now_ns = clock.now_ns
        self.until_ns = term_lease.deadline_ns
        self.forked = False
        self.began_ns = self.beat_ns = term_lease.began_ns  # `beat_ns`: when the work last reported progress
        self.was_checked = False  # whether the body has ever asked if the term is valid
        self.told = False  # whether the body has asked and been told that the term is over
        self._term_lease = term_lease
        self._on_over: Callable[[], object] = on_over
        # Reentrant: a signal handler or finalizer may ask about the term while this thread holds the lock.
        self._lock = native.new_rlock()
        call_in_child(self)

    def on_forked(self) -> None:
        """This is the copy in a forked child process, which never leads."""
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
        deadline does not count."""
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

    def _do[T](self, act: Callable[[int], T]) -> T:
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
