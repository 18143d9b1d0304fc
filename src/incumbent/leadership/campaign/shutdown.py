"""On SIGTERM, stops every `Election.run` of the process, and then ends it.

1. The signal handler gives every term its notice, and makes each waiting candidate leave.
2. A thread waits for the blocks that have asked for the notice, ends the terms of runs that haven't, and waits for all runs.
   After the grace period, it ends the terms that remain.
3. By default, it then ends the process by the signal. With `stop_on_sigterm` or in a container's first process, it sends
   the signal again, and this time the handler raises SystemExit, as every blocking `run` then does.
4. If the process is still there, the thread ends it. Its members stay in their queues until it is dead.

A run that has stopped never returns, because its caller would end the program while other jobs are running.
"""

import asyncio
import atexit
import logging
import os
import signal
import sys
import threading
import weakref
from asyncio import events
from collections.abc import Callable, Coroutine, Iterable
from contextlib import suppress
from functools import partial
from queue import SimpleQueue
from types import FrameType
from typing import Any, Final, NoReturn

from incumbent._public import public
from incumbent.durations import Duration, seconds
from incumbent.errors import Unsupported
from incumbent.leadership.campaign import open_jobs
from incumbent.leadership.campaign.campaign import CampaignRun
from incumbent.leadership.context import ClientContext
from incumbent.leadership.hosts.body import BlockFailed, WorkEnded
from incumbent.leadership.hosts.calling_thread import exit_other_threads
from incumbent.leadership.hosts.sigterm import (
    EXIT_TERMINATED,
    TemporaryHandler,
    end_by_sigterm,
    handle_sigterm,
    may_set_handler,
)
from incumbent.leadership.notice import STOP_GRACE_S, Notice, Stop, process_stop
from incumbent.leadership.reasons import Reason
from incumbent.leadership.reports.scheduled import RunOutcome, outcome_of
from incumbent.leadership.support.environment import log, log_aside
from incumbent.leadership.term import Term, body_of, notice_of
from incumbent.system import native
from incumbent.system.background_thread import BackgroundThread
from incumbent.system.exit_code import force_exit_code
from incumbent.system.fork import call_in_child
from incumbent.system.portal import Portal

CLEAN_UP_S: Final = 0.75
"""After the grace period, cancelled work gets this long to end, and then the program as long again to exit."""
POLL_S: Final = 0.01
"""How often a shutdown checks its runs, and repeats its signal."""
FLUSH_S_MAX: Final = 0.1
EXIT_FAILED: Final = 1
THREAD_NAME: Final = "incumbent-shutdown"

_runs: Final = set["weakref.ref[StoppableRun]"]()
"""Another thread can change a `WeakSet` while it is being copied."""
_stopped: Final = set[asyncio.Future[Any]]()
"""What the stopped runs wait for. asyncio doesn't keep their tasks alive."""


@public("incumbent")
def stop_on_sigterm(grace: Duration = STOP_GRACE_S) -> None:
    """Make SIGTERM stop this process's work gracefully from now on, and then exit with a code that reports the result.

    After the signal, candidates leave, and each schedule finishes its current run. Other work sees
    `Term.handover_requested`. An election's work that has never read that loses its term immediately. An exception
    from the work is only logged now.

    A `run` or `run_async` in the main thread does the same by itself if the program has no handler, and then ends the
    process by the signal. After this call, `SystemExit` is raised instead: in the main thread, and wherever `run` or an
    event loop with `run_async` runs.

    Call it in the main thread. It replaces any handler for that signal, and a forked child gets the previous one back.

    The exit code is 1 if work has failed during the stop, and 143 if work was cut off. Otherwise it is 0.

    Args:
        grace: How long the work has to finish before its term ends, also in a drain. After SIGTERM, the process
            exits at most 1.5 seconds later, if necessary without its clean-up.

    Raises:
        InvalidInput: `grace` is not a duration.
        Unsupported: It was not called in the main thread.
    """
    grace_s = seconds("grace", grace, least=0)
    if not may_set_handler():
        raise Unsupported("only the main thread can handle signals; call stop_on_sigterm() there")
    _shutdown.install(grace_s)


class DefaultSigterm:
    """Handles SIGTERM during a ``with`` block in the main thread, unless the program has a handler.

    It isn't a `contextmanager`, which replaces an exception whose attributes are read-only with its own.
    """

    def __enter__(self) -> None:
        if may_set_handler():
            _shutdown.add_user(self)

    def __exit__(self, *_: object) -> None:
        _shutdown.remove_user(self)


