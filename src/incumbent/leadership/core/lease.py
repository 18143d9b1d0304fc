"""PURE. The holder's lease arithmetic, and the states of one candidacy. No other module decides these.

- The holder counts a lease from *before* its request left. The engine counts from when it processed the request, which is later.
  So the holder stops first, whatever the network does, as long as both clocks run within RATE_ERROR of real time.
- Times are integer nanoseconds of one suspend-aware clock of this host. This module never reads the clock: `now_ns` is an
  argument.
- `SessionLease` holds one session's renewals. `TermLease` is one candidacy under that lease: OUT, WAITING, HELD, JEOPARDY, LOST.
  Several candidacies share one session lease. LOST is final: whatever the engine says later, this candidacy does not lead again.
"""

from enum import StrEnum
from random import Random
from typing import Final

from incumbent.errors import InvariantViolated, invariant
from incumbent.leadership.reasons import RELEASED, Reason, State

NS_PER_S: Final = 1_000_000_000
NS_PER_MS: Final = 1_000_000

RATE_SLOW: Final = 999
RATE_FAST: Final = 1001
"""(1 - r) and (1 + r) in thousandths, with r = 0.001: twice the 500 ppm by which NTP may slew a clock."""

LONG_TTL_S: Final = 20.0
"""From this TTL on, renewals are prepared for a process that is too busy to open a connection."""
FRESH_PARTS: Final = 3
"""A term starts only on a renewal and a claim that are younger than TTL/3. The next renewal is sent before that age, and its
reply is awaited for at most TTL/3."""
RENEW_EARLY_PARTS: Final = 4
"""Renewals are sent at a random age between 3/4 of TTL/3 and TTL/3, so that many holders do not renew at the same moment."""
LEADING_PARTS: Final = 6
"""With a term, the next renewal is sent before TTL/6 instead, so that a fault finds most of the lease unused."""
RETRY_PARTS: Final = 24
RETRY_NS_MAX: Final = 2 * NS_PER_S
"""A failed renewal is retried within TTL/24. Without a term, the pause doubles with each failure, up to TTL/3. It is never
longer than 2 s, or a long TTL would delay new terms after an outage."""
LAST_CALL_PARTS: Final = 16
"""Whatever became of earlier attempts, a new one begins TTL/16 before a deadline."""
HURRY_PARTS: Final = 12
"""A renewal's reply is awaited for at least TTL/12, however little of the lease is left."""
ACT_PARTS: Final = 20
"""Ending a body by force begins TTL/20 before the lease ends, because it may take that long."""
LATE_PARTS: Final = 10
"""If a passed deadline is noticed more than TTL/10 late, the process had not been running."""
RELEASE_DELAY_S: Final = 1.0
"""Requests that a dead leader has already sent may still arrive. Its successor begins this much later, unless every resource
checks tokens."""


class StateChange(StrEnum):
    """The events that change the state of a candidacy."""

    JOINED = "joined"
    WITHDREW = "withdrew"
    ELECTED = "elected"
    RENEWED = "renewed"
    OVERDUE = "overdue"
    ENDED = "ended"
    LEFT = "left"


TRANSITIONS: Final[dict[tuple[State, StateChange], State]] = {
    (State.OUT, StateChange.JOINED): State.WAITING,
    (State.WAITING, StateChange.WITHDREW): State.OUT,
    (State.WAITING, StateChange.ELECTED): State.HELD,
    (State.HELD, StateChange.RENEWED): State.HELD,
    (State.HELD, StateChange.OVERDUE): State.JEOPARDY,
    (State.JEOPARDY, StateChange.RENEWED): State.HELD,
    (State.HELD, StateChange.ENDED): State.LOST,
    (State.JEOPARDY, StateChange.ENDED): State.LOST,
    (State.LOST, StateChange.LEFT): State.OUT,
}
"""Any other change is a bug."""
LEADING: Final = (State.HELD, State.JEOPARDY)


def hold_ns(ttl_ns: int, lag_ns: int) -> int:
    """Return how long the holder may rely on a renewal, counted on its own clock from just before the request left.

    The engine promises `ttl_ns` on its clock, and may learn of the renewal up to `lag_ns` before it confirms it. Both clocks may
    be wrong by r, in opposite directions, so the result is TTL·(1-r)/(1+r) - lag, rounded down.

    Example: with a TTL of 6 s and no lag the holder stops after 5.988 s.
    """
    return ttl_ns * RATE_SLOW // RATE_FAST - lag_ns


