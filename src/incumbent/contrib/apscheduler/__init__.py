"""APScheduler 3 schedulers that run jobs only while this process is the leader.

For example::

    client = incumbent.Client("postgresql://db/app")
    scheduler = BackgroundScheduler(client, "reports")
    scheduler.add_job(send_report, "cron", hour=6)
    scheduler.start()

Every process declares the same jobs, and one of them runs them. A new leader continues where the previous one
stopped.
"""

import math
import time
from collections.abc import Callable
from contextlib import suppress
from datetime import datetime
from functools import cached_property, partial
from typing import Any, Final

from incumbent.contrib.apscheduler import required  # noqa: F401  - must precede the imports that it explains

# isort: split
from apscheduler.jobstores.base import ConflictingIdError, JobLookupError
from apscheduler.schedulers import background, blocking
from apscheduler.util import convert_to_datetime, undefined

from incumbent.contrib.apscheduler.dispatch import Override, is_shared
from incumbent.contrib.apscheduler.event_loop import LoopScheduler
from incumbent.contrib.apscheduler.job_ids import DefaultIds, NewJob
from incumbent.contrib.apscheduler.reporting import ReportingScheduler
from incumbent.contrib.apscheduler.stored_jobs import UnloadableJob, copy_job
from incumbent.contrib.apscheduler.triggers import describe, is_one_off, runs_once
from incumbent.errors import InvalidInput
from incumbent.text import get_logger

__all__ = ["AsyncIOScheduler", "BackgroundScheduler", "BlockingScheduler"]

logger = get_logger(__name__)

WARN_AGAIN_S: Final = 60.0
"""How often a standby warns about changes that the leader cannot see."""
_JOB_OPTIONS: Final = (
    "name",
    "misfire_grace_time",
    "coalesce",
    "max_instances",
    "next_run_time",
    "jobstore",
    "executor",
    "replace_existing",
)
"""The parameters of APScheduler's `add_job` after `id`, in order. All others belong to the trigger."""
_USE_SHARED_STORE: Final = "use a job store that all processes share, such as SQLAlchemyJobStore"


