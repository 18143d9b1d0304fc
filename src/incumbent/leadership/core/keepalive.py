"""Keeps one session with the engine alive, for all candidacies that share it.

- The clock is read *before* a request leaves, and a renewal counts when the engine has confirmed it.
- Only the engine can say that a session is over, or that it cannot keep one.
- A renewal that fails in any other way changes nothing. What the engine granted before holds until its deadline.
"""

import asyncio
import logging
import os
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Final

from incumbent.engines.api import Engine, RetainingEngine, Session
from incumbent.errors import IncarnationChanged, SessionGone, Unsupported
from incumbent.leadership.core.lease import LONG_TTL_S, NS_PER_S, SessionLease
from incumbent.leadership.core.observers import SessionObserver
from incumbent.leadership.core.workers import Workers
from incumbent.leadership.reasons import Reason
from incumbent.leadership.support.engine_status import EngineStatus, RetryReport
from incumbent.leadership.support.environment import (
    TRANSIENT,
    Environment,
    Tasks,
    log,
    log_aside,
)
from incumbent.leadership.support.lapse import LapseCause
from incumbent.ports import reserves_connection, retry_listener
from incumbent.system.response_timeout import ResponseTimeout

OVERDUE_SLACK_S: Final = 0.001
"""The event loop's clock is not the lease's clock. Looking this much later makes sure that the renewal is overdue by then."""


