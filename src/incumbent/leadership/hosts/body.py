"""The leader's work: in which task or thread it runs, whether it still runs, and how it is ended by force."""

from __future__ import annotations

import asyncio
import logging
import os
import signal
from contextlib import suppress
from typing import Final

from incumbent.errors import LeadershipLost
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

THREAD_LOOK_S: Final = 1.0
"""How often to check whether a thread that outlives its task has ended."""


class WorkEnded(Exception):
    """Ends a block on the event loop, on behalf of work that ran elsewhere."""

    error: str | None = None
    """How that work failed, if it did."""
    finished = False
    """Whether it returned."""


class BlockFailed(WorkEnded):
    """The application's code raised an exception that stays in its thread: a KeyboardInterrupt would end the event loop."""

    def __init__(self, error: str | None) -> None:
        self.error = error


class BodyDied(WorkEnded):
    """The program has dropped a block without leaving it."""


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
    """Runs in a task of the event loop, and perhaps in a thread that marked itself. Used from the event loop and from the alarm's
    thread."""

    def __init__(self, loop: asyncio.AbstractEventLoop, task: asyncio.Task[object]) -> None:
        self.task = task
        self.error: str | None = None  # how the work failed
        self.finished = False  # whether it returned by itself, rather than failing or being stopped
        self._has_outcome = False
        self._loop = loop
        self._loop_thread = native.ThreadOrGreenlet()
        self._lock = native.new_lock()
        self._thread: native.ThreadOrGreenlet | None = None
        self._thread_left = asyncio.Event()  # set on the loop
        self._ended = False
        self._is_raising = self._was_raised = False

    @property
    def running(self) -> bool:
        return not self._ended

    def __enter__(self) -> None:
        """From now on the work runs in this thread."""
        self._thread = native.ThreadOrGreenlet()

    def __exit__(self, *_: object) -> None:
        """The work has left this thread, so no exception is raised here from now on. One that is being raised right now is
        dropped: the campaign reports the end of the term itself."""
        # No lock here: the exception could arrive just after it is taken, and it would never be released.
        while True:
            try:
                self._thread = None
                self._wait_for_force()
                if self._was_raised:
                    native.withdraw_interruption()
                break
            except LeadershipLost:
                continue
        with suppress(RuntimeError):  # the loop is closed, so no caller waits
            self._loop.call_soon_threadsafe(self._thread_left.set)

    def unmark(self) -> None:
        """On the event loop: the work in the marked thread has ended, whether or not that thread reported it."""
        self._thread = None

    def _wait_for_force(self) -> None:
        # A separate function, because in Python 3.12 and 3.13 a `try` does not cover the backward jump of a loop in it.
        while self._is_raising:
            yield_to_other_threads()

    @property
    def works_in_thread(self) -> bool:
        """Whether a marked thread still does the work, perhaps after the task has ended."""
        thread = self._thread
        return thread is not None and thread.is_alive

    async def wait_thread(self) -> None:
        while True:
            self._thread_left.clear()
            if not self.works_in_thread:
                return
            with suppress(TimeoutError):  # Python does not report the end of a thread
                await asyncio.wait_for(self._thread_left.wait(), THREAD_LOOK_S)

    def in_this_thread(self) -> bool:
        return (thread := self._thread) is not None and thread.is_current

    def set_outcome(self, error: str | None, *, finished: bool) -> None:
        """The first outcome counts, so code that knows an exit code can report it before the block ends."""
        if not self._has_outcome:
            self._has_outcome, self.error, self.finished = True, error, finished

    def set_exception(self, exception: BaseException | None) -> None:
        """Set the outcome from what ended the block."""
        finished = exception is None or (isinstance(exception, WorkEnded) and exception.finished)
        self.set_outcome(None if finished else error_of(exception), finished=finished)

    def end(self) -> None:
        """The body has ended: no force is used any more."""
        with self._lock:
            self._ended = True

    def force(self, how: OnStuck, election: str, reason: Reason) -> None:
        """The grace is over. On the alarm's thread."""
        with self._lock:
            if self._ended:
                return
            log_aside(
                logging.CRITICAL,
                "%s: the work is still running after its grace period (%s); applying on_stuck=%s",
                election,
                reason,
                how,
            )
            match how:
                case OnStuck.EXIT:
                    os._exit(EXIT_CODE)
                case OnStuck.KILL:  # the other process does this first, unless it has died
                    os.kill(os.getpid(), KILL)
                case OnStuck.RAISE:
                    self._is_raising = self._was_raised = True
                    try:
                        self._raise(reason)
                    finally:
                        self._is_raising = False

    def _raise(self, reason: Reason) -> None:
        class Forced(LeadershipLost):
            """The interpreter creates it, without arguments."""

            def __init__(self) -> None:
                super().__init__(reason, "raised because the work did not stop in time")

        if (thread := self._thread) is not None:
            thread.interrupt(Forced, lambda: self._thread is thread)
        # In the event loop's thread only while the body itself runs there: anywhere else the exception would end the event loop.
        elif asyncio.current_task(self._loop) is self.task:
            self._loop_thread.interrupt(Forced, lambda: asyncio.current_task(self._loop) is self.task)
        else:
            self._loop.call_soon_threadsafe(self.task.cancel)
