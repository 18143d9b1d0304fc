"""Default job ids. APScheduler's are random, but all processes need the same id for the same job.

A function's first job has the id `module:function`, as every job had in version 0.2.0. Further jobs get
`#2`, `#3` and so on if the program declares them, or `@` and a digest if it adds them while it runs.

These ids are stored data, so every release must compute the same ones.
"""

import inspect
import pickle
import re
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import cached_property, partial
from io import BytesIO
from typing import Any, Final, NamedTuple

from apscheduler.util import obj_to_ref

from incumbent.contrib.apscheduler.triggers import describe, is_one_off
from incumbent.contrib.tick_record import digest
from incumbent.engines.registry import ResolvedUrl
from incumbent.errors import InvalidInput
from incumbent.leadership.blocking.blocking import Cluster
from incumbent.leadership.blocking.connection import Connections
from incumbent.text import get_logger

logger = get_logger(__name__)

DIFFERS_BETWEEN_PROCESSES: Final = re.compile(r" at 0x|, candidate '[^']*-\d+-[0-9a-f]{8}'>")
"""In a `repr`: a memory address, or the default name of an election's candidate."""


class NewJob(NamedTuple):
    """The attributes of a job that decide its default id."""

    func: Any
    trigger: Any
    args: tuple[object, ...]
    kwargs: dict[str, object]


class DefaultIds:
    """Chooses the ids of one scheduler. Not thread-safe."""

    def __init__(self, stored_jobs: Callable[[], Iterable[Any]]) -> None:
        self._stored_jobs = stored_jobs
        self._declared = dict[str, list[NewJob]]()  # by function, in the order of their numbers
        self._added = set[str]()  # functions that this process has added a job for while running
        self._warned = set[str]()
        self._one_offs = dict[str, tuple[float, str]]()  # time and arguments of the last to get a plain name

    def declare(self, job: NewJob, pending: Iterable[Any], *, replace: bool) -> str:
        """Return the id of a job from a decorator, or one added before the scheduler starts."""
        name = _name_of(job.func)
        siblings = self._declared.setdefault(name, [])
        if replace:
            for number, sibling in enumerate(siblings, 1):
                if _is_equal(sibling, job) and describe(sibling.trigger) == describe(job.trigger):
                    return _numbered(name, number)
        siblings.append(job)
        if replace and (earlier := [each for each in pending if each.id == name]):
            # In 0.2.0 the last declaration replaced the others, so it is the one known by the plain name.
            for each in earlier:
                each.id = _numbered(name, len(siblings))
            siblings[0], siblings[-1] = job, siblings[0]
            return name
        return _numbered(name, len(siblings))

    def forget(self, job_id: str | None) -> None:
        """Free the id of a function's only declared job, or all ids if `job_id` is None."""
        if job_id is None:
            self._declared.clear()
        elif len(self._declared.get(job_id, ())) == 1:
            del self._declared[job_id]

    def leftovers(self, job_id: str, lookup: Callable[[str], Any]) -> list[str]:
        """Return the stored jobs that an earlier deployment declared for this function, and this one does not."""
        found = list[str]()
        if count := len(self._declared.get(job_id, ())):
            while lookup(following := _numbered(job_id, count + len(found) + 1)):
                found.append(following)
        return found

    def add(
        self,
        job: NewJob,
        lookup: Callable[[str], Any],
        *,
        replace: bool,
        once_at: float | None,
        is_starting_up: bool = False,
    ) -> str:
        """Return the id of a job that is added to a running scheduler: that of an equal job, or a free one.

        `once_at` is the Unix time at which a one-off job is due.
        """
        name = _name_of(job.func)
        is_first = is_starting_up and name not in self._added and name not in self._declared
        self._added.add(name)
        schedule = describe(job.trigger)
        arguments = self._digest_of_arguments(name, job)
        # One job for each set of arguments has an id without the trigger, so that `replace` can find it.
        distinct = f"{name}@{arguments}"
        exact = f"{distinct}-{digest(schedule)}"
        if lookup(exact):
            return exact
        if stored := lookup(distinct):
            if replace or describe(stored.trigger) == schedule:
                return distinct
            distinct = exact
        if (stored := lookup(name)) is None:
            if name in self._declared:
                return distinct  # the next start would overwrite it
            if once_at is not None:
                used_at, used_by = self._one_offs.get(name, (once_at, arguments))
                if once_at <= used_at <= time.time() and used_by != arguments:
                    return distinct  # the other job's recorded run would count as this one's
                self._one_offs[name] = (once_at, arguments)
            return name
        if _same_arguments(stored, job) and (replace or describe(stored.trigger) == schedule):
            return name
        if replace and is_first and not is_one_off(job.trigger) and not is_one_off(stored.trigger):
            # Most likely a new deployment with edited arguments, which must not duplicate the job.
            logger.warning("job %s replaces one with other arguments; to keep both, give each an id", name)
            return name
        if replace and name not in self._warned:  # version 0.2.0 replaced it
            self._warned.add(name)
            logger.warning(
                "job %s is not replaced, because the new job has other arguments; both will run. Pass id= "
                "to choose the job to replace",
                name,
            )
        return distinct

    def _digest_of_arguments(self, name: str, job: NewJob) -> str:
        """A cluster's pickle depends on its release and its TTL, so a stored job with the same arguments decides."""
        described = describe_arguments(job)
        own = digest(described)
        is_pickled = described != repr(_arguments(job))
        if not (is_pickled and _has_cluster(job)):  # then the job stores need not be read
            return own
        by_url = digest(describe_arguments(job, by_url=True))
        stored = self._stored_digests.get((name, by_url), {own})
        return own if own in stored else min(stored)

    @cached_property
    def _stored_digests(self) -> dict[tuple[str, str], set[str]]:
        """The digests in the ids of stored jobs, by function and arguments."""
        found = dict[tuple[str, str], set[str]]()
        for job in self._stored_jobs():
            name, _, digests = job.id.partition("@")
            if digests and has_default_id(job):
                key = (name, digest(describe_arguments(job, by_url=True)))
                found.setdefault(key, set()).add(digests.partition("-")[0])
        return found


