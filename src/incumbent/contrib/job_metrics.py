"""The Prometheus metrics of scheduled jobs, as a part of `contrib/prometheus.py`.

In multiprocess mode a series can neither be removed nor computed during a scrape, and the workers' values are
merged. So 0 means "none", and a process moves its next runs to another series when its term ends. The alert
rule then ignores them for as long as there is a leader, whichever release that runs.
"""

import math
import threading
from collections.abc import Callable, Collection, Mapping
from functools import partial
from typing import Final, NamedTuple

from prometheus_client import Counter, Gauge

from incumbent.leadership.reports.job_runs import OTHER_JOBS
from incumbent.leadership.reports.scheduled import RunOutcome

JOB_LABELS_MAX: Final = 100
"""So many jobs of an election have a label of their own."""
LABEL_CHARS_MAX: Final = 200
LEADER: Final = "leader"
FORMER_LEADER: Final = "former_leader"
COUNTED: Final = tuple(each for each in RunOutcome if each not in (RunOutcome.RUNNING, RunOutcome.UNKNOWN))


class JobFamilies(NamedTuple):
    last_run: Gauge
    next_run: Gauge
    slow: Gauge
    runs: Counter
    failing: Gauge


def job_families() -> JobFamilies:
    labels = ["election", "job_id"]  # Prometheus itself sets `job`
    gauge = partial(Gauge, registry=None, multiprocess_mode="livemax")
    return JobFamilies(
        last_run=gauge(
            "incumbent_job_last_run_time_seconds", "when a job's last run was due, as a Unix time", labels
        ),
        next_run=gauge(
            "incumbent_job_next_run_time_seconds",
            "when a job's next run is due, as a Unix time",
            [*labels, "role"],
        ),
        slow=gauge(
            "incumbent_job_slow_time_seconds", "when a job's current run becomes slow, as a Unix time", labels
        ),
        runs=Counter(
            "incumbent_job_runs_total", "runs of a job, by outcome", [*labels, "outcome"], registry=None
        ),
        failing=gauge(
            "incumbent_job_failing", "1 on the leader from a run that did not succeed until one does", labels
        ),
    )


class JobSeries:
    """The metrics of one election's jobs. Thread-safe.

    `is_shared` means that several elections have this label, so that only their runs can be counted.
    """

    def __init__(
        self,
        families: JobFamilies,
        election: str,
        leads: Callable[[], int],
        *,
        is_shared: bool,
        is_multiprocess: bool,
    ) -> None:
        self._families = families
        self._election = election
        self._leads = leads
        self._is_shared = is_shared
        self._is_multiprocess = is_multiprocess
        self._lock = threading.Lock()
        self._labels = dict[str, str]()  # by job
        self._last = dict[str, float]()  # these three are by label
        self._due = dict[str, float]()
        self._slow = dict[str, float]()
        self._failing = set[str]()  # labels

    def expect(self, due: Mapping[str, float]) -> None:
        if self._is_shared:
            return
        earliest = self._earliest_by_label(due)
        if earliest != self._due:
            self._due = earliest
            self.write()

    def running(self, slow_times: Mapping[str, float]) -> None:
        if self._is_shared:
            return
        earliest = self._earliest_by_label({job: at for job, at in slow_times.items() if at < math.inf})
        if earliest != self._slow:
            self._slow = earliest
            self.write()

    def failing(self, jobs: Collection[str]) -> None:
        if self._is_shared:
            return
        labels = set(map(self._label_of, jobs))
        if labels != self._failing:
            self._failing = labels
            self.write()

    def ran(self, job: str, at: float) -> None:
        if self._is_shared:
            return
        label = self._label_of(job)
        with self._lock:
            self._last[label] = max(at, self._last.get(label, 0.0))
            self._families.last_run.labels(self._election, label).set(self._last[label])

    def count(self, job: str, outcome: RunOutcome) -> None:
        self._families.runs.labels(self._election, self._label_of(job), outcome).inc()

    def write(self) -> None:
        """Update the files of multiprocess mode. Also call it when a term has begun or ended."""
        if self._is_multiprocess and self._labels and not self._is_shared:
            with self._lock:
                for label in self._labels.values():
                    for role in (LEADER, FORMER_LEADER):
                        gauge = self._families.next_run.labels(self._election, label, role)
                        gauge.set(self._next_run(label, role))
                    self._families.failing.labels(self._election, label).set(self._is_failing(label))
                    self._families.slow.labels(self._election, label).set(self._slow_time(label))

    def _earliest_by_label(self, times: Mapping[str, float]) -> dict[str, float]:
        earliest = dict[str, float]()
        for job, at in times.items():
            label = self._label_of(job)
            earliest[label] = min(at, earliest.get(label, math.inf))
        return earliest

    def _slow_time(self, label: str) -> float:
        """As in listings, a run that has outlasted its term doesn't count as running."""
        return self._slow.get(label, 0.0) if self._leads() else 0.0

    def _is_failing(self, label: str) -> float:
        """A former leader would never hear of the success that ends the alert."""
        return float(label in self._failing and self._leads() > 0)

    def _next_run(self, label: str, role: str) -> float:
        own_role = LEADER if self._leads() else FORMER_LEADER
        return self._due.get(label, 0.0) if role == own_role else 0.0

    def _label_of(self, job: str) -> str:
        if job not in self._labels and len(self._labels) >= JOB_LABELS_MAX:
            job = OTHER_JOBS
        if job not in self._labels:
            with self._lock:
                if (
                    job not in self._labels and len(self._labels) >= JOB_LABELS_MAX
                ):  # another thread was faster
                    job = OTHER_JOBS
                # A lone surrogate would make every scrape fail.
                label = str(job).encode(errors="backslashreplace").decode()[:LABEL_CHARS_MAX]
                self._create_series(label)
                self._labels[job] = label
        return self._labels[job]

    def _create_series(self, label: str) -> None:
        for outcome in COUNTED:  # Prometheus doesn't count the step from a missing series as an increase
            self._families.runs.labels(self._election, label, outcome)
        if not (self._is_multiprocess or self._is_shared):
            self._families.failing.labels(self._election, label).set_function(
                partial(self._is_failing, label)
            )
            self._families.slow.labels(self._election, label).set_function(partial(self._slow_time, label))
            for role in (LEADER, FORMER_LEADER):
                gauge = self._families.next_run.labels(self._election, label, role)
                gauge.set_function(partial(self._next_run, label, role))
