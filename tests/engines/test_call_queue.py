"""The queue in front of an engine's calls."""

import asyncio

import pytest

from incumbent.engines import call_queue
from incumbent.engines.call_queue import CallQueue
from incumbent.errors import EngineUnavailable, OutcomeUnknown, Overloaded


class Calls:
    """Calls that stay in flight until the test responds to them."""

    def __init__(self, size: int, count: int) -> None:
        self.queue = CallQueue(size)
        self.sent: list[int] = []
        self.responses = [asyncio.get_running_loop().create_future() for _ in range(count)]
        self.tasks = [asyncio.create_task(self._call(number)) for number in range(count)]

    async def _call(self, number: int) -> None:
        async with self.queue.turn():
            self.sent.append(number)
            await self.responses[number]

    async def outcomes(self) -> list[type]:
        for response in self.responses:
            if not response.done():
                response.set_result(None)
        found = await asyncio.gather(*self.tasks, return_exceptions=True)
        assert self.queue.in_flight == 0
        return [type(each) for each in found]


async def test_calls_are_sent_in_order_and_only_so_many_at_once() -> None:
    calls = Calls(2, 5)
    await asyncio.sleep(0)
    assert calls.sent == [0, 1]
    assert await calls.outcomes() == [type(None)] * 5
    assert calls.sent == [0, 1, 2, 3, 4]


async def test_waiting_calls_fail_unsent_when_the_server_is_silent() -> None:
    calls = Calls(1, 3)
    await asyncio.sleep(0)
    calls.responses[0].set_exception(OutcomeUnknown("no response"))
    assert await calls.outcomes() == [OutcomeUnknown, EngineUnavailable, EngineUnavailable]
    assert calls.sent == [0]


async def test_one_failure_among_responses_fails_no_other_call() -> None:
    calls = Calls(2, 5)
    await asyncio.sleep(0)
    calls.responses[1].set_result(None)
    calls.responses[0].set_exception(OutcomeUnknown("no response"))
    assert await calls.outcomes() == [OutcomeUnknown, *[type(None)] * 4]


async def test_cancelled_calls_give_up_their_turn() -> None:
    calls = Calls(1, 4)
    await asyncio.sleep(0)
    calls.tasks[2].cancel()
    calls.responses[0].set_result(None)
    await asyncio.sleep(0)
    calls.tasks[1].cancel()  # it has been given its turn, but has not run yet
    assert await calls.outcomes() == [type(None), asyncio.CancelledError, asyncio.CancelledError, type(None)]
    assert calls.sent == [0, 3]


async def test_the_queue_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(call_queue, "WAITING_MAX", 1)
    calls = Calls(1, 3)
    await asyncio.sleep(0)
    assert await calls.outcomes() == [type(None), type(None), Overloaded]