def outage_ns(ttl_ns: int, lag_ns: int) -> int:
    """Return the longest outage that a term always survives: from just before a renewal until the last attempt."""
    return hold_ns(ttl_ns, lag_ns) - ttl_ns // LEADING_PARTS - ttl_ns // LAST_CALL_PARTS


def stall_ns(ttl_ns: int, lag_ns: int) -> int:
    """Return the same for a stall of the process. It can begin with the term, on a renewal that is already TTL/3 old."""
    return hold_ns(ttl_ns, lag_ns) - ttl_ns // FRESH_PARTS - ttl_ns // LAST_CALL_PARTS


class SessionLease:
    """One session as its holder sees it: the renewal in flight, the last confirmed one, and when to send the next.

    Example with a TTL of 6 s, counted from when the last confirmed renewal was sent: the next renewal is sent between 1.5 and 2
    s, or in half that time with a term, and its reply is awaited for up to 2 s. From 4 s on the renewal is overdue (JEOPARDY).
    At 5.988 s the holder gives up.
    """

    def __init__(self, *, ttl_ns: int, lag_ns: int, sent_ns: int, rng: Random) -> None:
        """`sent_ns` is the clock's time before the request that opened the session. That request counts as a renewal."""
        invariant(ttl_ns > 0 and lag_ns >= 0, "a lease has a length", ttl_ns=ttl_ns, lag_ns=lag_ns)
        self.ttl_ns: Final = ttl_ns
        self.hold_ns: Final = hold_ns(ttl_ns, lag_ns)
        self._rng = rng
        self._number = 0  # of the newest renewal sent
        self._started_ns: int | None = None  # when the renewal in flight was sent. One at a time
        self._tried = False  # whether a renewal was sent since the last confirmed one
        self._failures = 0  # in a row
        self._loop_asked_ns: int | None = None  # since when the event loop has not answered
        self._sent_ns = sent_ns  # when the last confirmed renewal was sent; only rises
        self._next_ns = sent_ns + self._renewal_age_ns()
        self.term_deadlines = set[int]()  # of the terms that rely on the last confirmed renewal

    # --- what follows from the last confirmed renewal -------------------------------------------------------------

    @property
    def deadline_ns(self) -> int:
        """From this time on the holder does not rely on the lease."""
        return self._sent_ns + self.hold_ns

    @property
    def overdue_ns(self) -> int:
        """From this time on a renewal is overdue: it should have been sent and answered."""
        return min(self._sent_ns + 2 * self.ttl_ns // FRESH_PARTS, self.deadline_ns)

    @property
    def renewed_ns(self) -> int:
        """When the last confirmed renewal was sent."""
        return self._sent_ns

    def is_fresh(self, now_ns: int) -> bool:
        """Return whether the last confirmed renewal is younger than TTL/3, so that a term may start now."""
        return now_ns < min(self._sent_ns + self.ttl_ns // FRESH_PARTS, self.deadline_ns)

    def is_claim_fresh(self, asked_ns: int, now_ns: int) -> bool:
        """Return whether a term may start now on a claim that was sent at `asked_ns`.

        The claim must be as young as the renewal. Example: a claim succeeds, its reply takes 10 s, and an operator removes the
        member meanwhile. Without this rule the removed member would lead.
        """
        return self.is_fresh(now_ns) and now_ns < asked_ns + self.ttl_ns // FRESH_PARTS

    # --- renewing -------------------------------------------------------------------------------------------------

    def attempt_ns(self, now_ns: int) -> int:
        """Return how long to wait for the reply of a renewal that is sent now: TTL/3, or half of what is left of the lease if
        that is less. So a request that hangs leaves time for another one."""
        patience_ns = self.ttl_ns // FRESH_PARTS
        left_ns = self.deadline_ns - now_ns
        if left_ns > 0:
            patience_ns = min(patience_ns, max(left_ns // 2, self.ttl_ns // HURRY_PARTS))
        return self._by_last_call(now_ns, now_ns + patience_ns) - now_ns

    def _by_last_call(self, sent_ns: int, time_ns: int) -> int:
        """Return `time_ns`, or the first last call after `sent_ns` if that is earlier."""
        calls = (each - self.ttl_ns // LAST_CALL_PARTS for each in (self.deadline_ns, *self.term_deadlines))
        return min([time_ns, *(each for each in calls if each > sent_ns)])

    def serve_term(self, deadline_ns: int) -> None:
        """A term relies on the last confirmed renewal until then, so renew sooner and retry steadily."""
        if not self.term_deadlines:
            self._next_ns = self._sent_ns + (self._next_ns - self._sent_ns) * FRESH_PARTS // LEADING_PARTS
        self.term_deadlines.add(deadline_ns)

    @property
    def next_renewal_ns(self) -> int:
        """When to send the next renewal, if none is in flight."""
        return self._next_ns

    def want_fresh(self, now_ns: int) -> None:
        """A candidate waits for a fresh lease: send the next renewal at once, unless this is the pause after a failure."""
        if not self._failures:
            self._next_ns = min(self._next_ns, now_ns)

    def renewal_sent(self, now_ns: int) -> int:
        """Return the number of a renewal that is about to be sent. Read the clock first, then call this, then send."""
        invariant(self._started_ns is None, "renewals never overlap", number=self._number)
        self._number += 1
        self._started_ns = now_ns
        self._tried = True
        return self._number

    def renewal_confirmed(self, number: int) -> bool:
        """The engine confirmed renewal `number`. Returns False if that renewal was given up before; its late reply is
        ignored."""
        if self._started_ns is None or number != self._number:
            return False
        invariant(self._started_ns >= self._sent_ns, "the clock never goes back", sent_ns=self._sent_ns)
        self._sent_ns = self._started_ns
        self._started_ns = None
        self._tried = False
        self._failures = 0
        self.term_deadlines.clear()
        self._next_ns = self._sent_ns + self._renewal_age_ns()
        return True

    def renewal_failed(self, number: int, now_ns: int) -> None:
        """Renewal `number` was refused, lost or given up. The engine may have processed it all the same: that makes its lease
        longer than the holder believes, which is safe. The next attempt comes after a pause."""
        if self._started_ns is None or number != self._number:
            return
        sent_ns, self._started_ns = self._started_ns, None
        doublings = 0 if self.term_deadlines and now_ns < self.deadline_ns else min(self._failures, 8)
        pause_ns = min(self.ttl_ns // RETRY_PARTS << doublings, self.ttl_ns // FRESH_PARTS, RETRY_NS_MAX)
        self._failures += 1
        pause_ns = self._rng.randint(pause_ns // 2, pause_ns)
        self._next_ns = max(now_ns, self._by_last_call(sent_ns, now_ns + pause_ns))

    # --- the event loop, without which nothing is renewed ---------------------------------------------------------

    def next_look_ns(self, now_ns: int) -> int:
        """When to check that the event loop runs: from TTL/3 on, when a renewal is late, and then every TTL/12."""
        return max(self._sent_ns + self.ttl_ns // FRESH_PARTS, now_ns + self.ttl_ns // HURRY_PARTS)

    def loop_asked(self, now_ns: int) -> bool:
        """The event loop is asked for an answer now. Returns False if it has not answered the last time: then it is blocked."""
        if self._loop_asked_ns is not None:
            return False
        self._loop_asked_ns = now_ns
        return True

    def loop_answered(self) -> None:
        self._loop_asked_ns = None

    def why_over(self, now_ns: int, deadline_ns: int) -> Reason:
        """Return why the deadline passed, at the moment when that is noticed."""
        if now_ns - deadline_ns > self.ttl_ns // LATE_PARTS:
            return Reason.EXPIRED
        asked_ns = self._loop_asked_ns
        stalled = asked_ns is not None and now_ns - asked_ns >= self.ttl_ns // HURRY_PARTS
        return Reason.LOOP_STALL if stalled or not self._tried else Reason.RENEW_TIMEOUT

    def _renewal_age_ns(self) -> int:
        latest_ns = min(self.ttl_ns // FRESH_PARTS, max(self.hold_ns, 0))
        return self._rng.randint(latest_ns - latest_ns // RENEW_EARLY_PARTS, latest_ns)


class TermLease:
    """One candidacy under a session's lease, from joining the queue to having left it. Used once.

    Every method that takes `now_ns` checks the deadline first, so no order of calls revives a lost leadership. The deadline
    is a copy of its own: a renewal moves it only while the term holds.
    """

    def __init__(self, lease: SessionLease, *, grace_ns: int | None = None) -> None:
        """`grace_ns` is the time that the body has to end after a loss before it is ended by force. The force must act inside the
        lease, so the term ends earlier by the grace and TTL/20. None: no force is used, and the term lasts as long as the lease."""
        invariant(grace_ns is None or 0 <= grace_ns <= lease.ttl_ns // 4, "a grace leaves room for renewals")
        self._lease = lease
        self._grace_ns = grace_ns
        self._limit_ns: int | None = None
        self.state, self.leads = State.OUT, False
        self.deadline_ns = 0  # in HELD and JEOPARDY: only rises, and only by a confirmed renewal
        self.began_ns = self.overdue_ns = 0
        self.reason: Reason | None = None  # set once, when the leadership ends
        self.ended_ns: int | None = None

    @property
    def lasts_ns(self) -> int:
        """How long the term lasts, counted from when a confirmed renewal was sent."""
        return self._lease.hold_ns - (0 if self._grace_ns is None else self._grace_ns + self.act_ns)

    @property
    def act_ns(self) -> int:
        """The time that ending a body by force may take."""
        return self._lease.ttl_ns // ACT_PARTS

    def joined(self) -> None:
        """The engine has put this candidate into the queue."""
        invariant(self.reason is None, "a term lease is used once", reason=self.reason)
        self._take(StateChange.JOINED)

    def withdrew(self) -> None:
        """The candidate stopped waiting, or its session or member ended. It never leads."""
        self._take(StateChange.WITHDREW)

    def elected(self, asked_ns: int, now_ns: int, limit_ns: int | None = None) -> None:
        """The engine confirmed a claim that was sent at `asked_ns`. The lease must be fresh.

        No renewal extends the term beyond `limit_ns`.
        """
        invariant(
            self._lease.is_claim_fresh(asked_ns, now_ns),
            "a term starts only on a renewal and a claim younger than TTL/3",
        )
        self._take(StateChange.ELECTED)
        self._limit_ns = limit_ns
        self.began_ns = now_ns
        self._copy_deadline()

    def renewed(self, now_ns: int) -> bool:
        """The session's lease was renewed. Returns True if the term's deadline moved. False: the reply is handled too late, or
        the term was over before.

        Example: the deadline passes at 5.988 s, and the reply to a renewal sent at 5 s is handled at 6 s. The engine has renewed
        the session, but this process may have told its body already that it lost. So the term stays over.
        """
        if self.expire_if_due(now_ns):
            return False
        self._take(StateChange.RENEWED)
        self._copy_deadline()
        return True

    def expire_if_due(self, now_ns: int) -> bool:
        """End the term if its deadline has passed. Returns True if this candidacy does not lead; it then never leads again."""
        # Example with a TTL of 6 s, counted from the last confirmed renewal: at 4 s a renewal is overdue, and this process leads on
        # in JEOPARDY. At 5.988 s it stops, while the engine keeps the lease until 6 s at least.
        if self.leads:
            if now_ns >= self.deadline_ns:
                at_limit = self.deadline_ns == self._limit_ns
                self._finish(
                    Reason.STUCK if at_limit else self._lease.why_over(now_ns, self.deadline_ns), now_ns
                )
            elif now_ns >= self.overdue_ns and self.state is State.HELD:
                self._take(StateChange.OVERDUE)
        return not self.leads

    def end(self, reason: Reason, now_ns: int) -> bool:
        """End the term for `reason`. Returns False if it had ended before."""
        if self.expire_if_due(now_ns):
            return False
        self._finish(reason, now_ns)
        return True

    def left(self) -> None:
        """The body has ended, and the member has left the queue or its session is over."""
        self._take(StateChange.LEFT)

    def remaining_ns(self, now_ns: int) -> int:
        """Return how long the term lasts without another renewal, at most the TTL. Ends the term first if its deadline has
        passed; then 0."""
        return 0 if self.expire_if_due(now_ns) else self.deadline_ns - now_ns

    def force_ns(self) -> int:
        """Return when a body that still runs is to be ended by force. This is always inside the lease.

        After a loss, that is when its grace is over. After an end of the leader's own will the body may take its time as long as
        the session is renewed: then only the end of the lease counts, and each renewal moves it.
        """
        latest_ns = self._lease.deadline_ns - self.act_ns
        if self.leads:
            return self.deadline_ns + (self._grace_ns or 0)
        if self.ended_ns is None or self.reason in RELEASED:
            return latest_ns
        return min(self.ended_ns + (self._grace_ns or 0), latest_ns)

    def _finish(self, reason: Reason, now_ns: int) -> None:
        self._take(StateChange.ENDED)
        self.reason = reason
        self.ended_ns = now_ns

    def _copy_deadline(self) -> None:
        deadline_ns = self._lease.deadline_ns - self._lease.hold_ns + self.lasts_ns
        self._lease.serve_term(deadline_ns)
        if self._limit_ns is not None:
            deadline_ns = min(deadline_ns, self._limit_ns)
        invariant(deadline_ns >= self.deadline_ns, "a deadline never moves back")
        self.deadline_ns = deadline_ns
        self.overdue_ns = min(self._lease.overdue_ns, deadline_ns)

    def _take(self, step: StateChange) -> None:
        after = TRANSITIONS.get((self.state, step))
        if after is None:
            raise InvariantViolated(f"no such transition: {step} in the state {self.state}")
        self.state, self.leads = after, after in LEADING