class SessionKeepalive:
    """One session. Renews it until it is over or closed. Made by `SessionPool`."""

    def __init__(
        self,
        engine: Engine,
        environment: Environment,
        tasks: Tasks,
        engine_status: EngineStatus,
        session: Session,
        sent_ns: int,
        sessions: Callable[[], Iterable[SessionKeepalive]],
    ) -> None:
        self.session = session
        self.opened_ns = self._used_ns = sent_ns
        self.over: Reason | None = None
        self.cause = ""  # why it ended, for people
        self.retained_ns = 0  # once it is over: until when the engine keeps its places; see `retention`
        self.disturbed_ns: int | None = None  # when a renewal last failed or was overdue
        self.lease = SessionLease(
            ttl_ns=round(session.ttl * NS_PER_S),
            lag_ns=round(session.lag * NS_PER_S),
            sent_ns=sent_ns,
            rng=environment.rng,
        )
        self.workers = dict[Workers, str]()  # of its terms, with their groups, until they may be released
        self.changed = asyncio.Event()  # set when it is over, and whenever a member leaves after that
        self.lapse = LapseCause(environment.clock, self.lease.ttl_ns)
        self._engine, self._sessions = engine, sessions
        self._environment = environment
        self._pid = os.getpid()
        self._engine_status = engine_status
        self._attempts = RetryReport(engine_status)  # to renew
        self._observers: dict[SessionObserver, None] = {}
        self._news = asyncio.Event()  # set and replaced after each renewal, and when the session is over
        self._nudge = asyncio.Event()  # the time of the next renewal has changed
        self._planned_ns = 0  # when the current pause ends
        self._loop = asyncio.get_running_loop()
        self._stall_told = False
        self.was_renewed = False
        self._overdue: asyncio.Handle = self._loop.call_soon(lambda: None)
        self._arm()
        self._expect_renewal()
        self._renewer = tasks.spawn(self._renew_until_over(), f"incumbent-renew-{id(self):x}")
        self._renewer.add_done_callback(self._on_renewer_done)

    def attach(self, observer: SessionObserver) -> None:
        self._observers[observer] = None

    def detach(self, observer: SessionObserver) -> None:
        self._observers.pop(observer, None)
        self._used_ns = self._environment.clock.now_ns()
        if self.over is not None:
            self.changed.set()

    def unused_s(self) -> float:
        """For how long nothing has held or awaited anything on this session."""
        return 0.0 if self._observers else (self._environment.clock.now_ns() - self._used_ns) / NS_PER_S

    def is_in_use(self, now_ns: int) -> bool:
        return bool(self._observers) and now_ns < self.lease.deadline_ns

    @property
    def kept_until_ns(self) -> int:
        """Until when its members keep others out without a further renewal, even if their terms have ended."""
        return self.lease.deadline_ns if self.over is None else self.retained_ns

    def serves_only(self, observer: SessionObserver) -> bool:
        return set(self._observers) <= {observer}

    def check(self) -> None:
        """Raise SessionGone if the session is over."""
        if self.over is not None:
            raise SessionGone(f"the session has ended: {self.over}")

    async def wait_fresh(self, *, until_ns: int) -> bool:
        """Wait until the lease is fresh enough for a term to start. Returns False if `until_ns` comes first.

        Raises SessionGone.
        """
        while True:
            self.check()
            now_ns = self._environment.clock.now_ns()
            if now_ns >= until_ns:
                return False
            if self.lease.is_fresh(now_ns):
                return True
            await self.renew_now((until_ns - now_ns) / NS_PER_S)

    async def renew_now(self, timeout_s: float) -> None:
        """Bring the next renewal forward, and wait until it has succeeded or failed."""
        self.lease.want_fresh(self._environment.clock.now_ns())
        self.reschedule()
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await self._news.wait()

    def reschedule(self) -> None:
        """Call this if the next renewal may have become due earlier."""
        if self.lease.next_renewal_ns < self._planned_ns:
            self._nudge.set()

    def end(self, reason: Reason, cause: object = "") -> None:
        """End everything that lives on this session: the engine says that it is over, or this process does not trust it any more.
        `cause` is for the log."""
        if self.over is not None:
            return
        self.over = reason
        self.cause = str(cause)
        if reason in (Reason.ENGINE_RESET, Reason.REFUSED) and isinstance(self._engine, RetainingEngine):
            self.retained_ns = self.lease.deadline_ns
        # A restored engine refuses one session after the other. Only the first is logged as a warning.
        again = reason is Reason.ENGINE_RESET and not self.was_renewed
        has_terms = self.lease.term_deadlines  # each of them logs its own warning
        level = logging.INFO if reason is Reason.CLOSED or again or has_terms else logging.WARNING
        log.log(level, "the session has ended: %s%s", reason, f" ({cause})" if str(cause) else "")
        self._environment.deadlines.clear(self)
        self._environment.deadlines.clear((self, "loop"))
        self._overdue.cancel()
        self.lapse.stop()
        self._nudge.set()
        self.changed.set()
        self._tell_news()
        for observer in list(self._observers):
            observer.on_session_over(reason)

    # --- the heartbeat --------------------------------------------------------------------------------------------

    async def _renew_until_over(self) -> None:
        retry_listener.set(self._attempts.note)  # an engine that retries by itself ends with a bare timeout
        reserves_connection.set(self.session.ttl >= LONG_TTL_S)
        with self._attempts:
            while self.over is None and os.getpid() == self._pid:  # a forked child renews nothing
                if await self._pause():
                    await self._renew()

    async def _pause(self) -> bool:
        """Wait until the next renewal is due, or its time has changed. Returns True if it is due.

        The event loop's clock stands still while the host is suspended. That makes a renewal late, and the deadline's own alarm
        still ends the term.
        """
        self._nudge.clear()
        self._planned_ns = self.lease.next_renewal_ns
        pause_ns = self._planned_ns - self._environment.clock.now_ns()
        if pause_ns <= 0:
            return True
        try:
            async with asyncio.timeout(pause_ns / NS_PER_S):
                await self._nudge.wait()
        except TimeoutError:
            return True
        return False

    async def _renew(self) -> None:
        clock = self._environment.clock
        sent_ns = clock.now_ns()  # before the request leaves
        number = self.lease.renewal_sent(sent_ns)
        try:
            async with ResponseTimeout(self._attempt_ns(sent_ns) / NS_PER_S):
                await self._engine.renew(self.session)
        except SessionGone:
            self.end(Reason.SESSION_GONE)
        except IncarnationChanged as error:
            self.end(Reason.ENGINE_RESET, error)
        except Unsupported as error:
            log.error("the engine cannot keep this session any longer: %s", error)
            self.end(Reason.REFUSED, error)
        except asyncio.CancelledError:
            task = asyncio.current_task()
            if task is None or task.cancelling():
                raise
            # This task was not cancelled: the engine's code let an inner cancellation out. If the renewals stopped here, the
            # leader would lose a healthy lease.
            self._unconfirmed(number, "was cancelled inside the engine")
        except TRANSIENT as error:
            self._attempts.failed(error)
            self._unconfirmed(number, repr(error))
        except Exception as error:
            self._attempts.failed(
                error, lasting_s=0.0, about="a renewal failed, and leadership ends unless one succeeds: "
            )
            self._unconfirmed(number, repr(error))
        else:
            self.was_renewed = True
            self._attempts.worked()
            if self.over is None and self.lease.renewal_confirmed(number):
                for observer in list(self._observers):
                    observer.on_renewed()
                self._arm()
                self._expect_renewal()
                self._tell_news()

    def _attempt_ns(self, sent_ns: int) -> int:
        in_use = [each for each in self._sessions() if each.is_in_use(sent_ns)] or [self]
        if not getattr(self._engine, "renews_independently", False):
            return min(each.lease.attempt_ns(sent_ns) for each in in_use)  # one that hangs delays the others
        # Giving up can close a connection, so a session that nothing relies on is as patient as those in use.
        return max(each.lease.attempt_ns(sent_ns) for each in ([self] if self in in_use else in_use))

    def _unconfirmed(self, number: int, why: str) -> None:
        log.info("a renewal was not confirmed: %s", why)
        self.disturbed_ns = now_ns = self._environment.clock.now_ns()
        self.lapse.error = self._attempts.error
        self.lease.renewal_failed(number, now_ns)
        self._tell_news()

    def _tell_news(self) -> None:
        self._news.set()
        self._news = asyncio.Event()

    def _on_renewer_done(self, renewer: asyncio.Task[None]) -> None:
        if os.getpid() != self._pid:
            return
        if renewer.cancelled():
            # `asyncio.run` cancels every task at its end, also while the block is still open.
            self.end(Reason.CLOSED)
            return
        if renewer.exception() is not None:
            log.error("a bug in incumbent ended the renewals", exc_info=renewer.exception())
        self.end(Reason.RENEWER_DIED)  # does nothing if the session was over before

    # --- the alarm ------------------------------------------------------------------------------------------------

    def _arm(self) -> None:
        self._environment.deadlines.set(self, self.lease.deadline_ns, self._on_deadline)
        self._look_at_loop()

    def _look_at_loop(self) -> None:
        look_ns = self.lease.next_look_ns(self._environment.clock.now_ns())
        if look_ns < self.lease.deadline_ns:
            self._environment.deadlines.set((self, "loop"), look_ns, self._on_look_at_loop)

    def _on_look_at_loop(self) -> None:
        """On the alarm's thread: a renewal is late. Check whether the event loop runs, because renewals run on it."""
        if self.over is not None:
            return
        if self.lease.loop_asked(self._environment.clock.now_ns()):
            self._stall_told = False
            try:
                self._loop.call_soon_threadsafe(self.lease.loop_answered)
            except RuntimeError:
                return  # the loop is closed
        elif not self._stall_told and self._environment.clock.now_ns() >= self.lease.overdue_ns:
            self._stall_told = True
            log_aside(
                logging.ERROR,
                "the event loop is blocked, so no lease is renewed: look for a call that blocks it or holds the GIL",
            )
        self._look_at_loop()

    def _expect_renewal(self) -> None:
        """Set a timer for when the next renewal is overdue. The event loop's own timer will do, because this is only for people."""
        self._overdue.cancel()
        self.lapse.restart(self.lease.next_renewal_ns)
        left_ns = self.lease.overdue_ns - self._environment.clock.now_ns()
        self._overdue = self._loop.call_later(left_ns / NS_PER_S + OVERDUE_SLACK_S, self._on_overdue)

    def _on_overdue(self) -> None:
        self.disturbed_ns = self._environment.clock.now_ns()
        for observer in list(self._observers):
            observer.on_overdue()

    def _on_deadline(self) -> None:
        """On the alarm's thread.

        Example: the alarm rings at the old deadline while the event loop is handling the reply that moves it. Then the alarm is
        set again.
        """
        for observer in list(self._observers):
            observer.on_deadline()
        if self.over is None and self.lease.deadline_ns > self._environment.clock.now_ns():
            self._arm()