def is_stopping() -> bool:
    return process_stop.is_requested


def record_end_of_job(error: str | None) -> None:
    """During a stop, a scheduled run that failed or was interrupted decides the exit code."""
    outcome = outcome_of(error)
    if outcome is RunOutcome.FAILED:
        record_failed_job()
    elif outcome is RunOutcome.INTERRUPTED:
        _record_cut_off_job()


def record_failed_job() -> None:
    _shutdown.record_loss(EXIT_FAILED)


def _record_cut_off_job() -> None:
    _shutdown.record_loss(EXIT_TERMINATED)


def code_of_immediate_exit(own: Term) -> int:
    """Return the exit code of a stop that ends the whole process now, together with this term."""
    _record_unfinished_work(apart_from=own)
    return _shutdown.exit_code


def exit_immediately(exit_code: int) -> NoReturn:
    if _shutdown.ends_by_signal:
        end_by_sigterm()
    os._exit(exit_code)


def _record_unfinished_work(apart_from: Term | None = None) -> None:
    """The process is about to end."""
    if not is_stopping():
        return
    for run in _live_runs():
        term = run.term
        if term is not None and term is not apart_from and run.is_working and run.delays_exit:
            _record_cut_off(term.election)
    for name, _ in open_jobs.running_blocks():
        _record_cut_off(name)


def record_closing(campaigns: Iterable[CampaignRun]) -> None:
    """A cluster is being closed, which ends the terms of its blocks."""
    if is_stopping():
        for name, _ in open_jobs.blocks_of(campaigns):
            _record_cut_off(name)


def _record_cut_off(name: str) -> None:
    if not _shutdown.code_of_loss:
        _report(logging.WARNING, "%s: the program exits after SIGTERM, although this is still held", name)
    _record_cut_off_job()


class Stopping(WorkEnded):
    """Ends a run's campaigns."""

    reason = Reason.HANDED_OVER


class StoppableRun:
    """One call of `Election.run`. If it `exits` with its term, that term lasts until the other runs have stopped."""

    def __init__(self, context: ClientContext, election: str, *, exits: bool, one_off: bool) -> None:
        self.loop = asyncio.get_running_loop()
        self.is_on_portal = Portal.current() is not None
        self.term: Term | None = None  # until its campaign has ended
        self._context = context
        self._election = election
        self._exits = exits
        self._one_off = one_off
        self._waiting: asyncio.Timeout | None = None  # while it campaigns
        self._has_stopped = False

    async def run[T](self, campaigns: Coroutine[Any, Any, T]) -> T:
        """Return the result of `campaigns`, unless the process stops. Then wait until cancelled."""
        entry = weakref.ref(self)
        _runs.add(entry)
        try:
            with DefaultSigterm(), suppress(Stopping):
                return await self._until_stopped(campaigns)
            await self._context.flush_history()
            open_jobs.excuse_enclosing_blocks()
            self._has_stopped = True
            never: asyncio.Future[T] = self.loop.create_future()
            _stopped.add(never)
            return await never
        finally:
            _runs.discard(entry)

    async def _until_stopped[T](self, campaigns: Coroutine[Any, Any, T]) -> T:
        """Raises Stopping."""
        waiting = asyncio.timeout(None)
        try:
            async with waiting:
                self._waiting = waiting
                result = await campaigns
        except (Stopping, BlockFailed) as ended:  # the second stands for SystemExit or Ctrl-C in the work
            if ended.error is not None:
                record_failed_job()
            raise
        except Exception as error:
            if not is_stopping():
                raise
            if not (waiting.expired() and isinstance(error, TimeoutError)):
                log.exception("%s: the work failed while it was being stopped", self._election)
                record_failed_job()
            raise Stopping from None
        finally:
            self._waiting = None
            self.term = None
        if is_stopping():
            raise Stopping
        return result

    def set_term(self, term: Term | None) -> None:
        """Call this before each campaign, and before its work. Raises Stopping."""
        is_unfinished = self.term is not None  # the run would repeat that term's work
        self.term = term  # before the check, so that a signal in between finds it
        if not is_stopping():
            return
        if is_unfinished and self._one_off:
            _record_cut_off_job()
        raise Stopping

    @property
    def is_working(self) -> bool:
        """False between a schedule's runs, and while the term is only being released."""
        term = self.term
        return term is not None and body_of(term).is_in_work and body_of(term).expects_progress

    @property
    def delays_exit(self) -> bool:
        term = self.term
        if self._exits and term is not None:
            return notice_of(term).heard
        return not self._has_stopped

    def stop_waiting(self) -> None:
        """A signal handler calls this, so it takes no lock."""
        with suppress(RuntimeError):  # the event loop is closed
            self.loop.call_soon_threadsafe(self._stop_waiting)

    def end_unless_heard(self) -> None:
        if (term := self.term) is not None and not notice_of(term).heard:
            self.end_term()

    def end_term(self) -> None:
        if (term := self.term) is not None and not self._exits:
            body_of(term).term_state.end(Reason.HANDED_OVER)

    def _stop_waiting(self) -> None:
        if self.term is None and self._waiting is not None:
            self._waiting.reschedule(0)


