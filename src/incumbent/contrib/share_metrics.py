"""The Prometheus metrics of shares, as a part of `contrib/prometheus.py`."""

from typing import Final, NamedTuple

from prometheus_client import Gauge

from incumbent.leadership.state.shares import WorkerReport

STATES: Final = ("owned", "failing", "waiting", "stuck")


class ShareFamilies(NamedTuple):
    keys: Gauge
    listed: Gauge
    list_failing: Gauge

    def record(self, label: str, before: WorkerReport, now: WorkerReport) -> None:
        """It adds the difference, because a process can run several workers of one share."""
        for state in STATES:
            self.keys.labels(label, state).inc(getattr(now, state) - getattr(before, state))
        self.listed.labels(label).set(now.listed)
        self.list_failing.labels(label).set(bool(now.list_error))


def share_families() -> ShareFamilies:
    return ShareFamilies(
        keys=Gauge(
            "incumbent_share_keys",
            "this worker's keys, by state",
            ["election", "state"],
            registry=None,
            multiprocess_mode="livesum",
        ),
        listed=Gauge(
            "incumbent_share_listed_keys",
            "keys in this worker's list",
            ["election"],
            registry=None,
            multiprocess_mode="livemax",
        ),
        list_failing=Gauge(
            "incumbent_share_list_failing",
            "1 while the function for the keys fails",
            ["election"],
            registry=None,
            multiprocess_mode="livemax",
        ),
    )
