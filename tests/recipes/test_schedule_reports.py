"""A schedule reports each run that it skips or interrupts, and a long run holds up only its own schedule."""

import asyncio
import re

import pytest

from incumbent.recipes.schedule import Schedule
from incumbent.recipes.ticks import Missed
from tests.leadership.lab import Lab, cut, mend, until
from tests.recipes.test_schedule import GROUP, Diary, end
from tests.sim.loop import simulate


def in_simulation(story):
    async def main(sim):
        lab = Lab(sim)
        engine = lab.engine()
        async with lab.connect(engine, ttl=30) as one, lab.connect(ttl=30) as two:
            await story(Diary(lab), engine, one, two)

    simulate(main)


@pytest.mark.parametrize("missed", Missed)
@pytest.mark.parametrize("limits", [{}, {"missed_within": 25}, {"missed_max": 2}, {"missed_within": 2}])
@pytest.mark.parametrize("cause", ["no leader", "long runs"])
def test_each_tick_is_either_started_or_reported(cause, limits, missed, caplog):
    async def story(diary, engine, one, two):
        work_s = 47 if cause == "long runs" else 0
        running = diary.start(one, missed=missed, work_s=work_s, **limits)
        await until(lambda: diary.started)
        assert caplog.text == ""
        if cause == "no leader":
            diary.ahead_s += 65
        while len(diary.started) < 3:
            await asyncio.sleep(5)
        await end(running)
        skipped = sum(map(int, re.findall(r"skipped (\d+) missed", caplog.text)))
        assert skipped + len(diary.ticks) == (diary.ticks[-1] - diary.ticks[0]) / 10 + 1

    in_simulation(story)


def test_years_of_skipped_ticks_are_reported_once(caplog):
    async def story(diary, engine, one, two):
        running = diary.start(one, missed=Missed.SKIP)
        await until(lambda: diary.started)
        diary.ahead_s += 1e8 + 2
        await asyncio.sleep(30)
        await end(running)

    in_simulation(story)
    (message,) = caplog.messages
    assert (
        "skipped at least 1000 missed run(s), starting with the one for 2026-11-18 11:23:40+00:00" in message
    )


def test_hung_run_is_reported_and_stops_neither_another_schedule_nor_a_handover(caplog):
    async def story(diary, engine, one, two):
        others = []

        async def other_work(tick, term):
            others.append(tick)

        hung = diary.start(one, "a", work_s=1e6)
        other = asyncio.create_task(Schedule(one, "other", every=10, wall=diary.wall).run(other_work))
        await until(lambda: diary.started)
        standby = diary.start(two, "b")
        await asyncio.sleep(95)
        assert len(others) == 10
        (message,) = caplog.messages
        assert "11:23:30+00:00 is still going, and later runs can't start" in message
        assert (await two.election(GROUP).operations.handover(warm_s=10, drain_s=5)).ok
        await until(lambda: diary.done)
        assert "11:23:30+00:00 was interrupted (handed_over) and may be incomplete" in caplog.text
        await end(hung, other, standby)

    in_simulation(story)


def test_process_campaigns_again_after_losing_its_lease_during_a_long_run(caplog):
    async def story(diary, engine, one, two):
        running = diary.start(one, work_s=1e6)
        await until(lambda: diary.started)
        cut(engine)
        await until(lambda: "was interrupted (renew_timeout)" in caplog.text)
        mend(engine)
        await until(lambda: len(diary.started) == 2)
        await end(running)

    in_simulation(story)
