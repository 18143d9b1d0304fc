"""Adds the metrics of this process's elections, locks and schedules to a `prometheus_client` registry.

Call `instrument` at start-up, before the first campaign::

    from incumbent.contrib.prometheus import instrument

    instrument()
"""

import os
import threading
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from incumbent.errors import Unsupported
from incumbent.leadership.core.lease import NS_PER_S
from incumbent.leadership.events import EventKind, TermEvent
from incumbent.leadership.reports.instruments import INSTRUMENTS, SHARE_INSTRUMENTS, CampaignReport
from incumbent.leadership.reports.job_runs import JOB_INSTRUMENTS
from incumbent.leadership.state.shares import WorkerReport
from incumbent.net.tls import first_expiry_s
from incumbent.server import certificate
from incumbent.server.board import HOLDING
from incumbent.server.labels import ElectionLabels
from incumbent.server.terms import LOSSES, METRICS
from incumbent.system.clock import BoottimeClock, wall_ms
from incumbent.system.process_state import ProcessState, process_state
from incumbent.text import get_logger

try:
    from prometheus_client import REGISTRY, CollectorRegistry, Counter, Gauge, Histogram, Metric
    from prometheus_client.core import GaugeMetricFamily
    from prometheus_client.multiprocess import mark_process_dead

    from incumbent.contrib.job_metrics import JobFamilies, JobSeries, job_families
    from incumbent.contrib.share_metrics import share_families
except ImportError as error:
    raise Unsupported("metrics need prometheus_client: pip install prometheus-client") from error

__all__ = ["ElectionCollector", "instrument"]

logger = get_logger(__name__)

BUCKETS_S: Final = (0.001, 0.005, 0.025, 0.1, 0.5, 1, 2.5, 5, 10, 60, 600, 3600, 86400)
"""From an uncontended lock to a term of a day."""

_clock: Final = BoottimeClock()
_collectors: Final = dict[CollectorRegistry, "ElectionCollector"]()
_collectors_lock: Final = threading.Lock()


def instrument(registry: CollectorRegistry = REGISTRY) -> ElectionCollector:
    """Record every campaign that begins from now on, on any cluster object and in any framework adapter.

    Calling it again with the same registry returns the same collector.
    """
    with _collectors_lock:
        if registry not in _collectors:
            _collectors[registry] = ElectionCollector(registry)
        return _collectors[registry]


class ElectionCollector:
    """The collector that `instrument` registers.

    It is made of ordinary metric objects, because only those work in `prometheus_client`'s multiprocess mode.
    """

    def __init__(self, registry: CollectorRegistry) -> None:
        def gauge(name: str, text: str) -> Gauge:
            return Gauge(name, text, ["election"], registry=None, multiprocess_mode="livesum")

        def counter(name: str, *labels: str) -> Counter:
            return Counter(name, METRICS[name][1], ["election", *labels], registry=None)

        def histogram(name: str, text: str) -> Histogram:
            return Histogram(name, text, ["election"], registry=None, buckets=BUCKETS_S)

        self._registry = registry
        self._labels = ElectionLabels()
        self._lock = threading.Lock()
        self._series = dict[str, _Series]()
        self._families = _Families(
            leads=gauge("incumbent_leads", "terms that are held now"),
            jeopardy=gauge("incumbent_jeopardy", "terms with an overdue renewal"),
            campaigns=gauge("incumbent_campaigns", "campaigns that wait or lead"),
            idle=gauge(
                "incumbent_idle", "1 from the successful end of a one-off job until the next campaign"
            ),
            started=Gauge(
                "incumbent_start_time_seconds",
                METRICS["incumbent_start_time_seconds"][1],
                ["election"],
                registry=None,
                multiprocess_mode="min",  # a server that replaces its workers has not restarted
            ),
            begun=counter("incumbent_terms_total"),
            renewals=counter("incumbent_renewals_total"),
            ended=counter("incumbent_terms_ended_total", "reason"),
            failed=counter("incumbent_terms_failed_total"),
            waits=histogram("incumbent_campaign_duration_seconds", "time until a campaign was won"),
            lengths=histogram("incumbent_term_duration_seconds", "length of the terms that have ended"),
        )
        self._job_families = job_families()
        self._share_families = share_families()
        registry.register(self)
        INSTRUMENTS.append(self._begin)
        JOB_INSTRUMENTS.append(self._jobs_of)
        SHARE_INSTRUMENTS.append(self._record_share)

    def collect(self) -> Iterator[Metric]:
        for family in (*self._families, *self._job_families, *self._share_families):
            yield from family.collect()
        yield GaugeMetricFamily(certificate.NAME, certificate.HELP, first_expiry_s())

    describe = collect  # lets every registry detect a clash of names

    def close(self) -> None:
        """Stop recording, and remove the metrics from the registry."""
        with _collectors_lock:
            if _collectors.get(self._registry) is self:
                del _collectors[self._registry]
                INSTRUMENTS.remove(self._begin)
                JOB_INSTRUMENTS.remove(self._jobs_of)
                SHARE_INSTRUMENTS.remove(self._record_share)
                self._registry.unregister(self)

    def _begin(self, election: str, _candidate: str) -> CampaignReport:
        # There is no candidate label, because its default value changes with every start of a worker.
        return _CampaignMetrics(self._series_of(election))

    def _jobs_of(self, election: str) -> JobSeries:
        return self._series_of(election).jobs

    def _record_share(self, group: str, before: WorkerReport, now: WorkerReport) -> None:
        label, _ = self._labels.of(group)
        self._share_families.record(label, before, now)
        # A killed worker's keys would otherwise still count as owned.
        if (directory := os.environ.get("PROMETHEUS_MULTIPROC_DIR")) is not None:
            _forget_dead_workers(directory)

    def _series_of(self, election: str) -> _Series:
        label, _ = self._labels.of(election)
        with self._lock:
            if label not in self._series:
                self._series[label] = _Series(
                    self._families, self._job_families, label, is_shared=label != election
                )
        return self._series[label]


