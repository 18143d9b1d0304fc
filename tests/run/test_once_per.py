"""The rule of `incumbent run --once-per`, in simulated time. `test_crontab.py` runs the real command."""

import random
from datetime import datetime, timedelta
from itertools import pairwise
from zoneinfo import ZoneInfo

import pytest

from incumbent.errors import InvalidInput, LeadershipLost, OutcomeUnknown
from incumbent.leadership.connect import context_of
from incumbent.run.once_per import CELL, OncePer, RunRecord
from tests.leadership.lab import Lab
from tests.run.hosts import hosts_in
from tests.sim.loop import simulate

MINUTE, HOUR, DAY = 60, 3600, 86400
MIDNIGHT = 20_000 * DAY


def on_cluster(scenario):
    results = []

    async def story(sim):
        async with Lab(sim).connect() as cluster:
            results.append(await scenario(cluster))

    simulate(story, seed=1)
    return results[0]


def invocation(cluster, at, period=HOUR, waited=0):
    started = MIDNIGHT + at
    return OncePer(context_of(cluster), "job", period=period, started=started, wall=lambda: started + waited)


async def claim(cluster, once):
    async with cluster.election("job", fenced=True).campaign() as term:
        return await once.claim(term)


def runs(starts, period=HOUR):
    """Which of these invocations run. Each is the time on its host's clock."""

    async def scenario(cluster):
        each = [(at, invocation(cluster, at, period)) for at in starts]
        return [at for at, once in each if await once.is_due() and await claim(cluster, once)]

    return on_cluster(scenario)


@pytest.mark.slow
@pytest.mark.parametrize("minute", [0, 1, 15, 30, 45, 59])
def test_hourly_line_runs_once_every_hour_despite_jitter_and_skew(minute):
    rng = random.Random(minute)
    starts = [hour * HOUR + minute * MINUTE + rng.uniform(-449, 449) for hour in range(50) for _ in "abc"]
    assert runs(starts) == starts[::3]


@pytest.mark.parametrize("hour", [0, 1, 3, 23])
@pytest.mark.parametrize("month", [3, 10])
def test_daily_line_runs_across_daylight_saving_changes(month, hour):
    first = datetime(2026, month, 22, hour, 30, tzinfo=ZoneInfo("Europe/Berlin"))
    days = [(first + timedelta(days=day)).timestamp() - MIDNIGHT for day in range(10)]
    assert {b - a for a, b in pairwise(days)} > {DAY}
    assert runs([at + late for at in days for late in (0, 50 * MINUTE)], DAY) == days


@pytest.mark.parametrize("minutes", [5, 10, 30])
def test_line_that_fires_more_often_than_the_period_does_not_drift(minutes):
    ran = runs(range(0, 12 * HOUR + 1, minutes * MINUTE))
    assert [b - a for a, b in pairwise(ran[1:])] == [HOUR] * 11


def test_manual_start_is_skipped_or_replaces_the_next_run():
    assert runs([0, 40 * MINUTE, HOUR, 2 * HOUR]) == [0, HOUR, 2 * HOUR]
    assert runs([0, 50 * MINUTE, HOUR, 2 * HOUR]) == [0, 50 * MINUTE, 2 * HOUR]


def test_manual_first_run_does_not_use_up_the_tolerance_of_later_runs():
    starts = [90 * MINUTE, DAY, 2 * DAY, 3 * DAY - HOUR]
    assert runs(starts, DAY) == starts


@pytest.mark.parametrize("error", [-365 * DAY, 365 * DAY])
def test_wrong_clock_is_reported_and_does_not_affect_the_other_hosts(error, caplog):
    starts = [hour * HOUR + offset for hour in range(5) for offset in (0, error, 5)]
    assert [at for at in runs(starts) if 0 <= at < DAY] == starts[::3]
    assert "check the clocks of all hosts" in caplog.text


def test_host_that_waited_for_hours_does_not_repeat_its_period():
    async def scenario(cluster):
        waiting = invocation(cluster, 1, waited=9 * HOUR)
        assert await waiting.is_due()
        for hour in range(6):
            assert await claim(cluster, invocation(cluster, hour * HOUR))
        assert not await claim(cluster, waiting)

    on_cluster(scenario)


def test_run_starts_although_the_response_to_its_record_is_lost(monkeypatch):
    async def scenario(cluster):
        write_cells, lost = cluster.engine.write_cells, []

        async def lose_response(group, writes, claimed):
            cells = await write_cells(group, writes, claimed)
            if writes[0].name == CELL:
                lost.append(cells)
                raise OutcomeUnknown("lost")
            return cells

        monkeypatch.setattr(cluster.engine, "write_cells", lose_response)
        assert await claim(cluster, invocation(cluster, 0))
        assert len(lost) == 1

    on_cluster(scenario)


def test_former_leader_cannot_use_up_a_period():
    async def scenario(cluster):
        election = cluster.election("job", fenced=True)
        async with election.campaign() as former:
            pass
        async with election.campaign() as term:
            with pytest.raises(LeadershipLost):
                await invocation(cluster, 0).claim(former)
            assert await invocation(cluster, 1).claim(term)

    on_cluster(scenario)


def test_stored_format():
    stored = b'{"runs":[7200.5,3600.0],"token":"9007199254740993","polled":true}'
    record = RunRecord((7200.5, 3600.0), 2**53 + 1, polled=True)
    assert (RunRecord.decode(stored), record.encode()) == (record, stored)
    with pytest.raises(InvalidInput, match="contains other data"):
        RunRecord.decode(b"[]")


@pytest.mark.slow
def test_failed_run_counts_and_can_be_repeated_without_the_option(tmp_path):
    with hosts_in(tmp_path) as hosts:
        options = ("--once-per", "1h", "--quiet")
        assert hosts.run("sh", "-c", "exit 3", options=options) == (3, "", "")
        assert hosts.run("echo", "again", options=options) == (75, "", "")
        assert hosts.run("echo", "again")[:2] == (0, "again\n")
