"""A short and a long lease share a connection for renewals, on the engines that reserve one."""

import asyncio
import secrets
import socket

import pytest

from tests.engines.leading import opened
from tests.engines.topologies.balancer import balancer
from tests.net.ports import free_addresses
from tests.servers import mysql, postgres, redis

pytestmark = [pytest.mark.slow, pytest.mark.linux]


@pytest.fixture(params=["postgresql", "mysql", "redis"])
async def leases(request, tmp_path):
    start = {
        "postgresql": lambda: postgres.postgres(fsync="off"),
        "mysql": mysql.mysql,
        "redis": lambda: redis.redis(tmp_path, persistent=False),
    }[request.param]
    with start() as server, balancer(server.addresses["primary"]) as front:
        url = server.url().replace("{}:{}".format(*front.server), front.host)
        async with opened(url, timeout=60) as engine:
            short, long = [await engine.open_session(ttl, secrets.token_hex(16)) for ttl in (300, 600)]
            await engine.renew(long)
            yield server, front, engine, short, long


async def give_up(renewal):
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(renewal, 0.3)


async def test_a_short_lease_that_gives_up_leaves_the_connection_to_the_long_one(leases):
    server, front, engine, short, long = leases
    with socket.create_server(("127.0.0.1", 0)) as silent:
        front.server = silent.getsockname()  # logging in again would take too long
        server.stop()
        try:
            for _ in range(3):
                await give_up(engine.renew(short))
        finally:
            server.go_on()
        await asyncio.wait_for(engine.renew(long), 20)


@pytest.mark.parametrize("hangs", ["short", "long"])
async def test_a_short_lease_renews_on_a_new_connection_while_the_shared_one_hangs(leases, hangs):
    _, front, engine, short, long = leases
    front.forget()
    waiting = asyncio.ensure_future(engine.renew(long) if hangs == "long" else asyncio.sleep(60))
    await asyncio.sleep(0.1)
    await give_up(engine.renew(short))
    for _ in range(3):
        await asyncio.wait_for(engine.renew(short), 20)
    async with asyncio.timeout(20):
        while front._connections:  # each was closed after its renewal
            await asyncio.sleep(0.05)
    waiting.cancel()
    await asyncio.wait([waiting])


async def test_a_short_lease_returns_to_the_shared_connection_after_a_stall(leases):
    server, front, engine, short, _ = leases
    server.stop()
    try:
        await give_up(engine.renew(short))
    finally:
        server.go_on()
    await asyncio.gather(*engine._lanes._tasks)
    front.server = free_addresses("closed")["closed"]  # like a server that is full
    for _ in range(3):
        await engine.renew(short)
