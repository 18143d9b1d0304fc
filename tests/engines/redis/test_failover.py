"""After a failover, the Redis engine starts no term while a lease that the new primary lacks may still be valid."""

import asyncio
import secrets
from collections.abc import Iterator
from pathlib import Path

import pytest

from incumbent.engines import registry
from incumbent.engines.api import CellWrite, Claimed, Waiting
from incumbent.engines.redis import sentinels
from incumbent.engines.redis.engine import RedisEngine
from incumbent.engines.redis.replicas import CHECK_EVERY_S, DOUBT_S, ReplicaCount
from incumbent.engines.redis.rights import needed
from incumbent.engines.redis.scripts import FAILOVER_MARGIN_MS
from incumbent.engines.redis.settings import RedisSettings
from incumbent.errors import EngineUnavailable, IncarnationChanged, WatchLost
from incumbent.net.address import Address
from tests.engines.leading import lead, opened
from tests.engines.redis.test_restarts import expire
from tests.servers.redis import PRIMARY, REPLICA, Redis, redis
from tests.servers.sentinels import until

pytestmark = pytest.mark.slow
META = "{incumbent}meta"
WAITS = "New terms start in"


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Redis]:
    with redis(tmp_path, "--repl-diskless-sync-delay", "0", persistent=False, replica=True) as server:
        yield server


@pytest.fixture
def url(server: Redis) -> str:
    return f"{server.url()}?timeout=30"


def move_name(engine: RedisEngine, address: Address) -> None:
    """New connections lead there, and open ones stay."""
    engine._calls.servers._named = (address,)


def promote(server: Redis) -> None:
    server.promote()
    until(lambda: b"connected_slaves:0" in server.ask("INFO", "replication"))


async def test_a_newcomer_waits_for_the_longest_lease_that_may_be_lost(
    server: Redis, engine: RedisEngine
) -> None:
    """P46: the replica has the holder's session, but not its lock."""
    session = await engine.open_session(200.0, secrets.token_hex(16), release_delay=100.0)
    server.stop_replication()
    _, before = await engine.stand(session, "g", "r", b"")
    server.promote()
    async with opened(server.url(REPLICA)) as newcomer:
        began_ms = int(server.ask("TIME", name=REPLICA)[0]) * 1000
        session = await newcomer.open_session(60.0, secrets.token_hex(16))
        with pytest.raises(EngineUnavailable, match=WAITS):
            await newcomer.stand(session, "g", "r", b"")
        assert (await newcomer.roster("g")).members == ()
        until_ms = int(server.ask("HGET", META, "wait_until", name=REPLICA))
        assert until_ms >= began_ms + 300_000 + FAILOVER_MARGIN_MS
        server.ask("HSET", META, "noticed", "0", "wait_until", str(began_ms), name=REPLICA)
        _, after = await newcomer.stand(session, "g", "r", b"")
        assert isinstance(after, Claimed)
        assert after.token > before.token


async def test_a_candidate_waits_although_the_holder_expired_on_the_new_primary(
    server: Redis, engine: RedisEngine
) -> None:
    """P46: only renewals were lost, and they don't change the revision."""
    await lead(engine)
    (holder,) = server.ask("KEYS", "{incumbent}s:*")
    member, answer = await engine.stand(await engine.open_session(60.0, "heir"), "g", "r", b"")
    assert isinstance(answer, Waiting)
    server.stop_replication()
    server.promote()
    expire(server, holder, name=REPLICA)
    async with opened(server.url(REPLICA)) as moved:
        assert isinstance(await moved.claim(member), Waiting)  # the session gets one more TTL
        expire(server, holder, name=REPLICA)
        with pytest.raises(EngineUnavailable, match=WAITS):
            await moved.claim(member)


async def test_the_wait_needs_no_replicated_data_and_a_bump_ends_it(
    server: Redis, engine: RedisEngine
) -> None:
    server.stop_replication()
    await lead(engine)
    server.promote()
    async with opened(server.url(REPLICA)) as newcomer:
        with pytest.raises(EngineUnavailable, match=f"{WAITS} [56][0-9] s"):
            await lead(newcomer)
        await registry.bump(server.url(REPLICA))
        await lead(newcomer, "other")


async def test_a_holder_follows_the_name_and_keeps_a_session_that_lost_nothing(
    server: Redis, engine: RedisEngine
) -> None:
    """All its connections leave the old primary, which keeps running."""
    session, claimed = await lead(engine)
    await engine.renew(session)
    changes = engine.watch_groups()
    await anext(changes)
    server.stop_replication()
    promote(server)
    await engine.renew(session)  # the name hasn't moved yet
    move_name(engine, server.addresses[REPLICA])
    await engine.renew(session)
    with pytest.raises(WatchLost):
        await asyncio.wait_for(anext(changes), 10)
    await engine.leave(claimed.member)
    assert [server.ask("EXISTS", "{incumbent}m:g", name=name) for name in (PRIMARY, REPLICA)] == [b"1", b"0"]


