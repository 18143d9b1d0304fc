"""How renewals and other calls share connections, in virtual time."""

import asyncio
from contextlib import suppress
from itertools import count

import pytest

from incumbent.errors import EngineUnavailable
from incumbent.net import shared_connections
from incumbent.net.pool import ConnectionPool
from incumbent.net.shared_connections import SPARE_S, WAIT_S_MAX, SharedConnections
from tests.sim.loop import simulate


class Server:
    queue_s = 0  # before a refusal

    def __init__(self, limit=100):
        self.limit, self.open, self._numbers = limit, set(), count(1)
        calls, reserved = (
            ConnectionPool(
                self._connect, is_usable=self.open.__contains__, close=self.open.discard, idle_max=size
            )
            for size in (4, 1)
        )
        self.connections = SharedConnections(calls, reserved)

    async def call(self, takes_s=0.01, *, urgent=False):
        """Returns how long it waited for its connection."""
        began_s = now_s()
        connection = await self.connections.take(urgent=urgent)
        waited_s = now_s() - began_s
        await asyncio.sleep(takes_s)
        self.connections.give_back(connection)
        return waited_s

    async def keep_calling(self, seconds, takes_s=0.01):
        until_s = now_s() + seconds
        while now_s() < until_s:
            await self.call(takes_s)

    async def _connect(self):
        await asyncio.sleep(0.005)
        if len(self.open) >= self.limit:
            await asyncio.sleep(self.queue_s)
            raise EngineUnavailable("too many connections")
        self.open.add(number := next(self._numbers))
        return number


def now_s():
    return asyncio.get_running_loop().time()


def test_calls_that_overlap_briefly_share_a_connection():
    async def story(_):
        server = Server()
        for _ in range(20):
            await asyncio.gather(server.call(0.05), server.call(0.05), server.call(0.05), asyncio.sleep(1.1))
        assert server.open == {1}

    simulate(story)


@pytest.mark.parametrize("callers", [2, 4])
def test_steady_callers_get_a_connection_each_until_they_stop(callers):
    async def story(_):
        server = Server()
        await asyncio.gather(*(server.keep_calling(1, 0.05) for _ in range(callers)))
        assert len(server.open) == callers
        await server.keep_calling(SPARE_S + 1)
        assert len(server.open) == 1

    simulate(story)


def test_a_long_burst_with_short_gaps_keeps_its_connections_but_routine_calls_do_not():
    async def story(_):
        server = Server()
        until_s = now_s() + 4 * SPARE_S
        while now_s() < until_s:
            await asyncio.gather(*(server.call(0.05) for _ in range(4)))
        assert server.open == {1, 2, 3, 4}
        while now_s() < until_s + SPARE_S + 2:
            await asyncio.gather(server.call(0.05), server.call(0.05), server.call(0.05), asyncio.sleep(1.1))
        assert len(server.open) == 1

    simulate(story)


def test_a_call_that_hangs_delays_others_briefly_and_renewals_not_at_all():
    async def story(_):
        server = Server()
        await server.call(urgent=True)
        _, waited_s, renewal_s = await asyncio.gather(server.call(5), server.call(), server.call(urgent=True))
        assert waited_s < WAIT_S_MAX + 0.01
        assert renewal_s == 0

    simulate(story)


@pytest.mark.parametrize("first", ["call", "renewal"])
def test_on_one_connection_a_renewal_waits_for_one_call_at_most(first, caplog):
    async def story(_):
        async def renew():
            for _ in range(20):
                await asyncio.sleep(0.503)
                assert await server.call(urgent=True) < 0.02

        server = Server(limit=1)
        await server.call(urgent=first == "renewal")
        await asyncio.gather(renew(), *(server.keep_calling(11) for _ in range(4)))

    simulate(story)
    assert [each.args for each in caplog.records if each.name == shared_connections.logger.name] == [
        ("too many connections",)
    ]


def test_a_renewal_does_not_wait_long_for_a_dead_connection_during_an_outage():
    async def story(_):
        server = Server(limit=1)
        hanging = asyncio.create_task(server.call(5))
        await asyncio.sleep(0.1)
        with pytest.raises(EngineUnavailable):
            async with asyncio.timeout(WAIT_S_MAX + 0.01):
                await server.call(urgent=True)
        server.limit = 2
        assert await server.call(urgent=True) < 0.01
        await hanging

    simulate(story)


def test_without_any_connection_the_refusal_is_raised_immediately():
    async def story(_):
        server = Server(limit=0)
        async with asyncio.timeout(0.1):
            errors = await asyncio.gather(*(server.call() for _ in range(4)), return_exceptions=True)
        assert all(isinstance(error, EngineUnavailable) for error in errors)

    simulate(story)


def test_a_renewal_borrows_a_connection_if_a_pool_lets_new_ones_wait():
    async def story(_):
        server = Server(limit=1)
        server.queue_s = 60
        await server.call()
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(server.call(urgent=True), 1.6)
        assert await server.call(urgent=True) == 0

    simulate(story)


def test_after_a_timeout_a_call_borrows_only_once_a_renewal_has_had_a_response():
    async def story(_):
        server = Server(limit=1)
        server.queue_s = 5
        await server.call(urgent=True)
        await asyncio.sleep(1)
        for _ in range(2):
            with pytest.raises(EngineUnavailable):
                await server.call()
        await server.call(urgent=True)
        assert await server.call() == 0

    simulate(story)


def test_after_a_renewal_has_waited_in_vain_its_next_attempt_goes_first():
    async def story(_):
        async def block():
            while True:
                with suppress(EngineUnavailable):
                    await server.call(1.7)

        server = Server(limit=1)
        await server.call(urgent=True)
        blocking = asyncio.create_task(block())
        await asyncio.sleep(0.05)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(server.call(urgent=True), 1.6)
        await asyncio.sleep(0.2)
        assert await server.call(urgent=True) == 0
        blocking.cancel()

    simulate(story)


def test_a_renewal_takes_back_its_connection_from_slow_calls_while_no_other_opens():
    async def story(_):
        server = Server(limit=1)
        await server.call(urgent=True)
        calling = asyncio.create_task(server.keep_calling(60, takes_s=2))
        await asyncio.sleep(1)
        server.queue_s = 30
        for _ in range(3):
            assert await server.call(2, urgent=True) <= 2
            await asyncio.sleep(0.5)
        calling.cancel()

    simulate(story)
