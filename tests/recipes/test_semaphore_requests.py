"""The requests that a real server receives for a semaphore of a `Client`."""

import asyncio

import pytest

import incumbent
from tests.engines.redis.test_busy_locks import NEVER_S, calls, stand, url_of
from tests.servers.redis import redis

USES = 20


@pytest.mark.slow
async def test_a_use_beside_ten_holders_takes_four_requests(tmp_path, monkeypatch):
    # On a slow machine these timers would add to the count.
    for name in (
        "recipes.semaphore.AGREED_S",
        "leadership.campaign.monitor.LOOK_AGAIN_S_MIN",
        "leadership.campaign.leader_policy.PUBLISH_START_S",
    ):
        monkeypatch.setattr(f"incumbent.{name}", NEVER_S)

    def count_requests(server):
        with incumbent.Client(url_of(server), ttl=NEVER_S, guardian=False) as client:
            with client.semaphore("s", 64):
                pass
            before = calls(server)
            for _ in range(USES):
                with client.semaphore("s", 64) as slot:
                    assert slot.number >= 10
            return calls(server) - before

    with redis(tmp_path, persistent=False) as server:
        async with incumbent.connect(url_of(server), guardian=False) as others:
            for number in range(10):
                await stand(others.engine, f"semaphore/s/{number}")
            assert await asyncio.to_thread(count_requests, server) // USES == 4