class _LeaderScheduler(ReportingScheduler):
    """Gives jobs stable ids, and keeps changes to them consistent between processes."""

    _in_decorator = False  # guarded by `_jobstores_lock`
    _warned_s = -math.inf

    @cached_property
    def _ids(self) -> DefaultIds:
        return DefaultIds(self.get_jobs)

    def _configure(self, config: dict[str, Any]) -> None:
        self._has_default_grace_time = "misfire_grace_time" not in config.get("job_defaults", {})
        super()._configure(config)

    def add_job(
        self,
        func: Callable[..., object] | str,
        trigger: object = None,
        args: Any = None,
        kwargs: Any = None,
        id: str | None = None,  # noqa: A002  - APScheduler's name
        *others: object,
        **options: Any,
    ) -> Any:
        """As in APScheduler, but the default id is derived from the function's name.

        A function's first job is ``module:function``. Further jobs from decorators, or added before `start`,
        get ``#2``, ``#3`` and so on, and `start` removes leftover numbers from a shared store. Further jobs
        added while running get ``@`` and a digest of their arguments and, if necessary, their trigger.

        Unless the job or `job_defaults` sets `misfire_grace_time`, or turns `coalesce` off, a missed run starts
        however late. That doesn't apply to a one-off job whose date has already passed.

        While running, `replace_existing` without an id replaces the function's job with the same arguments.
        For a recurring job, a process's first such call during start-up also replaces one with other arguments.

        Raises InvalidInput for a function without an importable name and without `id`, and for a one-off job
        that is added to a standby's memory after start-up, because the leader would never see it.
        """
        if id is not None:
            return super().add_job(func, trigger, args, kwargs, id, *others, **options)
        named = {name: options.pop(name) for name in _JOB_OPTIONS if name in options}
        given = dict(zip(_JOB_OPTIONS, others, strict=False)) | named
        replace = bool(given.get("replace_existing"))
        arguments = () if args is None else tuple(args)
        job = NewJob(func, self._create_trigger(trigger, options), arguments, dict(kwargs or {}))
        with self._jobstores_lock:
            if self._in_decorator or not self.running:
                pending = (each for each, _, _ in self._pending_jobs)
                return super().add_job(
                    *job, self._ids.declare(job, pending, replace=replace), *others, **named
                )
            once_at = None
            if is_one_off(job.trigger):
                chosen = given.get("next_run_time")
                due = chosen if chosen and chosen is not undefined else job.trigger.run_date
                once_at = convert_to_datetime(due, self.timezone, "next_run_time").timestamp()
            choose_id = partial(
                self._ids.add,
                job,
                self.get_job,
                replace=replace,
                once_at=once_at,
                is_starting_up=self._is_starting_up(),
            )
            try:
                return super().add_job(*job, choose_id(), *others, **named)
            except ConflictingIdError:  # another process may just have taken the id for a different job
                return super().add_job(*job, choose_id(), *others, **named)

    def scheduled_job(self, *args: Any, **options: Any) -> Any:
        """As in APScheduler. Each decorator on a function declares a separate job."""
        add = super().scheduled_job(*args, **options)

        def declare(func: Any) -> Any:
            with self._jobstores_lock:
                self._in_decorator = True
                try:
                    return add(func)
                finally:
                    self._in_decorator = False

        return declare

    def modify_job(self, job_id: str, jobstore: str | None = None, **changes: Any) -> Any:
        """As in APScheduler. Raises InvalidInput for a one-off run that is scheduled in a standby's memory."""
        with self._jobstores_lock:
            job, alias = self._lookup_job(job_id, jobstore)
            if alias is None or not is_shared(self._jobstores[alias]):
                if alias is not None and changes.keys() & {"trigger", "next_run_time"}:
                    changed = copy_job(job)
                    changed._modify(**changes)  # noqa: SLF001  - validates and converts them
                    self._reject_one_off_on_standby(changed)
                    if "trigger" not in changes and _is_due(changed):  # an extra run of a recurring job
                        self._reject_on_standby(changed)
                self._warn_on_standby(f"the change to job {job_id}")
                if "next_run_time" in changes:
                    self._overrides[job_id] = Override(time.time())
        return super().modify_job(job_id, jobstore, **changes)

    def remove_job(self, job_id: str, jobstore: str | None = None) -> None:
        with self._jobstores_lock:
            if any(store.lookup_job(job_id) for store in self._memory_stores(jobstore)):
                self._warn_on_standby(f"the removal of job {job_id}")
            self._forget(job_id)
            self._ids.forget(job_id)
        super().remove_job(job_id, jobstore)

    def remove_all_jobs(self, jobstore: str | None = None) -> None:
        with self._jobstores_lock:
            for store in self._memory_stores(jobstore):
                for job in store.get_all_jobs():
                    self._warn_on_standby("the removal of all jobs")
                    self._forget(job.id)
            if jobstore is None:
                self._ids.forget(None)
            self._declared = {
                key: job for key, job in self._declared.items() if jobstore not in (None, key[0])
            }
        super().remove_all_jobs(jobstore)

    def _memory_stores(self, jobstore: str | None) -> list[Any]:
        stores = self._jobstores.items()
        return [store for alias, store in stores if jobstore in (None, alias) and not is_shared(store)]

    def _real_add_job(self, job: Any, jobstore_alias: str, replace_existing: bool) -> None:  # noqa: FBT001
        store = self._lookup_jobstore(jobstore_alias)
        if self._may_run_late(job):
            job.misfire_grace_time = None
        if self._is_starting_up():
            self._startup_ids.add(job.id)
        if not is_shared(store):
            if replace_existing or not store.lookup_job(job.id):
                self._prepare_in_memory(job)
                self._schedules[job.id] = (job.trigger, describe(job.trigger))  # saves time when it is due
        elif replace_existing and self._is_starting_up():
            self._prepare_redeclared(job, jobstore_alias, store)
        # The program can't see a stored job that it can't load, so it can't be expected to replace it explicitly.
        is_hidden = (
            not replace_existing
            and self._is_starting_up()
            and isinstance(store.lookup_job(job.id), UnloadableJob)
        )
        super()._real_add_job(job, jobstore_alias, replace_existing or is_hidden)
        # A one-off job is missing once it has run, so it is never restored.
        if is_shared(store) and replace_existing and not self.running and not is_one_off(job.trigger):
            self._declared[jobstore_alias, job.id] = copy_job(job)

    def _may_run_late(self, job: Any) -> bool:
        """Whether to replace APScheduler's default of one second, with which an outage would lose the run."""
        if hasattr(job, "misfire_grace_time") or not self._has_default_grace_time:
            return False
        if not getattr(job, "coalesce", self._job_defaults["coalesce"]):
            return False  # every run of the outage would be made up
        if not is_one_off(job.trigger):
            return True
        due = getattr(job, "next_run_time", None) or job.trigger.run_date
        # Each process adds its own immediate job at start-up, which must not run days later at a failover.
        allowed_s = 0 if self._is_starting_up() else self._job_defaults["misfire_grace_time"]
        return bool(time.time() - due.timestamp() < allowed_s)

    def _prepare_in_memory(self, job: Any) -> None:
        self._reject_one_off_on_standby(job)
        chosen = getattr(job, "next_run_time", None)
        if is_one_off(job.trigger):
            self._warn_on_standby(f"job {job.id}")
            if self._is_starting_up():
                self._needs_catch_up = True
        elif self._is_starting_up():
            self._needs_catch_up = True
            if chosen is not None:
                self._overrides[job.id] = Override(time.time(), chosen.timestamp() + self._leader.failover_s)
        else:
            self._warn_on_standby(f"job {job.id}")
            self._overrides[job.id] = Override(time.time())

    def _reject_one_off_on_standby(self, job: Any) -> None:
        if runs_once(job, datetime.now(self.timezone)):
            self._reject_on_standby(job)

    def _reject_on_standby(self, job: Any) -> None:
        """Raise for a run in memory that the leader would never see. During start-up, every process adds its own copy."""
        if not (self._is_starting_up() or self._leader.leads):
            raise InvalidInput(
                "jobstore",
                f"is in the memory of a process that is not the leader, so job {job.id} would not run",
                f"{_USE_SHARED_STORE}; if every process adds this job, add it before start()",
            )

    def _prepare_redeclared(self, job: Any, alias: str, store: Any) -> None:
        """Keep a stored job's next run time. Otherwise each process that starts would postpone or skip it."""
        try:
            stored = store.lookup_job(job.id)
        except LookupError, ImportError, AttributeError:  # its code has moved, so it is simply replaced
            stored = None
        if stored is not None and not hasattr(job, "next_run_time"):
            at = stored.next_run_time
            if at is None and not isinstance(stored, UnloadableJob):
                logger.warning(
                    "job %s was paused, and is resumed because this process declares it. To keep it paused, "
                    "declare it with next_run_time=None",
                    job.id,
                )
            elif (
                at
                and describe(stored.trigger) == describe(job.trigger)
                and self._ranges.contains(job.trigger, at)
            ):
                job.next_run_time = at
        if not self.running:  # all declarations are known
            for job_id in reversed(self._ids.leftovers(job.id, store.lookup_job)):
                logger.info("removing job %s from job store %r: it is no longer declared", job_id, alias)
                with suppress(JobLookupError):  # another process is starting, too
                    store.remove_job(job_id)

    def _warn_on_standby(self, change: str) -> None:
        if self.running and not self._leader.leads and time.monotonic() - self._warned_s > WARN_AGAIN_S:
            self._warned_s = time.monotonic()
            logger.warning(
                "%s: %s has no effect until this process is the leader, because the job store is in memory; "
                "make the change in every process, or %s",
                self._election,
                change,
                _USE_SHARED_STORE,
            )


class BlockingScheduler(_LeaderScheduler, blocking.BlockingScheduler):
    """APScheduler's `BlockingScheduler`, running jobs only on the leader.

    The first two arguments are a client or a URL, and the election's name.
    """


class AsyncIOScheduler(_LeaderScheduler, LoopScheduler):
    """APScheduler's `AsyncIOScheduler`, running jobs only on the leader.

    The first two arguments are a client or a URL, and the election's name. Jobs and listeners run on the event
    loop as usual. The loop never waits for the engine, so there `start` logs a rejected configuration instead
    of raising, and `shutdown` returns before the handover. It cancels `async def` jobs after `handover_timeout`.
    """


class BackgroundScheduler(_LeaderScheduler, background.BackgroundScheduler):
    """APScheduler's `BackgroundScheduler`, running jobs only on the leader.

    The first two arguments are a client or a URL, and the election's name.
    """


def _is_due(job: Any) -> bool:
    return job.next_run_time is not None and job.next_run_time.timestamp() <= time.time()
