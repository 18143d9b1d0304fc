"""Runs the scheduler's passes on a thread, so that an event loop never waits for the engine.

The loop still times each pass, so no run is recorded while it is blocked. Jobs and listeners run on it.
"""

# ruff: noqa: SLF001  - APScheduler's schedulers and executors use each other's private members

import asyncio
import contextvars
import threading
import time
from asyncio import events as loop_events
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from functools import cached_property, partial
from typing import Any

from apscheduler.executors.asyncio import AsyncIOExecutor
from apscheduler.schedulers.asyncio import AsyncIOScheduler
from apscheduler.util import iscoroutinefunction_partial

from incumbent.contrib.apscheduler.dispatch import POLL_S, DispatchingScheduler
from incumbent.contrib.apscheduler.queued_runs import QueuedRun
from incumbent.contrib.apscheduler.run_ends import job_error
from incumbent.contrib.job_leader import STEP_S_MAX
from incumbent.system.unmocked import daemon_thread


class LoopScheduler(DispatchingScheduler, AsyncIOScheduler):
    """A scheduler on an event loop that runs jobs only while this process is the leader."""

    _eventloop: asyncio.AbstractEventLoop | None
    _woken_s = 0.0

    def start(self, paused: bool = False) -> None:  # noqa: FBT001, FBT002  - APScheduler's signature
        """Start on the running event loop, or on the one in the `event_loop` option."""
        if not self.running:
            if self._eventloop is None or self._eventloop.is_closed():
                self._eventloop = asyncio.get_running_loop()
            self._event, self._woken_s = threading.Event(), time.monotonic()
            self._starts = list[Callable[[], None]]()  # of the job that is being submitted
        super().start(paused)
        # Jobs inherit the caller's context variables, as they do in APScheduler.
        run = partial(contextvars.copy_context().run, self._make_passes, self._event)
        self._thread = daemon_thread("APScheduler", run)
        self._thread.start()

    def shutdown(self, wait: bool = True) -> None:  # noqa: FBT001, FBT002  - APScheduler's signature
        """On another thread than the loop's, this waits for the running jobs."""
        loop = self._eventloop
        super().shutdown(wait)
        if loop is not None:
            with suppress(RuntimeError):  # it is closed
                loop.call_soon_threadsafe(self._sigterm.__exit__)  # only the main thread can remove a handler

    def _may_block(self) -> bool:
        loop = self._eventloop
        return loop is not None and loop.is_running() and loop_events._get_running_loop() is None

    def add_executor(self, executor: Any, alias: str = "default", **options: object) -> None:
        with self._executors_lock:
            super().add_executor(executor, alias, **options)
            if isinstance(added := self._executors[alias], AsyncIOExecutor):
                start = partial(self._start_job, added, added._do_submit_job)
                added._do_submit_job = lambda *args: self._starts.append(partial(start, *args))
                added.shutdown = partial(self._stop_executor, added)

    def _stop_executor(self, executor: Any, _wait: object = True) -> None:  # noqa: FBT002  - APScheduler's signature
        """APScheduler would cancel the running jobs immediately."""
        for run in executor._pending_futures:
            run.get_loop().call_later(self._leader.handover_s, run.cancel)

    def _start_job(self, executor: Any, start: Callable[[Any, Any], None], job: Any, run_times: Any) -> None:
        try:
            start(job, run_times)
        except Exception as error:
            if "shutdown" in str(error):  # of the loop's thread pool, so every later run would be lost too
                self._ended_by = repr(error)
            if not isinstance(run_times, QueuedRun) or run_times.keep():
                executor._run_job_error(job.id, error, error.__traceback__)

    def wakeup(self) -> None:
        """Make a pass over the job stores soon. Thread-safe."""
        self._on_loop(self._wake)

    def _wake(self) -> None:
        self._stop_timer()
        self._woken_s = time.monotonic()
        self._event.set()

    def _sleep(self, wait_s: float) -> None:
        if self.running:
            self._start_timer(wait_s)

    def _make_passes(self, woken: threading.Event) -> None:
        with self._looping():
            while self.running and woken is self._event:  # a restart has its own thread
                if woken.wait(POLL_S):
                    woken.clear()
                    self._on_loop(partial(self._sleep, self._process_jobs()))

    def _on_loop(self, *calls: Callable[[], None]) -> None:
        """Make the calls in one iteration of the loop. If it has ended, `_obstacle` reports that."""

        def call_all() -> None:
            for call in calls:
                call()

        if (loop := self._eventloop) is not None:
            with suppress(RuntimeError):
                loop.call_soon_threadsafe(call_all)

    def _submit(self, alias: str, job: Any, due: Any, events: list[Any]) -> None:  # noqa: ARG002
        own = list[Any]()
        super()._submit(alias, job, due, own)
        starts, self._starts = self._starts, []
        # Together, so that listeners receive the submission before the job's result.
        self._on_loop(*starts, *(partial(self._dispatch_event, event) for event in own))

    @cached_property
    def _in_threads(self) -> list[str]:
        """The jobs in the loop's thread pool. `_stop_executor` cancels their futures, which does not stop them."""
        return []

    def _for_executor(self, job: Any, due: Any) -> Any:
        copy, in_threads = super()._for_executor(job, due), self._in_threads
        function = copy.func

        def run(*args: Any, **kwargs: Any) -> Any:
            in_threads.append(job.id)
            error = None
            try:
                return function(*args, **kwargs)
            except BaseException as raised:
                error = job_error(raised)
                raise
            finally:
                if not self.running:
                    self._end_run(job.id, due.new_times[-1], error)
                in_threads.remove(job.id)

        on_loop = isinstance(self._executors[job.executor], AsyncIOExecutor)
        if on_loop and not iscoroutinefunction_partial(function):
            copy.func = run
        return copy

    def _count_runs(self) -> Counter[str]:
        return super()._count_runs() | Counter(self._in_threads.copy())

    def _on_finished(self, report: Callable[..., None], job_id: str, *args: object, **kwargs: object) -> None:
        if self.running or job_id not in self._in_threads:
            super()._on_finished(report, job_id, *args, **kwargs)
        else:
            report(job_id, *args, **kwargs)

    def _dispatch_event(self, event: Any) -> None:
        dispatch = partial(super()._dispatch_event, event)
        if threading.current_thread() is getattr(self, "_thread", None):
            self._on_loop(dispatch)
        else:
            dispatch()

    def _obstacle(self) -> str | None:
        loop = self._eventloop
        if loop is None or not loop.is_running():
            return "the event loop is not running"
        if time.monotonic() - self._woken_s > STEP_S_MAX:
            return f"the event loop has not woken the scheduler for {STEP_S_MAX:g} s"
        return super()._obstacle()

    def _on_forked(self, *, campaign: bool) -> None:  # noqa: ARG002
        """An event loop does not continue in a child, so the child cannot run jobs."""
        self._eventloop = None
        super()._on_forked(campaign=False)
