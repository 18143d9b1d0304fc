"""One key on one worker: it waits for the key's lock, keeps its work running, and hands it over.

An owner only gives up a key that still exists once the next one waits for it. So a key doesn't pause while workers
disagree about it.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from enum import Enum, auto
from typing import Final, Protocol

from incumbent.errors import EngineUnavailable
from incumbent.leadership.context import ClientContext
from incumbent.leadership.hosts.body import ERROR_CHARS_MAX, BlockFailed, Body
from incumbent.leadership.notice import process_stop
from incumbent.leadership.reasons import Reason
from incumbent.leadership.term import Term, body_of, notice_of, raise_if_over
from incumbent.recipes.tasks import wait_at_most
from incumbent.system.backoff import Backoff
from incumbent.system.tasks import start_task
from incumbent.system.unmocked import sleep
from incumbent.text import get_logger

logger = get_logger(__name__)

RESTART_S_MIN: Final = 0.25
RESTART_S_MAX: Final = 30.0
"""The pause before a key's work starts again doubles each time. It is short again after work that has lasted this long."""
FAILING_AFTER: Final = 3
"""A key counts as failing after this many exceptions in a row."""
RECOVERED_S_MIN: Final = 30.0
RECOVERED_S_MAX: Final = 300.0
"""It has recovered once its work has lasted twice as long as before the last exception, but within these limits."""
STUCK_CHECK_S: Final = 0.1


class KeyState(Enum):
    WAITING = auto()
    OWNED = auto()
    FAILING = auto()
    STUCK = auto()  # its work is still running after its term


class KeyRunner(Protocol):
    """How a kind of cluster runs a key."""

    async def lead(
        self, key: str, work: Callable[[Term], Awaitable[None]], standby: Callable[[], Awaitable[None]]
    ) -> None:
        """`Election.run` for the key's lock."""

    async def work(self, key: str, term: Term) -> None:
        """Call the application's function once."""

    async def wait_for_successor(self, term: Term) -> bool:
        """See `ShareMember.wait_for_successor`."""


class _Unwanted(Exception):
    """Ends the wait for a key."""


