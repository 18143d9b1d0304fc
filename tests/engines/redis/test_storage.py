"""What the Redis engine keeps after many names were used, and how it copes with many calls at once."""

import asyncio
import os
import secrets
from collections.abc import Iterator
from pathlib import Path

import pytest

from incumbent.engines.api import Claimed
from incumbent.engines.redis import scripts
from incumbent.engines.redis.engine import RedisEngine
from incumbent.engines.redis.pool import IN_FLIGHT_MAX
from incumbent.errors import EngineUnavailable, NotAllowed
from tests.engines.leading import lead, opened
from tests.engines.redis.test_restarts import expire
from tests.releases import workloads
from tests.releases.processes import until, worker
from tests.releases.trees import PREVIOUS, released_env
from tests.servers.redis import Redis, redis
from tests.servers.wallclock import WallClock

pytestmark = pytest.mark.slow
NAMES = int(os.environ.get("INCUMBENT_TEST_NAMES", "1500"))


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Redis]:
    with redis(tmp_path_factory.mktemp("redis"), persistent=False) as server:
        yield server


@pytest.fixture
def url(server: Redis) -> str:
    server.ask("FLUSHALL")
    return f"{server.url()}?accept=advisory&timeout=30"


def stored(server: Redis) -> dict[str, int]:
    """The number of entries in each key."""
    return {
        key.decode().removeprefix("{incumbent}"): int(
            server.ask("HLEN" if server.ask("TYPE", key) == b"hash" else "ZCARD", key)
        )
        for key in server.ask("KEYS", "*")
    }


async def turn(engine: RedisEngine, session, group: str) -> int:
    member, answer = await engine.stand(session, group, "r", b"")
    assert isinstance(answer, Claimed)
    await engine.leave(member)
    return answer.token


async def test_a_burst_of_names_completes_and_leaves_a_fixed_amount(
    server: Redis, engine: RedisEngine
) -> None:
    session = await engine.open_session(600.0, secrets.token_hex(16))
    sizes, highest = [], 0
    for names in (range(2 * scripts.MARKS_MAX), range(NAMES)):
        tokens = await asyncio.gather(*(turn(engine, session, f"order-{name}") for name in names))
        assert min(tokens) > highest  # different names may share a token: both come from the clock
        highest = max(tokens)
        await until(lambda: turn_and_count(server, engine, session))
        sizes.append(sum(stored(server).values()))
    assert sizes[0] == sizes[1] < 2 * scripts.MARKS_MAX + 20


async def turn_and_count(server: Redis, engine: RedisEngine, session) -> bool:
    """Whether only the session and the metadata are left, once another join has swept."""
    await turn(engine, session, "sweeper")
    return len(stored(server)) == 2


async def test_groups_of_an_expired_session_are_swept_by_other_joins(
    server: Redis, engine: RedisEngine
) -> None:
    living, kept = await lead(engine, "kept", ttl=600.0)
    dead = await engine.open_session(600.0, secrets.token_hex(16))
    for name in range(20):
        await engine.stand(dead, f"order-{name}", "r", b"")
    (key,) = (key for key in server.ask("KEYS", "*}s:*") if server.ask("HEXISTS", key, "g:order-0") == b"1")
    for group in server.ask("ZRANGE", "{incumbent}due", "0", "-1"):  # as if the TTL had passed
        server.ask("ZINCRBY", "{incumbent}due", "-600000", group)
    expire(server, key)

    async def is_swept() -> bool:
        await turn(engine, living, "sweeper")
        return not any("order" in key for key in stored(server))

    await until(is_swept)
    assert await engine.claim(kept.member) == kept


async def test_a_delayed_join_stays_void_after_its_mark_was_evicted(
    server: Redis, engine: RedisEngine
) -> None:
    """P2: nobody would claim for its member."""
    session = await engine.open_session(600.0, secrets.token_hex(16))
    (key,) = server.ask("KEYS", "*}s:*")
    since = engine._recovery.revision
    await turn(engine, session, "g")
    await asyncio.gather(*(turn(engine, session, f"{name}") for name in range(scripts.MARKS_MAX)))
    assert server.ask("HEXISTS", key, "l:g") == b"0"
    _, answer = await engine._calls.run(scripts.JOIN, key.decode().partition(":")[2], "g", b"", since)
    assert answer == [b"left"]
    await turn(engine, session, "g")


