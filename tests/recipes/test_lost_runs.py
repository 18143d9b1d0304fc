"""With default settings, a `Schedule` loses no run to a failure, an outage or a stalled server, and adds none."""

import asyncio
import json
import math

import pytest

from incumbent.engines.api import CellWrite
from incumbent.leadership.reports.scheduled import OUTCOME_CELL, SCHEDULE_CELL
from incumbent.recipes.ticks import Missed
from tests.leadership.lab import TTL_S, cut, mend
from tests.recipes.test_run_outcomes import fails, hangs, instant, play, stop, times, works  # noqa: F401

# ruff: noqa: F811  - `play` is a fixture


def ticks_of(story):
    return [(at, host) for at, host, _ in story.runs]


async def until(story, at_s):
    await asyncio.sleep(at_s - story.now_s)


def stall(engine, *, applies=True):
    """The next checkpoint gets no response, and then the engine is unreachable until it is mended."""
    write = engine.write_cells

    async def stalled(group, writes, claimed):
        if writes[0].name != SCHEDULE_CELL:
            return await write(group, writes, claimed)
        engine.write_cells = write
        if applies:
            await write(group, writes, claimed)
        cut(engine)
        return await asyncio.Event().wait()

    engine.write_cells = stalled


def test_a_failed_run_is_logged_and_the_next_one_starts(play, caplog):
    async def tell(story):
        await story.start("a", fails, at=times(10, 20))
        assert await story.outcome(30) == ("failed", "KeyError", True)
        assert ticks_of(story) == [(10, "a"), (20, "a")]
        assert [record.exc_info[0] for record in caplog.records] == [KeyError, KeyError]

    play(tell)


@pytest.mark.parametrize(("options", "runs"), [({}, [(10, "b")]), ({"missed_within": "1h"}, [])])
def test_the_recorded_next_run_is_made_up_once_however_late(play, options, runs):
    async def tell(story):
        _, first = await story.start("a", instant, **options)
        await stop(first)
        await until(story, 50_000)
        await story.start("b", instant, **options)
        await until(story, 50_100)
        assert ticks_of(story) == runs

    play(tell)


@pytest.mark.parametrize("missed", [Missed.RUN_ONCE, Missed.RUN_ALL])
def test_new_times_start_no_extra_run_and_lose_none(play, missed):
    """The tick at 20 had passed before it existed. Nobody leads at 50, which is before the former next run."""

    async def tell(story):
        _, task = await story.start("a", instant, at=times(10, 100), missed=missed)
        await until(story, 30)
        await stop(task)
        _, task = await story.start("b", instant, at=times(20, 50, 200), missed=missed)
        await until(story, 40)
        await stop(task)
        await until(story, 60)
        await story.start("c", instant, at=times(20, 50, 200), missed=missed)
        await until(story, 150)
        assert ticks_of(story) == [(10, "a"), (50, "c")]

    play(tell)


@pytest.mark.parametrize("missed", [Missed.RUN_ONCE, Missed.RUN_ALL])
def test_a_missed_run_is_made_up_once_although_its_time_has_moved_forward(play, missed):
    async def tell(story):
        _, task = await story.start("a", instant, at=times(10, 100), missed=missed)
        await until(story, 30)
        await stop(task)
        await until(story, 150)
        await story.start("b", instant, at=times(80, 90, 1000), missed=missed)
        await until(story, 200)
        assert ticks_of(story) == [(10, "a"), (90, "b")]

    play(tell)


def test_a_time_that_was_removed_is_neither_run_nor_overdue(play, caplog):
    async def tell(story):
        _, task = await story.start("a", instant, at=times(10, 100))
        await until(story, 30)
        await stop(task)
        await story.start("b", instant, at=times(20, 1000))
        job = await story.job(500)
        assert (job.overdue, job.next_run_ms, job.outcome) == (False, 1_000_000, "succeeded")
        assert "the run for 1970-01-01 00:01:40+00:00 is dropped" in caplog.text
        assert ticks_of(story) == [(10, "a")]

    play(tell)