class SharedKey:
    """It is wanted at first. Its task ends once it is neither wanted nor owned."""

    def __init__(self, context: ClientContext, share: str, name: str, runner: KeyRunner) -> None:
        self.name = name
        self.error = ""  # the type of the last exception
        self._context = context
        self._share = share
        self._runner = runner
        self._backoff = Backoff(context.environment.rng, min_s=RESTART_S_MIN, max_s=RESTART_S_MAX)
        self._failures = 0
        self._recovered_s = RECOVERED_S_MIN
        self._began_s = 0.0  # when the work was last called
        self._term: Term | None = None  # while its work is being called
        self._body: Body | None = None  # of the last term, whose threads can outlast that
        self._unwanted = asyncio.Event()
        self._offer: asyncio.Task[None] | None = None
        self._grace: asyncio.TimerHandle | None = None
        self.task = start_task(self._run(), name=f"incumbent-{share}/{name}")

    @property
    def state(self) -> KeyState:
        if self._is_stuck:
            return KeyState.STUCK
        if self._failures >= FAILING_AFTER and self._working_s < self._recovered_s:
            return KeyState.FAILING
        return KeyState.WAITING if self._term is None else KeyState.OWNED

    @property
    def is_working(self) -> bool:
        return self._term is not None or self._is_stuck

    @property
    def _is_stuck(self) -> bool:
        body = self._body
        return body is not None and body.term_state.over and not body.workers.is_idle()

    def want(self) -> None:
        self._unwanted.clear()
        self._withdraw_offer()

    def offer(self) -> None:
        """Stop waiting for the key, and hand it over once another worker waits for it."""
        self._unwanted.set()
        if self._term is not None and self._offer is None:
            self._offer = start_task(self._hand_over(self._term), name=f"{self.task.get_name()}-offer")

    def release(self) -> None:
        """Stop waiting for the key, and tell its work to finish within the grace period."""
        self.abandon()
        self._stop_work()

    def abandon(self) -> None:
        """Like `release`, but the end of the process or the lifespan limits the time."""
        self._unwanted.set()
        self._withdraw_offer()
        if self._term is not None:
            notice_of(self._term).give_finally()

    def end(self) -> None:
        """End the term now. Its lock is released once the work has stopped."""
        self.abandon()
        if self._term is not None:
            body_of(self._term).term_state.end(Reason.HANDED_OVER)

    async def _run(self) -> None:
        while not self._unwanted.is_set() and not self._context.closed:
            try:
                await self._runner.lead(self.name, self._lead, self._raise_once_unwanted)
            except _Unwanted:
                break
            except (Exception, asyncio.CancelledError) as error:
                # The work can raise CancelledError by itself, for example by awaiting a task that it has cancelled.
                if self.task.cancelling() or self._context.closed:
                    return
                await self._pause_after(error)
        while self._is_stuck:  # it remains in the worker's report
            await sleep(STUCK_CHECK_S)

    async def _pause_after(self, error: BaseException) -> None:
        """The term has ended, so that a fence rejects whatever the failed work has left running."""
        if isinstance(error, BlockFailed) and error.__cause__ is not None:
            error = error.__cause__
        self._failures += 1
        self.error = type(error).__name__[:ERROR_CHARS_MAX]
        pause_s = self._backoff.next_s()
        logger.error(
            "%s: the key %r has failed; trying again in %.1f s",
            self._share,
            self.name,
            pause_s,
            exc_info=error,
        )
        await wait_at_most(pause_s, self._unwanted.wait())

    async def _raise_once_unwanted(self) -> None:
        await self._unwanted.wait()
        raise _Unwanted

    async def _lead(self, term: Term) -> None:
        if self._unwanted.is_set():
            return
        self._term = term
        self._body = body_of(term)
        notice = notice_of(term)
        # The usual loop only reads that flag, so it must end after a loss, and skip what follows a handover.
        notice.checks_term = True
        try:
            while not notice.ask():
                raise_if_over(term)
                await self._work(term)
                self._failures = 0
                await wait_at_most(self._backoff.next_s(), notice.wait())
        finally:
            self._term = None
            self._withdraw_offer()
            if self._grace is not None:
                self._grace.cancel()
                self._grace = None

    async def _work(self, term: Term) -> None:
        self._began_s = self._context.engine_status.now_s()
        try:
            await self._runner.work(self.name, term)
        finally:
            working_s = self._working_s
            if working_s >= RESTART_S_MAX:
                self._backoff.reset()
            if working_s >= self._recovered_s:
                self._failures = 0
            self._recovered_s = min(max(2 * working_s, RECOVERED_S_MIN), RECOVERED_S_MAX)

    @property
    def _working_s(self) -> float:
        return 0.0 if self._term is None else self._context.engine_status.now_s() - self._began_s

    async def _hand_over(self, term: Term) -> None:
        with suppress(EngineUnavailable):  # the cluster is closed, which ends the term
            if await self._runner.wait_for_successor(term):
                self._stop_work()
            else:
                body_of(term).term_state.end(Reason.EVICTED)

    def _withdraw_offer(self) -> None:
        if self._offer is not None:
            self._offer.cancel()
            self._offer = None

    def _stop_work(self) -> None:
        if self._term is not None and self._grace is None:
            notice_of(self._term).give_finally()
            self._grace = asyncio.get_running_loop().call_later(
                process_stop.grace_s, self._cut_off, self._term
            )

    def _cut_off(self, term: Term) -> None:
        if body_of(term).term_state.end(Reason.HANDED_OVER):
            logger.warning(
                "%s: the work of %r has not finished within %g s, so its term ends; make it return once "
                "term.handover_requested is True",
                self._share, self.name, process_stop.grace_s,
            )  # fmt: skip
