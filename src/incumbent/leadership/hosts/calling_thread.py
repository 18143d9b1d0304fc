"""Runs the application's blocking functions on behalf of a coroutine on the portal's event loop."""

import asyncio
import threading
from collections import deque
from collections.abc import Callable
from typing import Any, Final

from incumbent.leadership.hosts.body import BlockFailed, error_of
from incumbent.leadership.hosts.thread_connections import closing_connections
from incumbent.system import callbacks, native
from incumbent.system.portal import Job, Outlasted, Portal, Work
from incumbent.system.unmocked import daemon_thread

_serving: Final = dict["CallingThread", Job[Any]]()


def is_serving(portal: Portal) -> bool:
    """Whether the caller is inside `CallingThread.run`: in one of its functions, or in a signal handler."""
    return any(job.portal is portal and each.thread.is_current for each, job in _serving.copy().items())


def exit_other_threads() -> None:
    """Make `CallingThread.run` raise SystemExit in every other thread, once its current function has returned."""
    for each, job in _serving.copy().items():
        if not each.thread.is_current:
            each.must_exit = True
            job.notify()


class CallingThread:
    """A thread that waits for a job, and meanwhile runs the functions that the job passes to `do`."""

    def __init__(self) -> None:
        self.thread = native.ThreadOrGreenlet()
        self.must_exit = False
        self._calls = deque[_ThreadCall[Any]]()
        self._job: Job[Any] | None = None
        self._has_left = False
        self._error: BaseException | None = None

    def run[T](self, portal: Portal, work: Work[T]) -> T:
        """Like `Portal.call`. An exception from one of the functions is raised here."""
        return self.run_job(Job(portal, work))

    def run_job[T](self, job: Job[T]) -> T:
        """Like `run`, for a job that another thread may cancel. It must not have been started."""
        self._job = job
        try:
            _serving[self] = job
            job.start()
            self._serve(job, is_stopping=False)
        except BaseException:  # from a signal handler, or `must_exit`
            try:
                job.cancel()
                if job in job.portal.jobs and not job.portal.forked:
                    self._serve(job, is_stopping=True)
            finally:
                self._has_left = True
            raise
        finally:
            _serving.pop(self, None)
        if self.must_exit:  # the job has ended during one of the functions
            raise self.thread.quiet_exit()
        try:
            return job.result()
        except BlockFailed:
            assert self._error is not None
            raise self._error from None

    def _serve[T](self, job: Job[T], *, is_stopping: bool) -> None:
        def exits() -> bool:
            return self.must_exit and not is_stopping

        while not job.has_ended:
            job.wait(lambda: self._calls or exits())
            if exits():
                raise self.thread.quiet_exit()
            if self._calls:
                call = self._calls[0]
                if call.has_begun or (is_stopping and not call.cleans_up):
                    call.end()
                else:
                    call.run()
                self._calls.popleft()

    async def do[T](self, work: Callable[[], T]) -> T:
        """Run `work` in the waiting thread. This only returns when it has ended, even if cancelled meanwhile."""
        assert self._job is not None
        call = _ThreadCall(self._job.portal, work, lambda: self._has_left)
        self._calls.append(call)
        self._job.notify()
        try:
            return await call.result()
        finally:
            self._error = call.error or self._error


async def run_until_cancelled(
    portal: Portal, here: CallingThread, standby: Callable[[threading.Event], object]
) -> None:
    """Run `standby` on a new thread until it returns. A cancellation sets its event.

    The thread is a daemon, so that a standby that hangs doesn't keep Python from exiting.
    """
    stop = threading.Event()

    def wait() -> None:
        with closing_connections():
            callbacks.call("standby", standby, stop)

    call = _ThreadCall(portal, wait, bool)
    call.outlasted.on_cancelled = lambda: here.thread.dispatch(stop.set)
    await _run_beside(here, "standby", call)


async def in_new_thread[T](
    portal: Portal, here: CallingThread, name: str, work: Callable[[], T], *, is_cancellable: bool = False
) -> T:
    """Run `work` on a new daemon thread. A cancellation waits for it to end, unless it `is_cancellable`."""
    call = _ThreadCall(portal, work, bool)
    if is_cancellable:
        call.outlasted.on_cancelled = call.end
    return await _run_beside(here, name, call)


async def _run_beside[T](here: CallingThread, name: str, call: _ThreadCall[T]) -> T:
    # Under gevent this is a greenlet, which must belong to the application's thread and not to ours.
    here.thread.dispatch(daemon_thread(f"incumbent-{name}", call.run).start)
    return await call.result()


class _ThreadCall[T]:
    def __init__(self, portal: Portal, work: Callable[[], T], is_abandoned: Callable[[], bool]) -> None:
        self.error: BaseException | None = None
        self._work = work
        self._results: list[T] = []
        self.has_begun = self._has_ended = False
        task = asyncio.current_task()
        self.cleans_up = task is not None and task.cancelling() > 0
        self.outlasted = Outlasted(portal, lambda: not (self._has_ended or is_abandoned()))

    def run(self) -> None:
        self.has_begun = True
        try:
            self._results.append(self._work())
        except BaseException as error:
            self.error = error
        self.end()

    def end(self) -> None:
        self._has_ended = True
        self.outlasted.changed()

    async def result(self) -> T:
        await self.outlasted.wait()
        if isinstance(self.error, Exception) and not isinstance(self.error, StopIteration):
            raise self.error
        if self.error is not None:
            raise BlockFailed(error_of(self.error)) from self.error
        if self.outlasted.cancelled or not self._results:
            raise asyncio.CancelledError
        return self._results[0]