class _Shutdown:
    """The signal handlers, and the thread that ends the process."""

    def __init__(self) -> None:
        self.code_of_loss = 0
        self.ends_by_signal = False  # the signal has reached the default handler
        self._may_exit = False
        self._is_installed = False  # by `stop_on_sigterm`
        self._users = set[DefaultSigterm]()
        self._default_handler = TemporaryHandler(self._on_unhandled_signal)
        self._requests: SimpleQueue[bool] | None = None  # of the thread: True for a stop, and False to end it
        call_in_child(self)

    @property
    def exit_code(self) -> int:
        """The default handler never reports success, because the rest of the program may be unfinished."""
        return EXIT_TERMINATED if self.ends_by_signal else self.code_of_loss

    def install(self, grace_s: float) -> None:
        process_stop.grace_s = grace_s
        self._is_installed = True
        self._start_thread()
        handle_sigterm(self._on_signal)

    def add_user(self, user: DefaultSigterm) -> None:
        self._users.add(user)
        if self._default_handler.is_needed:
            self._start_thread()
            self._default_handler.set()

    def remove_user(self, user: DefaultSigterm) -> None:
        self._users.discard(user)
        if self._users or is_stopping() or not may_set_handler():
            return
        self._default_handler.remove()
        requests = self._requests
        if requests is not None and not self._is_installed:
            self._requests = None  # first, because a signal handler can raise at any line
            requests.put(False)

    def _start_thread(self) -> None:
        """In advance, because the process may be unable to start a thread when the signal arrives."""
        if self._requests is None:
            requests = native.new_queue()
            native.start_bare_thread(THREAD_NAME, partial(self._supervise, requests))
            self._requests = requests

    def on_forked(self) -> None:
        """The child has no such thread."""
        _runs.clear()
        open_jobs.forget_campaigns()
        Stop.__init__(process_stop)
        _Shutdown.__init__(self)

    def record_loss(self, exit_code: int) -> None:
        """The first loss decides, because work that was cut off often fails too."""
        if is_stopping() and not self.code_of_loss:
            self.code_of_loss = exit_code
            # The program may end without our SystemExit, or be raising it already.
            force_exit_code(self.exit_code)

    def _on_unhandled_signal(self, number: int, frame: FrameType | None) -> None:
        if not self._default_handler.is_set:
            return  # the program's own handler calls its predecessor, and decides itself when to exit
        if not is_stopping():
            if not self._users or self._requests is None:  # the program has put it back after the last run
                end_by_sigterm()
                sys.exit(EXIT_TERMINATED)
            self.ends_by_signal = True
            force_exit_code(EXIT_TERMINATED)
        self._on_signal(number, frame)

    def _on_signal(self, _signal: int, _frame: FrameType | None) -> None:
        if self._may_exit:
            self._may_exit = False  # a further signal would interrupt the program's clean-up
            _raise_exit()
        elif not is_stopping():
            assert self._requests is not None
            process_stop.request()
            atexit.register(self._on_early_exit)
            self._requests.put(True)
            for run in _live_runs():
                run.stop_waiting()

    def _on_early_exit(self) -> None:
        """The main code has ended during the stop. By default it may only have been a server that passed the signal on."""
        if self.ends_by_signal:
            _wait_while(_is_work_left, native.time.monotonic() + process_stop.grace_s)
        _record_unfinished_work()

    def _supervise(self, requests: SimpleQueue[bool]) -> None:
        if not requests.get():
            return
        # Logging adds this thread to the module's list, where it must not look like one that the work has left.
        threading.current_thread().name = THREAD_NAME
        grace_end_s = native.time.monotonic() + process_stop.grace_s
        _report(logging.INFO, "stopping after SIGTERM; running work has %g s to finish", process_stop.grace_s)
        # First, because such a block may be inside the work that is ended next.
        _wait_while(_awaited_blocks, grace_end_s)
        for run in _live_runs():
            run.end_unless_heard()
        _wait_while(_is_work_left, grace_end_s)
        _end_remaining_terms()
        _wait_while(_is_work_left, grace_end_s + CLEAN_UP_S)
        if self.ends_by_signal:
            # Unlike SystemExit, the signal closes no cluster.
            _wait_while(open_jobs.is_any_leaving, min(native.time.monotonic(), grace_end_s) + CLEAN_UP_S)
            _record_unfinished_work()
            _flush_output(FLUSH_S_MAX)
            end_by_sigterm()
        self._may_exit = True
        while native.time.monotonic() < grace_end_s + 2 * CLEAN_UP_S:
            if self._may_exit:  # Python misses a signal that arrives just before a blocking call
                _signal_main_thread()
            native.sleep(POLL_S)
        try:
            _report(
                logging.WARNING, "the program has not ended after SIGTERM, so it exits without its clean-up"
            )
            _flush_output(FLUSH_S_MAX)
        finally:
            os._exit(self.exit_code or EXIT_TERMINATED)