class _Families(NamedTuple):
    leads: Gauge
    jeopardy: Gauge
    campaigns: Gauge
    idle: Gauge
    started: Gauge
    begun: Counter
    renewals: Counter
    ended: Counter
    failed: Counter
    waits: Histogram
    lengths: Histogram


class _Series:
    """The metrics with one value of the label `election`. They start at 0, so "nobody leads" is not missing data."""

    def __init__(self, families: _Families, jobs: JobFamilies, label: str, *, is_shared: bool) -> None:
        self.leads = families.leads.labels(label)
        self.jeopardy = families.jeopardy.labels(label)
        self.campaigns = families.campaigns.labels(label)
        self.idle = families.idle.labels(label)
        families.started.labels(label).set(wall_ms() / 1000)
        self.begun = families.begun.labels(label)
        self.renewals = families.renewals.labels(label)
        self.ended = partial(families.ended.labels, label)
        for reason in LOSSES:
            self.ended(reason)
        self.failed = families.failed.labels(label)
        self.waits = families.waits.labels(label)
        self.lengths = families.lengths.labels(label)
        self.terms = dict[object, TermEvent]()  # the last event of each term that has not ended
        self._is_shared = is_shared
        self._directory = os.environ.get("PROMETHEUS_MULTIPROC_DIR")
        self.jobs = JobSeries(
            jobs,
            label,
            self._count_valid_terms,
            is_shared=is_shared,
            is_multiprocess=self._directory is not None,
        )
        if self._directory is None:
            self.leads.set_function(self._count_valid_terms)
        else:
            for gauge in (self.leads, self.jeopardy, self.campaigns):
                gauge.set(0)  # a killed process with the same pid may have left its values in the file
            _forget_dead_workers(self._directory)

    def _count_valid_terms(self) -> int:
        """Reads the clock, so the gauge falls at the deadline even if the event loop is blocked."""
        now_ns = _clock.now_ns()
        return sum(now_ns < event.deadline_ns for event in self.terms.copy().values())

    def refresh(self) -> None:
        if self._directory is not None and not self._is_shared:  # too slow for every lock
            _forget_dead_workers(self._directory)


def _forget_dead_workers(directory: str) -> None:
    """A killed leader would count as leading forever, and Uvicorn has no hook for `mark_process_dead`."""
    for path in Path(directory).glob("gauge_livesum_*.db"):
        pid = path.stem.rpartition("_")[2]
        if pid.isdecimal() and process_state(int(pid)) is ProcessState.DEAD:
            try:
                mark_process_dead(pid, directory)  # type: ignore[no-untyped-call]
            except FileNotFoundError:
                continue  # another worker was faster
            except OSError as error:
                logger.warning("the dead worker %s still counts in the metrics: %s", pid, error)


class _CampaignMetrics:
    def __init__(self, series: _Series) -> None:
        self._series = series
        self._since_ns = _clock.now_ns()
        series.campaigns.inc()
        series.idle.set(0)
        series.refresh()

    def tell(self, event: TermEvent) -> None:
        series = self._series
        before = series.terms.get(self)
        elapsed_s = max(0, event.time_ns - self._since_ns) / NS_PER_S
        if event.kind is EventKind.ELECTED:
            self._since_ns = event.time_ns
            series.refresh()
            series.leads.inc()
            series.begun.inc()
            series.waits.observe(elapsed_s)
        elif before is None:
            return
        elif before.kind is EventKind.JEOPARDY:
            series.jeopardy.dec()
        if event.kind is EventKind.EXTENDED:
            series.renewals.inc()
        elif event.kind is EventKind.JEOPARDY:
            series.jeopardy.inc()
        if event.kind in HOLDING:
            series.terms[self] = event
        else:
            del series.terms[self]
            series.leads.dec()
            series.ended(str(event.reason)).inc()
            series.lengths.observe(elapsed_s)
            if event.error is not None:
                series.failed.inc()
            elif event.idle_after:
                series.idle.set(1)
        if before is None or event.kind not in HOLDING:
            series.jobs.write()

    def close(self) -> None:
        self._series.campaigns.dec()