async def test_tokens_of_a_deleted_group_rise_after_the_clock_went_back(tmp_path: Path) -> None:
    """P46: and a token that is ahead of the clock stays stored, for releases that ignore the floor."""
    clock = WallClock(tmp_path)
    with redis(tmp_path, persistent=False) as server:
        server.kill()
        server.environment = clock.environment
        server.start()
        async with opened(f"{server.url()}?timeout=30") as engine:
            session = await engine.open_session(3600.0, secrets.token_hex(16))
            first = await turn(engine, session, "g")
            assert await engine.prune_group("g", {})
            assert "g:g" not in stored(server)
            clock.step(-3600)
            await until(lambda: int(server.ask("TIME")[0]) < first // 10**6 - 1000)
            second = await turn(engine, session, "g")
            assert second > first
            assert int(server.ask("HGET", "{incumbent}g:g", "last")) == second


@pytest.mark.long
async def test_the_previous_release_shares_a_name_and_its_remains_are_pruned(server: Redis, url: str) -> None:
    group = workloads.ELECTION
    async with opened(url) as engine, worker(released_env(PREVIOUS)) as call:
        session = await engine.open_session(600.0, secrets.token_hex(16))
        tokens = [await turn(engine, session, group)]
        for _ in range(2):
            tokens.append(await call(workloads.lead_once, url, "old"))
            tokens.append(await turn(engine, session, group))
            (found,) = [each async for page in engine.list_groups() for each in page]
            versions = {name: (await engine.read_cell(group, name)).version for name in found.cells}
            assert await engine.prune_group(found.name, versions)
            assert len(stored(server)) == 2
    assert tokens == sorted(set(tokens))


async def test_listing_needs_one_more_right_and_omits_unreadable_groups(
    server: Redis, engine: RedisEngine, url: str
) -> None:
    for group in ("open[1]*", "open1", "closed"):
        await lead(engine, group)
    rights = ("~{incumbent}meta", "~{incumbent}?:open*", "+evalsha", "+eval", "+hmget", "+hgetall")
    server.ask("ACL", "SETUSER", "viewer", "on", "nopass", *rights)
    async with opened(f"{url}&username=viewer") as viewer:
        with pytest.raises(NotAllowed, match=r"\+scan"):
            await anext(viewer.list_groups())
        server.ask("ACL", "SETUSER", "viewer", "+scan")
        for prefix, names in (("", {"open[1]*", "open1"}), ("open[1]", {"open[1]*"}), ("*", set())):
            assert {each.name async for page in viewer.list_groups(prefix) for each in page} == names


async def test_a_renewal_overtakes_calls_that_are_stuck(engine: RedisEngine) -> None:
    session, _ = await lead(engine)
    (link,) = engine._calls._idle
    link._wire._transport.pause_reading()
    calls = asyncio.gather(*(engine.roster("g") for _ in range(2 * IN_FLIGHT_MAX)))
    await engine.renew(session)
    assert not calls.done()
    link._wire._transport.resume_reading()
    assert all(len(roster.members) == 1 for roster in await calls)


async def test_all_queued_calls_fail_with_the_first_timeout(engine: RedisEngine) -> None:
    """Those that were not sent yet would succeed on a new connection."""
    (link,) = engine._calls._idle
    link._wire._transport.pause_reading()
    link._wire._timeout_s = 0.05
    link._wire._timer.cancel()
    link._wire._timer = None
    calls = (engine.roster("g") for _ in range(2 * IN_FLIGHT_MAX))
    assert {type(each) for each in await asyncio.gather(*calls, return_exceptions=True)} == {
        EngineUnavailable
    }
    await engine.roster("g")


async def test_a_cancelled_call_does_not_shift_the_answers_of_others(engine: RedisEngine) -> None:
    await lead(engine, "one")
    calls = [asyncio.ensure_future(engine.roster(group)) for group in ("none", "one", "none")]
    await asyncio.sleep(0)
    calls[0].cancel()
    assert [len((await call).members) for call in calls[1:]] == [1, 0]


async def test_many_watches_notice_a_group_that_came_and_went(engine: RedisEngine) -> None:
    session = await engine.open_session(600.0, secrets.token_hex(16))

    async def watched(group: str) -> None:
        watch = engine.watch(group, (await engine.roster(group)).cursor)
        await turn(engine, session, group)  # the group is absent before and after
        await anext(watch)
        await watch.aclose()

    async with asyncio.timeout(60):
        await asyncio.gather(*(watched(f"order-{name}") for name in range(NAMES // 3)))
