"""The leader's work: its outcome, its marked threads, and how it is ended by force."""

import asyncio
import logging
import os
import signal
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

from incumbent.errors import LeadershipLost
from incumbent.leadership.core.idle_work import IdleWork
from incumbent.leadership.core.term_state import TermState
from incumbent.leadership.core.workers import Workers
from incumbent.leadership.hosts.block import Block
from incumbent.leadership.hosts.cancellation import Cancellation
from incumbent.leadership.hosts.frames import block_site, running_statement, tracked_exit
from incumbent.leadership.hosts.options import OnStuck
from incumbent.leadership.reasons import Reason
from incumbent.leadership.support.environment import log_aside
from incumbent.system import native
from incumbent.system.process_control import KILL
from incumbent.system.threads import yield_to_other_threads

EXIT_CODE: Final = 75
"""EX_TEMPFAIL: a supervisor may start this process again."""
STOP_CODES: Final = (0, 128 + signal.SIGINT, 128 + signal.SIGTERM)
"""The exit codes of a process that has not failed."""
ERROR_CHARS_MAX: Final = 64


class WorkEnded(Exception):
    """Ends a block on the event loop, on behalf of work that ran elsewhere."""

    error: str | None = None
    """How that work failed, if it did."""
    finished = False
    """Whether it returned."""
    reason: Reason | None = None
    """Why the term ends, unless that is the usual end of a block."""


class BlockFailed(WorkEnded):
    """The application's code raised an exception that stays in its thread: a KeyboardInterrupt would end the event loop."""

    def __init__(self, error: str | None) -> None:
        self.error = error


class BodyDied(WorkEnded):
    """The program has dropped a block without leaving it."""

    reason = Reason.BODY_DIED


class LoopBlocked(WorkEnded):
    """The block was dismissed while it waited for its event loop. See `IdleWork` for `undo`."""

    reason = Reason.LOOP_STALL

    def __init__(self, cause: str, undo: Callable[[], Awaitable[object]] | None) -> None:
        self.cause = cause
        self.undo = undo


def error_of(exception: BaseException | None) -> str | None:
    """Name a failure for the history. Returns None for an exception that only stops the work.

    The message is left out, because it can contain secrets or personal data.
    """
    match exception:
        case WorkEnded():
            return exception.error
        case BaseExceptionGroup():
            return next(filter(None, map(error_of, exception.exceptions)), None)
        case SystemExit(code=code):
            code = code if isinstance(code, int) else int(code is not None)
            return None if code in STOP_CODES else f"exit code {code}"
        case Exception() if not isinstance(exception, LeadershipLost):
            return type(exception).__name__[:ERROR_CHARS_MAX]
        case _:
            return None


