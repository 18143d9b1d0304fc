"""A schedule's run is never overdue, and listings and metrics agree on when it is slow. These tests use simulated time."""

import asyncio
import math

import pytest

from tests.recipes.test_run_outcomes import BOTH, hangs, play, stop, times  # noqa: F401

# ruff: noqa: F811  - `play` is a fixture

HOUR = 3600


def takes(*durations_s):
    """Return a job whose runs take these times, and then hang. A negative time ends with an exception."""
    remaining = list(durations_s)

    async def job(*_):
        if not remaining:
            await hangs()
        duration_s = remaining.pop(0)
        await asyncio.sleep(abs(duration_s))
        if duration_s < 0:
            raise KeyError

    return job


async def becomes_slow(story, at_s):
    """Check that the current run becomes slow at that time, and return it."""
    before = await story.job(at_s - 2)
    assert story.gauge.slow_time == pytest.approx(at_s, abs=1)
    after = await story.job(at_s + 2)
    assert (before.outcome, before.overdue, before.slow) == ("running", False, False)
    assert (after.outcome, after.overdue, after.slow) == ("running", False, True)
    assert before.began_ms == after.began_ms
    return after


@BOTH
def test_a_first_run_is_fine_until_it_has_outlasted_the_interval(play, at_least_once):
    """The schedule begins just before its first tick, and that time must not count as its interval."""

    async def tell(story):
        await story.start("a", hangs, at=times(10, 610), at_least_once=at_least_once)
        job = await becomes_slow(story, 670)
        assert (job.previous_duration_ms, job.next_run_ms) == (None, 610_000)
        assert job.began_ms == pytest.approx(10_000, abs=100)

    play(tell)


@BOTH
@pytest.mark.parametrize("has_failover", [False, True])
def test_a_run_is_compared_with_the_previous_one(play, at_least_once, has_failover):
    async def tell(story):
        options = {"at": times(10, 200, HOUR), "at_least_once": at_least_once}
        _, task = await story.start("a", takes(100), **options)
        ended = await story.job(150)
        assert (ended.outcome, ended.slow, story.gauge.slow_time) == ("succeeded", False, math.inf)
        assert ended.began_ms == pytest.approx(10_000, abs=100)
        if has_failover:
            await stop(task)
            await story.start("b", hangs, **options)
        assert (await becomes_slow(story, 500)).previous_duration_ms == 100_000
        statements = await (await story.operations()).why()
        assert statements[0].code == "slow"
        assert "far longer than the previous one (100.0 s)" in statements[0].text

    play(tell)


@BOTH
@pytest.mark.parametrize("every", [1, 10])
def test_a_job_may_always_take_longer_than_its_interval(play, at_least_once, every):
    async def tell(story):
        await story.start("a", takes(200, 200, 280), every=every, at_least_once=at_least_once)
        for at_s in range(every + 210, every + 680, 30):
            job = await story.job(at_s)
            assert (job.outcome, job.overdue, job.slow) == ("running", False, False)
            assert story.gauge.slow_time > at_s
        await becomes_slow(story, every + 680 + 420)

    play(tell)


@BOTH
def test_a_frequent_job_that_hangs_is_reported(play, at_least_once):
    """With `at_least_once`, the start of such a run isn't stored, so listings can't know that it is running."""

    async def tell(story):
        await story.start("a", takes(0, 0, 0), every=1, at_least_once=at_least_once)
        job = await story.job(70)
        assert (job.overdue, job.slow) == (at_least_once, not at_least_once)
        assert story.gauge.slow_time == pytest.approx(64.5, abs=1)

    play(tell)


def test_a_run_that_has_failed_is_not_compared_with_the_next(play):
    async def tell(story):
        await story.start("a", takes(5, -1), at=times(10, 20, 30, 630))
        assert (await becomes_slow(story, 690)).previous_duration_ms is None

    play(tell)


@BOTH
def test_the_time_without_a_leader_does_not_make_a_run_slow(play, at_least_once):
    async def tell(story):
        _, task = await story.start("a", takes(30), every=100, at_least_once=at_least_once)
        await story.job(150)
        await stop(task)
        await asyncio.sleep(590 - story.now_s)
        await story.start("b", hangs, every=100, at_least_once=at_least_once)
        await becomes_slow(story, 680)

    play(tell)


def test_new_attempts_do_not_postpone_the_warning(play):
    async def tell(story):
        await story.start("a", takes(-70, -70, -70), every=100, at_least_once=True)
        await becomes_slow(story, 260)
        job = await story.job(330)
        assert (job.last_run_ms, job.error, job.slow) == (300_000, "KeyError", True)
        assert story.gauge.slow_time == pytest.approx(260)

    play(tell)
