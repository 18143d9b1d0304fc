"""Decides atomically whether a run that waits for a pool's thread begins, or is withdrawn.

APScheduler's executors don't expose their futures, and the event loop's can't tell whether a thread has taken the run.
But that thread iterates over the run times just before it calls the job, and a withdrawn run has none.
"""

# ruff: noqa: SLF001  - executors have no public way to drop a run

import asyncio
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

from apscheduler.executors.asyncio import AsyncIOExecutor
from apscheduler.executors.base import BaseExecutor
from apscheduler.executors.pool import ThreadPoolExecutor
from apscheduler.util import iscoroutinefunction_partial

from incumbent.contrib.tick_record import QueuedTick
from incumbent.leadership.term import Term
from incumbent.system import native


def waits_for_thread(executor: Any, job: Any) -> bool:
    """Other executors, including subclasses, may copy the run times or send them to another process."""
    if type(executor) is AsyncIOExecutor:
        return not iscoroutinefunction_partial(job.func)
    return type(executor) is ThreadPoolExecutor


def is_of_withdrawn_run(executor: Any, job_id: str, result: object) -> bool:
    """Whether the executor reports on a run that it has already stopped counting."""
    if type(executor) not in (AsyncIOExecutor, ThreadPoolExecutor):
        return False
    if isinstance(result, asyncio.CancelledError):  # by the scheduler's shutdown
        return not executor._instances.get(job_id)
    return result == []


@dataclass(eq=False)
class QueuedRun:
    """What an executor receives in place of the list of run times. Thread-safe."""

    job: Any
    jobstore: str
    is_last: bool  # the job is removed from its store after the submission
    is_in_memory: bool  # the job may exist only in this process
    executor: Any
    times: list[datetime]
    tick: QueuedTick
    term: Term
    may_begin: Callable[[Term], bool]
    _begins: bool | None = None  # None while it waits
    _lock: Any = field(default_factory=native.new_rlock)

    def __iter__(self) -> Iterator[datetime]:
        begins = self._begin_if_leading()
        return iter(self.times if begins else ())

    def keep_for_shutdown(self) -> None:
        """Count the run as begun if withdrawing it could lose it, and the executor's shutdown waits for it."""
        if self.is_last and self.is_in_memory and type(self.executor) is ThreadPoolExecutor:
            self._begin_if_leading()

    def withdraw(self) -> bool:
        """Return whether the run is certain never to begin. Idempotent."""
        return not self._decide(begins=False)

    def keep(self) -> bool:
        """Count the run as begun, because its submission has failed. Returns False if it was withdrawn."""
        return self._decide(begins=True)

    def _begin_if_leading(self) -> bool:
        return self._decide(begins=self.may_begin(self.term))

    def _decide(self, *, begins: bool) -> bool:
        with self._lock:
            if self._begins is None:
                self._begins = begins
                if not begins:  # otherwise it would count toward `max_instances` until a thread is free
                    BaseExecutor._run_job_success(self.executor, self.job.id, [])
            return self._begins