def has_default_id(job: Any) -> bool:
    """Whether unrelated jobs may have had this job's id before."""
    return bool(job.id.partition("@")[0] == job.func_ref)


def describe_arguments(job: Any, *, by_url: bool = False) -> str:
    text = repr(arguments := _arguments(job))
    if DIFFERS_BETWEEN_PROCESSES.search(text):
        with suppress(Exception):  # jobs in memory need not be picklable
            (_UrlPickler if by_url else _StablePickler)(file := BytesIO(), protocol=4).dump(arguments)
            return file.getvalue().hex()
    return text


class _StablePickler(pickle.Pickler):
    def persistent_id(self, value: object) -> object:
        """Leave out a cluster's identity, which differs between processes."""
        return value.arguments if isinstance(value, Connections) else None


class _UrlPickler(pickle.Pickler):
    """Writes the same for all clients of one engine, whatever their release, class or TTL."""

    has_found_cluster = False

    def persistent_id(self, value: object) -> object:
        if isinstance(value, ResolvedUrl):  # its settings depend on the release and on the working directory
            return value.text.encode()
        if type(value) is str:  # otherwise the pickle shows which equal strings are one object
            return value.encode(errors="surrogatepass")
        if isinstance(value, Cluster):
            return (value._connections,)  # noqa: SLF001
        if isinstance(value, Connections):
            self.has_found_cluster = True
            opener, _ = value.arguments
            return opener.args[:1] if isinstance(opener, partial) else opener  # Django's has no URL yet
        return None


def _has_cluster(job: NewJob) -> bool:
    pickler = _UrlPickler(BytesIO(), protocol=4)
    with suppress(Exception):  # jobs in memory need not be picklable
        pickler.dump(_arguments(job))
    return pickler.has_found_cluster


def _arguments(job: Any) -> object:
    # A job store turns the instance of a bound method into the first argument.
    is_bound = inspect.ismethod(job.func) and not inspect.isclass(job.func.__self__)
    return [job.func.__self__, *job.args] if is_bound else [*job.args], sorted(job.kwargs.items())


def _same_arguments(one: Any, other: Any) -> bool:
    # A stored copy of an object without `__eq__` is not equal to the original.
    return _is_equal(one, other) or len({describe_arguments(job, by_url=True) for job in (one, other)}) == 1


def _is_equal(one: Any, other: Any) -> bool:
    try:
        return _arguments(one) == _arguments(other)
    except ValueError:  # comparing arrays has no truth value
        return False


def _numbered(name: str, number: int) -> str:
    return name if number == 1 else f"{name}#{number}"


def _name_of(func: Any) -> str:
    try:
        return func if isinstance(func, str) else str(obj_to_ref(func))
    except ValueError as error:
        raise InvalidInput(
            "id", "is needed for a function without a name of its own", 'add id="…"'
        ) from error
