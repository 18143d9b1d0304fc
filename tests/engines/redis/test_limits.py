"""A process with very many locks doesn't block the Redis server or flood its subscribers when it ends."""

import asyncio
import re
import secrets
from collections.abc import Iterator
from pathlib import Path

import pytest

from incumbent.engines.api import Claimed
from incumbent.engines.redis.engine import RedisEngine
from incumbent.engines.redis.scripts import DROPPED_MAX
from incumbent.errors import WatchLost
from tests.engines.peak import killed_at_the_peak
from tests.servers.redis import Redis, redis

pytestmark = pytest.mark.slow


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Redis]:
    with redis(tmp_path, persistent=False) as server:
        yield server


@pytest.fixture
def url(server: Redis) -> str:
    return f"{server.url()}?accept=advisory&timeout=60"


async def test_the_end_of_a_large_session_is_bounded_and_frees_every_group(
    server: Redis, engine: RedisEngine
) -> None:
    session, heir = [await engine.open_session(600.0, secrets.token_hex(16)) for _ in range(2)]
    groups = [str(number) for number in range(DROPPED_MAX + 10)]
    await asyncio.gather(*(engine.join(session, group, "r", b"") for group in groups))
    changes = engine.watch_groups()
    await anext(changes)
    server.ask("CONFIG", "RESETSTAT")
    assert await engine.end_session(session.ref)
    assert b"cmdstat_publish:calls=%d," % (DROPPED_MAX + 1) in server.ask("INFO", "commandstats")
    with pytest.raises(WatchLost):  # so that every watch looks again
        async with asyncio.timeout(30):
            async for _ in changes:
                pass
    left = server.ask("KEYS", "{incumbent}m:*")
    assert len(left) == 10
    for key in left:
        _, answer = await engine.stand(heir, key.decode().partition(":")[2], "r", b"")
        assert isinstance(answer, Claimed)


@pytest.mark.long
@pytest.mark.peak
@pytest.mark.linux
@pytest.mark.timeout(600)
async def test_a_process_with_very_many_locks_is_killed(server: Redis, url: str) -> None:
    await killed_at_the_peak(url, requested=10_000, held=10_000)
    assert not re.search(r"Slow script|output buffer", (server.data().parent / "primary.log").read_text())