async def test_a_holder_whose_lock_was_lost_stops_although_the_revision_has_caught_up(
    server: Redis, engine: RedisEngine
) -> None:
    """P46: the new primary has its session, and would renew it for ever."""
    session = await engine.open_session(60.0, secrets.token_hex(16))
    server.stop_replication()
    await engine.stand(session, "g", "r", b"")
    promote(server)
    async with opened(server.url(REPLICA)) as other:
        for _ in range(3):
            await other.open_session(60.0, secrets.token_hex(16))
    move_name(engine, server.addresses[REPLICA])
    with pytest.raises(IncarnationChanged, match="lacks the last writes"):
        await engine.renew(session)


async def test_a_missing_replica_costs_no_term_if_new_connections_fail(
    server: Redis, engine: RedisEngine
) -> None:
    session, _ = await lead(engine)
    await engine.renew(session)
    promote(server)
    server.kill(REPLICA)
    move_name(engine, server.addresses[REPLICA])
    await engine.renew(session)


async def test_an_old_primary_that_rejects_writes_is_left(server: Redis, engine: RedisEngine) -> None:
    if server.version < "Redis 7":
        pytest.skip("before 6.2.7, Redis ignores min-replicas-to-write in scripts")
    session, _ = await lead(engine)
    await engine.renew(session)
    server.stop_replication()
    server.ask("CONFIG", "SET", "min-replicas-to-write", "1")
    promote(server)
    move_name(engine, server.addresses[REPLICA])
    with pytest.raises(EngineUnavailable, match="NOREPLICAS"):
        await engine.renew(session)
    await engine.renew(session)


async def test_without_info_the_epoch_of_the_sentinels_reveals_a_failover(
    server: Redis, monkeypatch: pytest.MonkeyPatch
) -> None:
    """P46: with only the permissions that earlier releases needed."""

    async def ask(*_: object) -> tuple[int, Address]:
        return answer

    monkeypatch.setattr(sentinels.Sentinels, "_ask", ask)
    url = "redis://app:pw@sentinel?master_name=jobs&timeout=30"
    for name in (PRIMARY, REPLICA):
        server.ask(
            "ACL",
            "SETUSER",
            "app",
            "on",
            ">pw",
            "resetchannels",
            *needed(RedisSettings.parse(url)).split(),
            name=name,
        )
    server.stop_replication()
    answer = (0, server.addresses[PRIMARY])
    async with opened(url) as engine:
        await lead(engine)
    server.promote()
    answer = (1, server.addresses[REPLICA])
    async with opened(url) as engine:
        with pytest.raises(EngineUnavailable, match=WAITS):
            await lead(engine)
    for epoch in (3, 1):  # Sentinels that disagree
        answer = (epoch, server.addresses[REPLICA])
        async with opened(url) as engine:
            await engine.open_session(60.0, secrets.token_hex(16))
        assert server.ask("HGET", META, "epoch", name=REPLICA) == b"3"


async def test_the_callers_ttl_counts_if_the_first_write_had_no_session(server: Redis) -> None:
    server.stop_replication()
    server.promote()
    async with opened(server.url(REPLICA)) as newcomer:
        await newcomer.write_cells("paused", [CellWrite("c", b"v", None)], None)
        session = await newcomer.open_session(60.0, secrets.token_hex(16))
        with pytest.raises(EngineUnavailable, match=f"{WAITS} [56][0-9] s"):
            await newcomer.stand(session, "g", "r", b"")
        with pytest.raises(EngineUnavailable, match=f"{WAITS} [56][0-9] s"):
            await lead(newcomer, "h")


async def test_a_missing_replica_costs_no_term_at_maxclients(server: Redis, engine: RedisEngine) -> None:
    session, _ = await lead(engine)
    await engine.renew(session)
    promote(server)
    server.ask("CONFIG", "SET", "maxclients", "1")
    for _ in range(2):
        await engine.renew(session)


def test_the_address_is_checked_now_and_then_although_no_replica_left() -> None:
    count = ReplicaCount()
    assert not count.needs_check(1)
    count._checked_ns -= int(CHECK_EVERY_S * 1e9)
    assert [count.needs_check(seen) for seen in (-1, 1, 1)] == [False, True, False]


def test_a_replica_that_stays_away_counts_as_removed() -> None:
    count = ReplicaCount()
    count._now_ns = lambda: 0
    assert [count.is_short(seen) for seen in (-1, 0, 1, 2, 1)] == [False, True, False, False, True]
    count._now_ns = lambda: int(DOUBT_S * 1e9)
    assert [count.is_short(seen) for seen in (1, 1, 0)] == [False, False, True]


async def test_the_doctor_reports_a_server_without_info(tmp_path: Path) -> None:
    (tmp_path / "renamed").mkdir()
    with redis(tmp_path / "renamed", "--rename-command", "INFO", "HIDDEN", persistent=False) as server:
        assert "redis-failover-unseen" in {
            each.code for each in (await registry.examine(server.url())).findings
        }
