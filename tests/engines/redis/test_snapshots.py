"""No term starts while a lease that a restart or a flush has lost may still be valid."""

import asyncio

import pytest

import incumbent
from incumbent.engines import registry
from incumbent.engines.known_wait import known_wait_left_s
from incumbent.errors import EngineUnavailable, IncarnationChanged
from incumbent.leadership.reports.explanation import StatementCode
from tests.engines.leading import lead, opened, until_reached
from tests.engines.redis.test_restarts import server  # noqa: F401 - a fixture
from tests.releases import holders
from tests.releases.processes import worker
from tests.releases.trees import PREVIOUS, released_env
from tests.servers.redis import redis

# ruff: noqa: F811
pytestmark = pytest.mark.slow


@pytest.fixture
def url(server):
    return server.url()


async def crash(server):
    server.kill()
    await asyncio.to_thread(server.start)


async def newcomers_wait_s(url, ttl=5):
    async with opened(url) as newcomer:
        with pytest.raises(EngineUnavailable, match=r"restarted or lost data.*New terms start in") as raised:
            await newcomer.stand(await newcomer.open_session(ttl, f"newcomer {ttl}"), "g", "r", b"")
    return pytest.approx(known_wait_left_s(raised.value), abs=30)


async def test_a_newcomer_waits_for_a_holder_that_the_snapshot_lacks(server, engine, url):
    """P46."""
    await lead(engine, "earlier", ttl=600)
    server.save()
    await lead(engine, ttl=600)
    await crash(server)
    assert await newcomers_wait_s(url) == 600
    assert await newcomers_wait_s(url, ttl=900) == 900
    async with incumbent.connect(url, guardian=False) as cluster:
        first, *_ = await cluster.election("g").operations.why()
    assert first.code is StatementCode.WAITING
    assert "restarted" in first.text
    await registry.bump(url)
    async with opened(url) as newcomer:
        await lead(newcomer)
        assert (await newcomer.roster("g")).wait_s == 0


async def test_the_wait_applies_although_the_snapshot_has_only_the_applications_keys(server, engine, url):
    if server.version < "Redis 7":
        pytest.skip("does not apply before Redis 7, which reports a loaded snapshot")
    server.ask("SET", "page", "")
    server.save()
    await lead(engine, ttl=600)
    await crash(server)
    assert await newcomers_wait_s(url, ttl=600) == 600


@pytest.mark.long
async def test_the_wait_counts_from_the_start_of_the_server(server, engine, url):
    await lead(engine, "earlier", ttl=0.5)
    server.save()
    await crash(server)
    await asyncio.sleep(3.6)  # the TTL, the margin, and the rounding of the uptime
    async with opened(url) as newcomer:
        await lead(newcomer, ttl=0.5)


@pytest.mark.parametrize("persistent", [False, True], ids=["empty", "append-only file"])
async def test_a_server_that_has_loaded_no_snapshot_needs_no_wait(tmp_path, persistent):
    with redis(tmp_path, "--repl-diskless-sync-delay", "0", persistent=persistent) as server:
        async with opened(server.url()) as engine:
            await lead(engine, "earlier")
            if persistent:  # the file then begins with a snapshot
                server.ask("BGREWRITEAOF")
                while b"aof_rewrite_in_progress:1" in server.ask("INFO", "persistence"):
                    await asyncio.sleep(0.01)
        await crash(server)
        async with opened(server.url()) as newcomer:
            await lead(newcomer)


@pytest.mark.parametrize("loss", ["flush", "restart"])
async def test_a_newcomer_waits_as_soon_as_another_client_has_noticed_a_loss(server, engine, url, loss):
    """P46."""
    session, _ = await lead(engine, ttl=600)
    if loss == "flush":
        server.ask("FLUSHALL")
    else:
        await crash(server)
    with pytest.raises(IncarnationChanged):
        await until_reached(lambda: engine.renew(session))
    assert await newcomers_wait_s(url) == 600


async def test_a_wait_that_could_not_be_stored_is_stored_by_the_next_call(server, engine, url):
    await lead(engine, ttl=600)
    server.ask("FLUSHALL")
    server.ask("CONFIG", "SET", "maxmemory", "1")
    await engine.read_cell("g", "c")
    server.ask("CONFIG", "SET", "maxmemory", "0")
    assert server.ask("KEYS", "*") == []
    await engine.read_cell("g", "c")
    assert await newcomers_wait_s(url) == 600


@pytest.mark.long
async def test_the_wait_applies_although_the_previous_release_noticed_the_restart_first(server, engine, url):
    await lead(engine, "earlier", ttl=600)
    server.save()
    await crash(server)
    async with worker(released_env(PREVIOUS)) as call:
        await call(holders.hold, url, "other", 60)
    assert await newcomers_wait_s(url) == 600


@pytest.mark.long
async def test_the_previous_release_obeys_a_wait_that_this_one_has_stored(server, engine, url):
    await lead(engine, ttl=600)
    server.ask("FLUSHALL")
    await engine.roster("g")
    async with worker(released_env(PREVIOUS)) as call:
        assert "New terms start in" in await call(holders.try_to_hold, url, "g", 60)
