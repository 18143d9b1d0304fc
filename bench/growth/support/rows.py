"""What is measured, and how two measurements are compared."""

from typing import Any, Final, NamedTuple

from bench.support.report import percentile

FACTOR: Final = 10
RATIO_MAX: Final = 2.0


class Row(NamedTuple):
    name: str  # the feature, and what grows
    size: int  # the usual one
    operation: str
    workload: str  # "module:function" in this package
    cpu_reason: str = ""  # why this ratio may reach `RATIO_MAX`
    memory_reason: str = ""


_RECORD: Final = "The last runs of all jobs are one value in the engine, and each run writes it."
_CELERY: Final = f"{_RECORD} Celery itself also compares all tasks at each tick."
_SLOTS: Final = "Each slot is an election, and the first waiter reads and watches all of them."
_RENDEZVOUS: Final = (
    "Rendezvous hashing computes one hash for each node. A lookup in a `CacheRing` takes one in all."
)
_HISTORY: Final = "The whole history is held in memory, to sort it by time."

ROWS: Final = (
    Row("lock: held locks", 100, "acquire and release", "locks:held_locks"),
    Row("lock: waiters", 10, "acquire and release", "locks:lock_waiters"),
    Row("lock: past names", 300, "acquire and release", "locks:past_names"),
    Row("lock: past clients", 30, "acquire and release", "locks:past_clients"),
    Row("semaphore: occupied slots", 12, "acquire and release", "locks:occupied_slots"),
    Row("semaphore: slots, all occupied", 12, "acquire and release", "locks:full_semaphore", _SLOTS),
    Row("semaphore: waiters", 10, "acquire and release", "locks:semaphore_waiters"),
    Row("Schedule: schedules", 20, "a run", "schedules:schedules"),
    Row("APScheduler: jobs due together", 100, "a run", "apscheduler_jobs:due_together"),
    Row("APScheduler: other jobs", 100, "a run", "apscheduler_jobs:other_jobs", _RECORD),
    Row("APScheduler: finished jobs", 200, "add and run a job", "apscheduler_jobs:finished_jobs"),
    Row("Celery beat: other tasks", 50, "a sent task", "celery_beat:other_tasks", _CELERY),
    Row("run --once-per: other names", 100, "a run", "schedules:once_per"),
    Row("list: names", 100, "a listed name", "listings:list_names"),
    Row("check: terms", 500, "a term", "histories:terms", memory_reason=_HISTORY),
    Row("check: names", 500, "a term", "histories:names", memory_reason=_HISTORY),
    Row("check --progress-within: names", 300, "a term", "histories:progress", memory_reason=_HISTORY),
    Row("check --html: names", 500, "a term", "histories:html", memory_reason=_HISTORY),
    Row("dashboard: names", 200, "a change", "listings:dashboard_names"),
    Row("dashboard: viewers", 5, "a change, per viewer", "listings:dashboard_viewers"),
    Row("Ring: nodes, changes", 5, "a join or leave, per node", "rings:ring_changes"),
    Row("Ring: nodes, lookups", 5, "1,000 lookups", "rings:ring_lookups", _RENDEZVOUS),
    Row("CacheRing: nodes, changes", 5, "a join or leave, per node", "rings:cache_changes"),
    Row("CacheRing: nodes, lookups", 5, "1,000 lookups", "rings:cache_lookups"),
    Row("log: partitions", 6, "append and read", "logs:partitions"),
    Row("log: records", 50_000, "append and read", "logs:records"),
    Row("log: past clients", 50, "append and read", "logs:past_clients"),
    Row("standby: subscribers", 4, "an output, per subscriber", "standbys:subscribers"),
    Row("standby: outputs", 10_000, "a command, 40 subscribers", "standbys:outputs"),
    Row("standby: past clients", 50, "a command", "standbys:past_clients"),
)


def compare(row: Row, usual: dict[str, Any], larger: dict[str, Any]) -> dict[str, Any]:
    """Return a row's result. `unexplained` lists the figures that have grown too much without a reason."""
    usual, larger = _summary(usual), _summary(larger)
    cpu_ratio = larger["p50_ms"] / usual["p50_ms"]
    memory_ratio = larger["peak_mib"] / usual["peak_mib"]
    figures = (("CPU", cpu_ratio, row.cpu_reason), ("memory", memory_ratio, row.memory_reason))
    grown = {figure: reason for figure, ratio, reason in figures if ratio >= RATIO_MAX}
    return {
        "name": row.name,
        "operation": row.operation,
        "usual": usual,
        "larger": larger,
        "cpu_ratio": round(cpu_ratio, 2),
        "memory_ratio": round(memory_ratio, 2),
        "reasons": [reason for reason in grown.values() if reason],
        "unexplained": [figure for figure, reason in grown.items() if not reason],
    }


def _summary(measured: dict[str, Any]) -> dict[str, Any]:
    ordered = sorted(measured["samples_ms"])  # not rounded, because some are a few microseconds
    return measured | {"p50_ms": percentile(ordered, 50), "max_ms": ordered[-1]}
