"""`Schedule(cron=…, timezone=…)`."""

import asyncio
import sys
from datetime import datetime
from itertools import pairwise
from zoneinfo import ZoneInfo

import pytest

import incumbent
from incumbent.errors import InvalidInput, Unsupported
from incumbent.recipes import blocking
from incumbent.recipes.cron import cron_ticks
from incumbent.recipes.schedule import Schedule
from tests.leadership.lab import Lab
from tests.recipes.test_schedule import Diary, end
from tests.sim.loop import simulate

BERLIN = "Europe/Berlin"


def utc(text):
    return datetime.fromisoformat(f"2026-{text}Z").timestamp()


@pytest.mark.parametrize(
    ("cron", "zone", "times"),
    [
        ("0 3 * * *", None, ["03-28T03:00", "03-29T03:00"]),
        ("0 3 * * *", BERLIN, ["03-28T02:00", "03-29T01:00", "03-30T01:00"]),
        ("30 2 * * *", BERLIN, ["03-28T01:30", "03-29T01:00", "03-30T00:30"]),  # 02:30 does not exist
        ("30 2 * * *", BERLIN, ["10-24T00:30", "10-25T00:30", "10-26T01:30"]),  # 02:30 occurs twice
        ("30 * * * *", BERLIN, ["10-24T23:30", "10-25T00:30", "10-25T01:30", "10-25T02:30"]),
        ("@daily", ZoneInfo("Asia/Kathmandu"), ["01-01T18:15", "01-02T18:15"]),
        ("0 9 * * mon-fri", "UTC", ["01-02T09:00", "01-05T09:00"]),
    ],
)
def test_next_tick_is_the_same_from_any_moment_before_it(cron, zone, times):
    following = cron_ticks(cron, zone)
    for before, tick in pairwise(map(utc, times)):
        assert {following(at) for at in (*range(int(before), int(tick), 600), tick - 3e-7)} == {tick}


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"cron": "0 25 * * *"}, "cron: .*Bad hour"),
        ({"cron": "0 0 30 2 *"}, "cron: .*Bad day-of-month"),
        ({"cron": "0 0 */31 2 1#5"}, "cron: .*matches no date"),
        ({"cron": "0 0 3 * * *"}, "cron: .*five fields"),
        ({"cron": 3}, "cron: .*five fields"),
        ({"cron": "@daily", "timezone": "Berlin"}, "timezone: .*IANA"),
        ({"cron": "@daily", "timezone": ""}, "timezone: .*IANA"),
        ({"cron": "@daily", "every": 5}, "exactly one"),
        ({"every": "1d", "timezone": BERLIN}, "timezone: applies only to `cron`"),
        ({"at": "03:00"}, "at: .*use cron="),
    ],
)
def test_invalid_arguments_are_rejected_by_the_constructor(arguments, message):
    with pytest.raises(InvalidInput, match=message):
        Schedule(None, "s", **arguments)


def test_missing_library_is_named(monkeypatch):
    monkeypatch.setitem(sys.modules, "cronsim", None)
    with pytest.raises(Unsupported, match="pip install cronsim"):
        cron_ticks("@daily", None)


def test_failover_in_the_repeated_hour_repeats_no_run(caplog):
    async def story(sim):
        lab = Lab(sim)
        diary = Diary(lab)

        async def lead_at(time):
            diary.ahead_s += utc(time) - 2 - diary.wall()
            async with lab.connect() as cluster:
                leader = diary.start(cluster, every=None, cron="30 2 * * *", timezone=BERLIN)
                await asyncio.sleep(5)
                assert not leader.done()
                await end(leader)

        for time in ("10-25T00:30", "10-25T01:30", "10-26T00:30", "10-26T01:30"):
            await lead_at(time)
        assert "check the clocks" not in caplog.text
        await lead_at("10-25T00:30")
        assert "check the clocks" in caplog.text
        assert diary.ticks == [utc("10-25T00:30"), utc("10-26T01:30")]

    simulate(story, seed=1)


@pytest.mark.slow
def test_blocking_schedule_uses_cron_and_timezone(tmp_path):
    clock = iter([utc("07-01T00:59")])

    def work(tick, _):
        raise LookupError(tick.at)

    with incumbent.blocking.connect(tmp_path) as cluster:
        schedule = blocking.Schedule(
            cluster,
            "s",
            cron="0 1,3 * * *",
            timezone="Asia/Kolkata",
            on_error="raise",
            wall=lambda: next(clock, utc("07-01T23:00")),
        )
        with pytest.raises(LookupError) as raised:
            schedule.run(work)
    assert raised.value.args == (utc("07-01T21:30"),)
