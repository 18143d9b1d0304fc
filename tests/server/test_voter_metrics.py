"""A voter's metrics are exact, and scraping does not change them."""

import pytest
from prometheus_client.parser import text_string_to_metric_families

from incumbent.server.voter import exposition
from incumbent.system.clock import BoottimeClock
from incumbent.voter.loop.metrics import PEAK_S, Timings
from tests.engines.cluster.service import steady_cluster
from tests.releases.processes import until

S = 1_000_000_000


def test_a_peak_is_reported_for_a_minute():
    timings = Timings()
    timings.add(7, 0)
    timings.add(9, 1)
    for second in range(1, PEAK_S + 1):
        timings.add(2, second * S)
    assert timings.peak_ns(PEAK_S * S) == timings.peak_ns(PEAK_S * S) == 9
    assert timings.peak_ns((PEAK_S + 1) * S) == 2
    assert timings.peak_ns(3 * PEAK_S * S) == 0


def test_an_unfinished_write_counts_for_the_peak():
    timings = Timings()
    timings.begin(0)
    assert timings.peak_ns(2 * PEAK_S * S) == 2 * PEAK_S * S
    timings.add(3 * PEAK_S * S, 3 * PEAK_S * S)
    assert timings.peak_ns(5 * PEAK_S * S) == 0


@pytest.mark.slow
async def test_two_scrapers_see_the_same_peak_and_exact_totals(tmp_path):
    async with steady_cluster(tmp_path) as cluster:
        voter = cluster.voters["a"]
        writes = voter.status().driver.metrics.writes
        await until(lambda: sum(writes.counts))  # the other two can elect a leader before this voter writes
        writes.add(12_345_678_500_000_000, BoottimeClock().now_ns())
        for _ in range(2):
            families = text_string_to_metric_families("\n".join(exposition(voter)))
            found = {(one.name, *one.labels.values()): one.value for each in families for one in each.samples}
            assert found["incumbent_voter_fsync_seconds_max",] == 12_345_678.5
            assert found["incumbent_voter_fsync_seconds_total",] == writes.total_ns / 1e9
            count = found["incumbent_voter_fsync_duration_seconds_count",]
            assert count == found["incumbent_voter_fsyncs_total",] > 1
            assert found["incumbent_voter_fsync_duration_seconds_bucket", "+Inf"] == count
            assert found["incumbent_voter_fsync_duration_seconds_bucket", "10.0"] < count


@pytest.mark.slow
async def test_label_values_are_escaped(tmp_path):
    reason = 'a "quote", a \\n and a\nline break'
    async with steady_cluster(tmp_path) as cluster:
        voter = cluster.voters["a"]
        voter.status().driver.metrics.refused[reason] += 1
        families = text_string_to_metric_families("\n".join(exposition(voter)))
        assert {"reason": reason} in [one.labels for each in families for one in each.samples]
