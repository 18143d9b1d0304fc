"""Keeps job stores from deleting the jobs that only another version of the program can load."""

# ruff: noqa: SLF001  - APScheduler's stores have no public hook for this

import pickle
import pickletools
from collections.abc import Callable
from contextlib import suppress
from itertools import pairwise
from typing import Any, Final

from apscheduler.job import Job

_JOB_ATTRIBUTES: Final = tuple(name for name in Job.__slots__ if name != "__weakref__")


class UnloadableJob:
    """Stands for a stored job whose function, arguments or trigger this process cannot import."""

    def __init__(self, state: Any, error: Exception) -> None:
        fields = state if isinstance(state, dict) else _readable_fields(bytes(state))
        self.id: str = fields["id"]
        self.trigger = fields.get("trigger")
        self.next_run_time = fields.get("next_run_time")
        self.error = error


def keep_unloadable_jobs(store: Any) -> None:
    """Make `get_due_jobs` and `lookup_job` return an `UnloadableJob`, and `get_all_jobs` leave it out.

    APScheduler's persistent stores and django-apscheduler's delete a job if `_reconstitute_job` raises.
    """
    load: Callable[[Any], Any] | None = getattr(store, "_reconstitute_job", None)
    if load is None:
        return
    get_all_jobs = store.get_all_jobs

    def load_or_keep(state: Any) -> Any:
        try:
            return load(state)
        except Exception as error:
            return UnloadableJob(state, error)  # raises for a row that is not a pickled job

    store._reconstitute_job = load_or_keep
    store.get_all_jobs = lambda: [job for job in get_all_jobs() if not isinstance(job, UnloadableJob)]


def copy_job(job: Any) -> Any:
    copy = Job.__new__(Job)  # `copy.copy` rejects jobs that cannot be serialized
    for name in _JOB_ATTRIBUTES:
        setattr(copy, name, getattr(job, name, None))
    return copy


def _readable_fields(state: bytes) -> dict[str, Any]:
    with suppress(Exception):  # it refers to a class that this process lacks
        return dict(pickle.loads(state))  # noqa: S301  - the store has just loaded the same bytes
    texts = (argument for _, argument, _ in pickletools.genops(state) if isinstance(argument, str))
    return {"id": next(value for key, value in pairwise(texts) if key == "id")}
