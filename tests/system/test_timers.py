"""Shared timers behave like the event loop's own."""

import asyncio
from contextvars import ContextVar
from functools import partial

import pytest

from incumbent.system.timers import Timeout, Timers
from tests.sim.loop import simulate

WHO = ContextVar("who", default="")


def test_each_callback_runs_after_its_own_delay_without_the_callers_context():
    async def story(_):
        loop, timers, fired = asyncio.get_running_loop(), Timers(10), []
        began = loop.time()
        callbacks = {
            name: partial(lambda name: fired.append((name + WHO.get(), loop.time() - began)), name)
            for name in "abcd"
        }
        for name in "abc":
            WHO.set(name)
            timers.set(callbacks[name])
            await asyncio.sleep(3)
        timers.cancel(callbacks["a"])
        await asyncio.sleep(21)
        WHO.set("d")
        timers.set(callbacks["d"])  # after the shared timer has stopped
        await asyncio.sleep(30)
        assert fired == [("b", pytest.approx(13)), ("c", pytest.approx(16)), ("d", pytest.approx(40))]

    simulate(story, seed=1)


async def test_a_failing_callback_is_reported_and_does_not_stop_the_others():
    errors, timers, fired = [], Timers(0), asyncio.Event()
    asyncio.get_running_loop().set_exception_handler(lambda _, context: errors.append(context["exception"]))
    timers.set(lambda: 1 / 0)
    timers.set(fired.set)
    await fired.wait()
    assert [type(error) for error in errors] == [ZeroDivisionError]


async def sleep_within(timers, seconds):
    with Timeout(timers):
        await asyncio.sleep(seconds)


def test_a_timeout_ends_only_the_block_that_outlasts_it():
    async def story(_):
        timers = Timers(10)
        await sleep_within(timers, 9)
        await sleep_within(timers, 9)
        with pytest.raises(TimeoutError):
            await sleep_within(timers, 11)
        assert asyncio.current_task().cancelling() == 0
        await asyncio.sleep(30)

    simulate(story, seed=1)


def test_a_cancellation_together_with_the_timeout_stays_a_cancellation():
    async def story(_):
        timers = Timers(10)
        task = asyncio.create_task(sleep_within(timers, 60))
        await asyncio.sleep(0)
        timers.set(task.cancel)
        await asyncio.wait([task])
        assert task.cancelled()

    simulate(story, seed=1)
