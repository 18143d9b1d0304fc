"""A full Redis evicts keys: sessions survive `volatile-*` policies, and `allkeys-*` ones are rejected."""

import asyncio
from contextlib import suppress

import pytest

from incumbent.engines import registry
from incumbent.engines.api import Claimed, Waiting
from incumbent.engines.examination import Severity
from incumbent.errors import SessionGone, Unsupported
from tests.engines.leading import lead, opened
from tests.engines.redis.test_restarts import META, expire, restart
from tests.releases import holders
from tests.releases.processes import worker
from tests.releases.trees import PREVIOUS, released_env
from tests.servers.redis import RedisError, redis

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with redis(tmp_path_factory.mktemp("redis"), persistent=False) as server:
        yield server


@pytest.fixture
def url(server):
    configure(server, "noeviction", "0")
    server.ask("FLUSHALL")
    return server.url()


def configure(server, policy, limit):
    server.ask("CONFIG", "SET", "maxmemory-policy", policy)
    server.ask("CONFIG", "SET", "maxmemory", limit)


def evict(server, policy="volatile-lru", *, stays_full=False):
    configure(server, policy, "1")
    with suppress(RedisError):
        server.ask("SET", "backlog", "")
    assert server.ask("KEYS", "*}s:*") == []
    if not stays_full:
        configure(server, policy, "0")


@pytest.mark.parametrize("policy", ["volatile-lru", "volatile-lfu", "volatile-random", "volatile-ttl"])
async def test_a_holder_keeps_its_lock_while_the_server_stays_full(server, engine, policy):
    session, claimed = await lead(engine)
    member, _ = await engine.stand(await engine.open_session(60, "heir"), "g", "r", b"")
    evict(server, policy, stays_full=True)
    for _ in range(2):
        assert isinstance(await engine.claim(member), Waiting)
        await engine.renew(session)
        assert await engine.claim(claimed.member) == claimed
    assert await engine.leave(claimed.member)
    assert isinstance(await engine.claim(member), Claimed)


@pytest.mark.parametrize("first", ["renew", "claim", "stand", "roster", "prune", "leave_others"])
async def test_an_eviction_keeps_the_queue_whichever_call_comes_first(server, engine, url, first):
    session, claimed = await lead(engine)
    heir = await engine.open_session(60, "heir")
    member, waiting = await engine.stand(heir, "g", "r", b"")
    evict(server)
    await {
        "renew": lambda: engine.renew(session),
        "claim": lambda: engine.claim(member),
        "stand": lambda: engine.stand(heir, "g", "r", b""),
        "roster": lambda: engine.roster("g"),
        "prune": lambda: engine.prune_group("g", {}),
        "leave_others": lambda: engine.leave_others(session, ["g"]),
    }[first]()
    assert type((await engine.claim(member)).cursor) is type(waiting.cursor)  # it is still woken alone
    assert await engine.claim(claimed.member) == claimed
    evict(server)
    assert await engine.end_session(session.ref)
    assert isinstance(await engine.claim(member), Claimed)


async def test_a_sweep_keeps_a_session_that_was_evicted_alone(server, engine):
    _, claimed = await lead(engine)
    evict(server)
    server.ask("HINCRBY", META, "swept", "-61000")
    await lead(engine, "other")
    assert await engine.claim(claimed.member) == claimed


async def test_an_eviction_neither_extends_a_session_nor_shortens_a_renewed_one(server, engine):
    session, _ = await lead(engine, ttl=600)
    (key,) = server.ask("KEYS", "*}s:*")
    for time_left_s in (100, 600):
        expire(server, key, left_s=100)
        if time_left_s == 600:
            await engine.renew(session)
        evict(server)
        (entry,) = (await engine.roster("g")).members
        assert entry.expires_in is None
        assert int(server.ask("TTL", key)) == pytest.approx(time_left_s, abs=30)


async def test_an_evicted_session_still_expires(server, engine):
    session, _ = await lead(engine, ttl=1)
    evict(server)
    await asyncio.sleep(1)
    await lead(engine)
    with pytest.raises(SessionGone):
        await engine.renew(session)


async def test_a_session_that_was_revived_survives_an_eviction(tmp_path):
    with redis(tmp_path, persistent=False) as server:
        async with opened(server.url()) as engine:
            await lead(engine)
            await restart(server)
            assert len((await engine.roster("g")).members) == 1
            evict(server)
            assert len((await engine.roster("g")).members) == 1


async def test_a_user_without_info_survives_an_eviction(server, url):
    server.ask("ACL", "SETUSER", "blind", "on", "nopass", "~*", "&*", "+@all", "-info")
    async with opened(f"{url}?username=blind") as engine:
        _, claimed = await lead(engine)
        evict(server)
        assert await engine.claim(claimed.member) == claimed


@pytest.mark.parametrize("policy", ["allkeys-lru", "allkeys-lfu", "allkeys-random"])
async def test_a_server_that_can_evict_any_key_needs_accept_advisory(server, url, policy):
    async def severities(url):
        findings = (await registry.examine(url)).findings
        return [each.severity for each in findings if each.code == "redis-evicts"]

    server.ask("ACL", "SETUSER", "managed", "on", "nopass", "~*", "&*", "+@all", "-config")
    url += "?username=managed"
    configure(server, policy, "100mb")
    async with opened(url) as engine, opened(f"{url}&accept=advisory") as advisory:
        with pytest.raises(Unsupported, match=f"{policy}.*maxmemory-policy.*accept=advisory"):
            await lead(engine)
        assert server.ask("KEYS", "*") == []
        await lead(advisory)
        assert await severities(url) == [Severity.FAULT]
        for harmless in ((policy, "0"), ("volatile-lru", "100mb")):
            configure(server, *harmless)
            await lead(engine, harmless[0])
            assert await severities(url) == []


@pytest.mark.long
async def test_the_previous_release_shares_a_queue_with_a_session_that_was_restored(server, engine, url):
    _, claimed = await lead(engine)
    evict(server)
    await engine.roster("g")
    async with worker(released_env(PREVIOUS)) as call:
        await call(holders.hold, url, "g", 60)
        await call(holders.renew)
        assert len((await engine.roster("g")).members) == 2
        assert await engine.claim(claimed.member) == claimed
        assert await engine.leave(claimed.member)
        await call(holders.renew)
        member, waiting = await engine.stand(await engine.open_session(60, "heir"), "g", "r", b"")
        assert isinstance(waiting, Waiting)
        assert (await engine.roster("g")).members[-1].id == member.id
