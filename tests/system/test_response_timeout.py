"""Timeouts that don't count this process's stalls, in simulated time."""

import asyncio

import pytest

from incumbent.system.response_timeout import TICKS, ResponseTimeout
from tests.sim.loop import simulate


@pytest.mark.parametrize("restart_s", [0, 2.1])
def test_a_timeout_on_an_idle_loop_is_exact(restart_s):
    async def main(_):
        now_s = asyncio.get_running_loop().time
        began_s = now_s()

        async def wait():
            async with ResponseTimeout(3) as limit:
                await asyncio.sleep(restart_s)
                limit.timer.restart()
                await asyncio.sleep(99)

        with pytest.raises(TimeoutError):
            await wait()
        assert now_s() - began_s == pytest.approx(3 + restart_s, abs=1e-3)

    simulate(main)


def test_a_timeout_on_a_busy_loop_allows_a_bounded_number_of_turns():
    async def main(sim):
        async def request(turns):
            async with ResponseTimeout(1):
                for _ in range(turns):
                    sim.clock.advance(1)
                    await asyncio.sleep(0)

        await request(TICKS)
        with pytest.raises(TimeoutError):
            await request(3 * TICKS)

    simulate(main)


def test_a_request_whose_time_a_stall_has_used_up_still_gets_a_prompt_response():
    async def main(_):
        async def request(response_s):
            async with ResponseTimeout(-1):
                await asyncio.sleep(response_s)

        await request(0.02)
        with pytest.raises(TimeoutError):
            await request(0.2)

    simulate(main)
