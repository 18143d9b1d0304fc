"""The Redis engine behind real Sentinel processes."""

import asyncio
from contextlib import suppress
from pathlib import Path

import pytest

import incumbent
from incumbent.engines import registry
from incumbent.engines.redis import sentinels
from incumbent.engines.redis.settings import RedisSettings
from incumbent.errors import EngineUnavailable, InvalidInput, NotAllowed, Unsupported, WatchLost
from incumbent.net.address import Address
from tests.engines.leading import lead, opened
from tests.servers.redis import PRIMARY, REPLICA, redis
from tests.servers.sentinels import (
    NAME,
    SENTINELS,
    WAIT_S,
    kill_primary,
    monitored,
    replace_primary,
    sentinel_url,
    start_sentinel,
    until,
)

pytestmark = [pytest.mark.slow, pytest.mark.timeout(240)]


@pytest.mark.long
async def test_a_candidate_leads_again_after_a_failover_that_lost_writes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """P46: the token is higher, and the guardian's ender finds the new primary too."""
    monkeypatch.setattr(sentinels, "STRAGGLERS_S", WAIT_S)  # a slow Sentinel may be the only current one
    terms = asyncio.Queue[incumbent.Term]()

    async def work(term: incumbent.Term) -> None:
        terms.put_nowait(term)
        await asyncio.Event().wait()

    with monitored(tmp_path) as server:
        url, ender = sentinel_url(server, *SENTINELS), registry.ender("redis")
        async with opened(url) as engine:
            guarded = await engine.open_session(2.0, "before the failover")
        await ender.prepare(guarded.ref)
        server.kill(SENTINELS[0])
        async with incumbent.connect(url, ttl=2.0, guardian=False) as cluster, asyncio.timeout(2 * WAIT_S):
            running = asyncio.create_task(cluster.election("e", fenced=True).run(work))
            try:
                first = await terms.get()
                # The replica misses the last write, which this client has seen.
                server.ask("ACL", "SETUSER", "default", "-psync", "-sync")
                server.ask("CLIENT", "KILL", "TYPE", "replica")
                with suppress(incumbent.LeadershipLost):
                    async with cluster.election("other").campaign():
                        pass
                kill_primary(server)
                while not terms.empty():
                    first = terms.get_nowait()
                await asyncio.to_thread(until, lambda: server.ask("ROLE", name=REPLICA)[0] == b"master")
                while not (second := await terms.get()).is_valid:
                    pass
                assert not first.is_valid
                assert second.token > first.token
                assert server.ask("EXISTS", "{incumbent}g:e", name=REPLICA) == b"1"
                async with opened(url) as engine:
                    session = await engine.open_session(60.0, "after the failover")
                    await engine.join(session, "g", "r", b"")
                    assert await ender.end(session.ref) is True
            finally:
                running.cancel()
                await asyncio.gather(running, return_exceptions=True)
                await ender.close()


@pytest.mark.long
async def test_a_former_primary_that_still_accepts_writes_is_left(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Also when the first Sentinel in the URL never hears of the failover."""
    monkeypatch.setattr(sentinels, "STRAGGLERS_S", WAIT_S)
    with monitored(tmp_path, ("current",)) as server:
        server.ask("ACL", "SETUSER", "default", "-replicaof", "-slaveof", "-client", "-subscribe")
        server.ask("ACL", "SETUSER", "default", "-publish", name=REPLICA)
        server.ask("ACL", "SETUSER", "default", "-publish")  # so the Sentinels don't find each other
        for name in (PRIMARY, REPLICA):
            server.ask("ACL", "SETUSER", "app", "on", "nopass", "~*", "&*", "+@all", name=name)
        start_sentinel(server, "outdated")
        url = sentinel_url(server, "outdated", "current") + "&username=app"
        async with opened(url) as engine, asyncio.timeout(2 * WAIT_S):
            changes = engine.watch_groups()
            await anext(changes)
            await engine.roster("g")
            await asyncio.to_thread(replace_primary, server, "current")
            with pytest.raises(WatchLost):
                await anext(changes)
            with pytest.raises(EngineUnavailable, match="has failed over"):
                await lead(engine)
        assert server.ask("ROLE")[0] == b"master"
        assert [server.ask("EXISTS", "{incumbent}g:g", name=name) for name in (PRIMARY, REPLICA)] == [
            b"0",
            b"1",
        ]


async def test_logins_errors_and_the_declared_limit(tmp_path: Path) -> None:
    with redis(tmp_path) as server:
        start_sentinel(server, "s")
        url = sentinel_url(server, "s")
        with pytest.raises(InvalidInput, match="does not know 'other'"):
            await registry.connect(url.replace(NAME, "other"))
        with pytest.raises(InvalidInput, match="not a Sentinel"):
            await registry.connect(sentinel_url(server, PRIMARY))
        with pytest.raises(Unsupported, match="survives_failover"):
            await registry.connect(url, require=["survives_failover"])
        (finding,) = (await registry.examine(url)).findings
        assert finding.code == "redis-sentinel"

        server.ask("ACL", "SETUSER", "default", ">s3ntinel", name="s")
        for login in ("", "&username=app&password=hush"):
            with pytest.raises(NotAllowed, match="sentinel_password") as refused:
                await registry.connect(url + login)
            assert "hush" not in str(refused.value)
        (tmp_path / "password").write_text("s3ntinel\n")
        async with opened(f"{url}&sentinel_password_file={tmp_path}/password") as engine:
            await lead(engine)
            assert "Sentinel" in engine.guarantees.token_source
        server.ask("ACL", "SETUSER", "default", ">s3ntinel")
        async with opened(url.replace("://", "://:s3ntinel@")) as engine:
            assert len((await engine.roster("g")).members) == 1

        server.kill("s")
        with pytest.raises(EngineUnavailable, match="no Sentinel"):
            await registry.connect(url)


async def test_an_outdated_sentinel_is_not_followed_while_the_current_one_is_silent(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def ask(address: Address) -> tuple[int, Address]:
        if address[0] not in answers:
            raise EngineUnavailable("no answer")
        return answers[address[0]]

    monkeypatch.setattr(sentinels, "STRAGGLERS_S", WAIT_S)
    monkeypatch.setattr(sentinels, "FOLLOW_EVERY_S", 3600.0)
    finder = sentinels.Sentinels(RedisSettings.parse("redis://a,b?master_name=jobs&timeout=30"))
    monkeypatch.setattr(finder, "_ask", ask)
    with redis(tmp_path, persistent=False) as server:
        current, former = server.addresses[PRIMARY], ("former", 6379)
        answers = {"a": (1, former), "b": (2, current)}
        link = await finder.connect()
        try:
            del answers["b"]
            assert await finder._find_primary() == current
            assert link.is_open
            answers["b"] = (0, former)  # all Sentinels were set up again
            assert await finder._find_primary() == former
            assert not link.is_open
        finally:
            link.close()
            await finder.close()