_shutdown: Final = _Shutdown()


def _live_runs() -> list[StoppableRun]:
    runs = (entry() for entry in tuple(_runs))
    return [run for run in runs if run is not None and not run.loop.is_closed()]


def _report(level: int, text: str, *values: object) -> None:
    """A hung job can hold the log's lock, so this uses another thread, unless none can be started."""
    try:
        log_aside(level, text, *values)
    except RuntimeError:
        log.log(level, text, *values)


def _awaited_blocks() -> list[Notice]:
    """Return the notices of the locks, semaphores and campaigns whose running blocks have asked for them."""
    terms = (run.term for run in _live_runs())
    of_runs = {notice_of(term) for term in terms if term is not None}
    notices = (notice for notice in process_stop.awaited_notices() if notice not in of_runs)
    return [notice for notice in notices if open_jobs.has_running_block(notice.body)]


def _is_work_left() -> bool:
    return any(run.delays_exit for run in _live_runs()) or bool(_awaited_blocks())


def _wait_while(condition: Callable[[], object], until_s: float) -> None:
    while native.time.monotonic() < until_s and condition():
        native.sleep(POLL_S)


def _end_remaining_terms() -> None:
    for run in _live_runs():
        if run.delays_exit and (term := run.term) is not None:
            if run.is_working:
                _report_overrun(term.election)
            run.end_term()
    for notice in _awaited_blocks():
        _report_overrun(notice.election)
        notice.body.term_state.end(Reason.HANDED_OVER)


def _report_overrun(name: str) -> None:
    _record_cut_off_job()
    text = "%s: the work has not finished %g s after SIGTERM, so it is stopped"
    _report(logging.WARNING, text, name, process_stop.grace_s)


def _flush_output(timeout_s: float) -> None:
    """In another thread, because a full pipe would block it."""
    with suppress(RuntimeError, AttributeError):  # no thread can be started, or there is no standard output
        BackgroundThread("incumbent-flush", sys.stdout.flush).join(timeout_s)


def _signal_main_thread() -> None:
    if sys.platform == "win32":
        signal.raise_signal(signal.SIGTERM)
    else:
        os.kill(os.getpid(), signal.SIGTERM)


def _raise_exit() -> None:
    """In the main thread. An event loop raises between two callbacks, and `asyncio.run` then cancels its tasks."""
    main_loop = events._get_running_loop()  # noqa: SLF001  - get_running_loop() raises without one
    loops = {run.loop for run in _live_runs() if not run.is_on_portal}
    if main_loop is not None:
        loops.add(main_loop)
    for name, block in open_jobs.running_blocks():
        if not open_jobs.can_finish(block, loops):
            _record_cut_off(name)
    exit_code = _shutdown.exit_code
    for loop in loops:
        with suppress(RuntimeError):  # it is closed
            loop.call_soon_threadsafe(sys.exit, exit_code)
    exit_other_threads()
    if main_loop is None and not _has_main_code_ended():
        sys.exit(exit_code)


def _has_main_code_ended() -> bool:
    """Python then waits for other threads. While those are a thread pool's, the main thread still counts as alive."""
    return getattr(threading, "_SHUTTING_DOWN", False) or not threading.main_thread().is_alive()