class Body:
    """The work of one term. `is_wanted` returns whether somebody else has asked for the lock since its last call."""

    term_state: TermState  # set by `ActiveTerm`, like `ttl`
    ttl: float
    error: str | None = None  # how the work failed
    finished = False  # whether it returned by itself, rather than failing or being stopped
    before_close: Callable[[], Awaitable[None]] | None = None  # runs in the task that closes the cluster
    host: tuple[Cancellation, native.ThreadOrGreenlet] | None = None  # if it runs on another event loop
    idle: IdleWork | None = None  # its latest wait for that event loop
    is_in_work = False  # whether the work of `Election.run` has begun and not ended
    expects_progress = True  # not between a schedule's runs, nor after a lifespan's work has returned
    cause = ""  # why it was dismissed
    _has_outcome = _is_raising = _was_raised = False

    def __init__(
        self,
        workers: Workers,
        cancellation: Cancellation,
        is_wanted: Callable[[], Awaitable[bool]],
    ) -> None:
        self.workers = workers
        self.cancellation = cancellation
        self.is_wanted = is_wanted

    def marked(self) -> list[Block]:
        return [block for block in self.workers.unfinished(Block) if block.is_marked and block.is_running()]

    def unmark(self, block: Block) -> None:
        """In the block's thread: raise no more exceptions there, and drop one that is being raised right now."""
        # No lock here: the exception could arrive just after it is taken, and it would never be released.
        while True:
            try:
                block.is_marked = False
                self._wait_for_force()
                if self._was_raised:
                    native.withdraw_interruption()
                break
            except LeadershipLost:
                continue

    def _wait_for_force(self) -> None:
        # A separate function, because in Python 3.12 and 3.13 a `try` does not cover the backward jump of a loop in it.
        while self._is_raising:
            yield_to_other_threads()

    def set_outcome(self, error: str | None, *, finished: bool) -> None:
        """The first outcome counts, so code that knows an exit code can report it before the block ends."""
        if not self._has_outcome:
            self._has_outcome, self.error, self.finished = True, error, finished

    def set_exception(self, exception: BaseException | None) -> None:
        """Set the outcome from what ended the block."""
        if isinstance(exception, LoopBlocked):
            self.cause = exception.cause
        finished = exception is None or (isinstance(exception, WorkEnded) and exception.finished)
        self.set_outcome(None if finished else error_of(exception), finished=finished)

    def force(
        self, how: OnStuck, election: str, reason: Reason, loop_thread: native.ThreadOrGreenlet
    ) -> None:
        """On the alarm's thread, when the grace is over."""
        if self.workers.has_ended or self.workers.is_idle():
            return
        text = "%s: the work is still running after its grace period (%s); applying on_stuck=%s"
        log_aside(logging.CRITICAL, text, election, reason, how)
        match how:
            case OnStuck.EXIT:
                os._exit(EXIT_CODE)
            case OnStuck.KILL:  # the other process does this first, unless it has died
                os.kill(os.getpid(), KILL)
            case OnStuck.RAISE:
                forced = self._forced_error(reason, "raised because the work did not stop in time")
                if not self._raise_in_threads(forced):
                    self._raise_in_task(forced, loop_thread)

    def interrupt(self, reason: Reason) -> bool:
        """Raise LeadershipLost in blocking work that can't learn of its loss otherwise. Returns False if none runs."""
        detail = "raised in the work because it never calls term.check(), and another process may lead"
        return self._raise_in_threads(self._forced_error(reason, detail))

    def _forced_error(self, reason: Reason, detail: str) -> type[LeadershipLost]:
        term_state = self.term_state

        class Forced(LeadershipLost):
            """The interpreter creates it, without arguments, when the work receives it."""

            def __init__(self) -> None:
                super().__init__(reason, detail)
                term_state.tell()

        return Forced

    def _raise_in_threads(self, error: type[LeadershipLost]) -> bool:
        """Return False if no thread is marked."""
        self._is_raising = True
        self._was_raised = True
        try:
            marked = self.marked()
            for block in marked:
                if (thread := block.thread) is not None:
                    thread.interrupt(error, partial(getattr, block, "is_marked"))
        finally:
            self._is_raising = False
        return bool(marked)

    def _raise_in_task(self, error: type[LeadershipLost], loop_thread: native.ThreadOrGreenlet) -> None:
        cancellation, loop_thread = self.host or (self.cancellation, loop_thread)
        loop = cancellation.loop
        task = cancellation.task()
        # In the event loop's thread only while the block itself runs there: anywhere else, it would end the event loop.
        if task is not None and asyncio.current_task(loop) is task:
            if not cancellation.is_withdrawn:
                loop_thread.interrupt(error, lambda: asyncio.current_task(loop) is task)
        elif task is not None and not loop.is_closed():
            loop.call_soon_threadsafe(lambda: cancellation.is_withdrawn or task.cancel())


def body_in(value: object) -> Body | None:
    """Return the work of a `Term` or a semaphore's `Slot`, and None for any other value of a block."""
    return getattr(getattr(value, "term", value), "_body", None)


class MarkedBlock(Block):
    marker: ThreadMarker


class ThreadMarker:
    """The result of `Term.in_this_thread`. Several threads can enter it at the same time."""

    def __init__(self, body: Body, reason: Callable[[], Reason | None]) -> None:
        self._body, self._reason = body, reason

    def __enter__(self) -> None:
        block = MarkedBlock(None, running_statement(self))
        block.marker, block.thread, block.is_marked = self, native.ThreadOrGreenlet(), True
        block.in_generator = block_site()[1]
        if not self._body.workers.add(block):
            raise LeadershipLost(self._reason() or Reason.BODY_ENDED, "this thread started after the release")

    @tracked_exit
    def __exit__(self, *_: object) -> None:
        # A generator can leave on another thread, and a direct call can come through another marker.
        blocks = self._body.workers.unfinished(MarkedBlock)
        own = [block for block in blocks if block.marker is self]
        here = [block for block in own or blocks if block.is_in_this_thread]
        if len(blocks := here or own) > 1:
            for block in blocks:  # it is unknown which of them ends, so from now on they are only counted
                block.statement = None
        for block in blocks[-1:]:
            self._body.unmark(block)
            self._body.workers.finish(block)
