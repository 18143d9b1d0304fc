"""Which connections the pool reuses, and when it closes them."""

import asyncio
from typing import Any

from incumbent.net.pool import IDLE_S_MAX, ConnectionPool


async def connect() -> asyncio.Event:
    """A connection is an event that is set when it is closed."""
    return asyncio.Event()


def make_pool(**options: Any) -> ConnectionPool[asyncio.Event]:
    return ConnectionPool(connect, is_usable=lambda one: not one.is_set(), close=asyncio.Event.set, **options)


async def test_the_newest_usable_connection_is_reused_and_spare_ones_are_closed() -> None:
    pool = make_pool(idle_max=3)
    oldest, usable, broken, spare = taken = [await pool.take() for _ in range(4)]
    for connection in taken:
        pool.give_back(connection)
    assert spare.is_set()
    broken.set()
    assert await pool.take() is usable
    assert list(pool) == [oldest]
    pool.close()
    assert oldest.is_set()
    assert not usable.is_set()
    pool.give_back(usable)
    assert usable.is_set()


async def test_a_discarded_connection_takes_the_idle_ones_with_it() -> None:
    pool = make_pool(idle_max=3)
    failed, busy, idle = [await pool.take() for _ in range(3)]
    pool.give_back(idle)
    pool.discard(failed)
    assert (failed.is_set(), busy.is_set(), idle.is_set()) == (True, False, True)
    assert pool.take_idle() is None
    pool.close()


async def test_a_connection_expires_during_a_suspend() -> None:
    pool = make_pool(idle_max=1)
    pool.give_back(old := await pool.take())
    later_ns = pool._now_ns() + int((IDLE_S_MAX + 1) * 1e9)
    pool._now_ns = lambda: later_ns
    assert await pool.take() is not old
    assert old.is_set()
    pool.close()


async def test_idle_connections_are_closed_without_another_request() -> None:
    pool = make_pool(idle_max=1, idle_s=0.001)
    for _ in range(2):
        pool.give_back(connection := await pool.take())
        await asyncio.wait_for(connection.wait(), 30)
        assert list(pool) == []