@pytest.mark.parametrize("applies", [True, False])
@pytest.mark.parametrize("hosts", ["a", "ab"])
def test_a_run_whose_checkpoint_outlasts_the_term_starts_once(play, applies, hosts, caplog):
    async def tell(story):
        engines = [(await story.start(host, instant))[0] for host in hosts]
        stall(engines[0], applies=applies)
        await until(story, 10 + 4 * TTL_S)
        mend(engines[0])
        assert await story.outcome(300) == ("succeeded", None, False)
        assert ticks_of(story) == [(10, hosts[-1])]
        assert "has not begun here, and stays due" in caplog.text

    play(tell)


@pytest.mark.parametrize("applies", [True, False])
def test_it_stays_due_if_the_successors_checkpoint_stalls_too(play, applies):
    async def tell(story):
        first, task = await story.start("a", instant)
        second, second_task = await story.start("b", instant)
        stall(first)
        stall(second, applies=applies)
        await until(story, 10 + 4 * TTL_S)
        await stop(task)
        mend(first)
        await until(story, 200)
        assert ticks_of(story) == []
        await stop(second_task)
        mend(second)
        await until(story, 300)
        await story.start("c", instant)
        await until(story, 400)
        assert ticks_of(story) == [(10, "c")]

    play(tell)


def test_run_all_does_not_bury_it_under_the_later_ticks(play):
    async def tell(story):
        options = {"at": times(10, 11, 12), "missed": Missed.RUN_ALL}
        engine, task = await story.start("a", instant, **options)
        stall(engine)
        await until(story, 10 + 4 * TTL_S)
        await stop(task)
        await story.start("b", instant, **options)
        await asyncio.sleep(0.5)
        mend(engine)
        await until(story, 300)
        assert ticks_of(story) == [(10, "b"), (11, "b"), (12, "b")]

    play(tell)


def test_a_run_that_may_have_begun_is_not_repeated_and_its_successor_logs_it(play, caplog):
    async def tell(story):
        engine, _ = await story.start("a", hangs)
        await story.start("b", instant)
        await until(story, 11)
        cut(engine)
        await until(story, 300)
        mend(engine)
        await until(story, 400)
        assert ticks_of(story) == [(10, "a")]
        assert caplog.text.count("a recorded the run for 1970-01-01 00:00:10+00:00 but not its end") == 1

    play(tell)


def test_a_report_about_another_terms_checkpoint_repeats_nothing(play):
    """A leader whose write was rejected can't know whether the tick was begun by the term that had recorded it."""

    async def tell(story):
        engine, task = await story.start("a", instant)
        await until(story, 20)
        await stop(task)
        report = {"token": "999", "number": 1, "at": 10, "by": "c", "began": 10, "took": 0, "error": "missed"}
        value = json.dumps(report | {"not_begun": ["999"]}).encode()
        await engine.write_cells("schedule/s", [CellWrite(OUTCOME_CELL, value, None)], None)
        await story.start("b", instant)
        await until(story, 100)
        assert ticks_of(story) == [(10, "a")]

    play(tell)


def test_a_handover_logs_no_incomplete_run(play, caplog):
    async def tell(story):
        await story.start("a", works)
        await story.start("b", works)
        await until(story, 11)
        await (await story.operations()).handover(warm_s=5, drain_s=8)
        assert await story.outcome(100) == ("succeeded", None, False)
        assert "incomplete" not in caplog.text

    play(tell)


@pytest.mark.parametrize(("work_s", "outcome"), [(7, "succeeded"), (math.inf, "interrupted")])
def test_a_drain_gives_a_running_job_the_grace_period_and_no_more(play, work_s, outcome):
    async def tell(story):
        await story.start("a", lambda *_: asyncio.sleep(work_s))
        await story.start("b", instant)
        await until(story, 10.5)
        operations = await story.operations()
        await operations.drain("a")
        assert (await story.job(20)).outcome == outcome
        assert [(each.candidate, each.reason) for each in await operations.history()] == [
            ("a", "drained"),
            ("b", None),
        ]

    play(tell)
