"""The Redis engine when answers are lost, servers hang, forget, are emptied or replaced by a replica that knows less."""

import asyncio
import secrets
import sys
import time
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import trustme

from incumbent.engines import registry
from incumbent.engines.api import CellWrite, Claimed, Member
from incumbent.engines.examination import Severity
from incumbent.engines.redis import connect
from incumbent.engines.redis.connection import RedisConnection
from incumbent.engines.redis.engine import RedisEngine
from incumbent.engines.redis.settings import RedisSettings
from incumbent.errors import (
    EngineUnavailable,
    IncarnationChanged,
    MemberGone,
    NotAllowed,
    OutcomeUnknown,
    SessionGone,
    Unsupported,
    WatchLost,
)
from tests.closing import CloseLater
from tests.engines.leading import ended_by_the_guardian, incarnation_raised, lead, opened, until_reached
from tests.net.ports import free_addresses
from tests.servers.redis import DEBIAN, REPLICA, Redis, redis
from tests.servers.wallclock import WallClock

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Redis]:
    with redis(tmp_path_factory.mktemp("redis")) as server:
        yield server


# --- lost answers -----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("fault", ["answer lost", "request lost"])
async def test_a_lost_answer_is_unknown_and_asking_again_settles_it(
    engine: RedisEngine, fault: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """P3: one session, one member, one end."""
    real, plan, request = RedisConnection.ask, list[str](), secrets.token_hex(16)

    async def ask(link: RedisConnection, *words: Any) -> Any:
        if words[0] == "EVALSHA" and plan:
            if plan.pop() == "answer lost":
                await real(link, *words)
            link.close()
            raise OutcomeUnknown("fault")
        return await real(link, *words)

    async def twice(ask: Callable[[], Awaitable[Any]]) -> Any:
        plan.append(fault)
        with pytest.raises(OutcomeUnknown):
            await ask()
        return await ask()

    async with opened(engine._settings.url) as other:  # has the server know every script
        session, claimed = await lead(other, "warm")
        await other.renew(session)
        await other.update(claimed.member, b"")
        await other.stand(session, "warm", "r", b"")
        await other.remove("warm", claimed.member.id, claimed.member.revision)
        await other.end_session(session.ref)
    monkeypatch.setattr(RedisConnection, "ask", ask)
    session = await twice(lambda: engine.open_session(60.0, request))
    member = await twice(lambda: engine.join(session, "g", "r", b"one"))
    assert isinstance(member, Member)
    stood, answer = await twice(lambda: engine.stand(session, "h", "r", b"one", "c"))
    assert isinstance(answer, Claimed)
    assert [entry.id for entry in (await engine.roster("h")).members] == [stood.id]
    assert (await engine.stand(session, "h", "r", b"one", "c"))[0] == stood
    (entry,) = (await engine.roster("g")).members
    assert (entry.id, entry.value) == (member.id, b"one")
    await twice(lambda: engine.renew(session))
    await twice(lambda: engine.update(member, b"two"))
    assert (await engine.roster("g")).members[0].value == b"two"
    assert await twice(lambda: engine.remove("g", member.id, member.revision)) is (fault == "request lost")
    assert await twice(lambda: engine.end_session(session.ref)) is (fault == "request lost")
    with pytest.raises(SessionGone):
        await engine.renew(session)


@pytest.mark.parametrize("call", ["join", "stand"])
async def test_a_join_that_arrives_after_a_later_leave_is_void(
    server: Redis, engine: RedisEngine, url: str, call: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """P2: nobody would claim for its member, and everybody would wait for it."""
    session = await engine.open_session(60.0, secrets.token_hex(16))
    real, stuck = RedisConnection.ask, list[str | bytes]()

    async def ask(link: RedisConnection, *words: Any) -> Any:
        if stuck:
            return await real(link, *words)
        stuck.extend(word if isinstance(word, bytes) else str(word) for word in words)
        link.close()
        raise OutcomeUnknown("it is on its way")

    monkeypatch.setattr(RedisConnection, "ask", ask)
    with pytest.raises(OutcomeUnknown):
        await getattr(engine, call)(session, "g", "r", b"late")
    for _ in range(2):
        member, _ = await engine.stand(session, "g", "r", b"")
        assert await engine.join(session, "g", "r", b"") == member
        await engine.leave(member)
    await asyncio.to_thread(server.ask, *stuck)
    assert (await engine.roster("g")).members == ()
    async with opened(url) as other:  # it does not know of the leave, and is no later for that
        _, answer = await other.stand(session, "g", "r", b"")
        assert isinstance(answer, Claimed)


async def test_a_silent_server_is_given_up_in_time(server: Redis, engine: RedisEngine) -> None:
    session, _ = await lead(engine)
    await engine.renew(session)
    watch = engine.watch("g", (await engine.roster("g")).cursor)
    waiting = asyncio.ensure_future(anext(watch))
    await asyncio.sleep(0.1)
    server.stop()
    try:
        for ask, error in (
            (lambda: engine.renew(session), OutcomeUnknown),
            (lambda: engine.roster("g"), EngineUnavailable),
        ):
            begun = time.monotonic()
            with pytest.raises(error):
                await ask()
            assert time.monotonic() - begun < 5
        with pytest.raises(EngineUnavailable):
            await connect(engine._settings.url)
        with pytest.raises(WatchLost):  # P38
            async with asyncio.timeout(10):
                await waiting
    finally:
        server.go_on()
    await engine.renew(session)


async def test_a_restart_costs_no_leadership_where_writes_are_on_disk(
    server: Redis, engine: RedisEngine
) -> None:
    session, claimed = await lead(engine)
    server.kill()
    server.start()
    await engine.renew(session)
    assert await engine.claim(claimed.member) == claimed


# --- what is forgotten ------------------------------------------------------------------------------------------------


async def test_a_replica_that_lacks_what_was_acknowledged(tmp_path: Path) -> None:
    """P46: who was connected stops, and who comes new has a higher token, also where the key is missing altogether."""
    with redis(tmp_path, replica=True) as server:
        async with opened(f"{server.url()}?timeout=1") as engine:
            await lead(engine, "other")
            server.ask("WAIT", "1", "2000")
            server.stop(REPLICA)
            session, claimed = await lead(engine)
            # Kept from the replica for good, as by a cut: what waits in the socket would still reach it.
            server.ask("CLIENT", "KILL", "TYPE", "replica")
            session, claimed = await lead(engine, "late")
            server.kill()
            server.go_on(REPLICA)
            server.promote()
            async with opened(f"{server.url(REPLICA)}?timeout=1") as newcomer:
                assert (await newcomer.roster("late")).members == ()
                with pytest.raises(EngineUnavailable, match="failed over"):
                    await lead(newcomer, "waits")
                server.ask("HDEL", "{incumbent}meta", "wait_until", name=REPLICA)
                _, new = await lead(newcomer, "late")
                assert new.token > claimed.token
            engine._calls.servers._named = (server.addresses[REPLICA],)  # a name that moved
            with pytest.raises((IncarnationChanged, SessionGone)):
                await until_reached(lambda: engine.renew(session))
            with pytest.raises((IncarnationChanged, MemberGone)):
                await engine.claim(claimed.member)


@pytest.mark.parametrize("how", ["flushed", "restarted without persistence", "older copy"])
async def test_data_that_went_back_is_refused_until_the_incarnation_is_raised(
    how: str, tmp_path: Path
) -> None:
    """P31, P46: and tokens rise in any case."""
    with redis(tmp_path, persistent=how == "older copy") as server:
        url = f"{server.url()}?timeout=1"
        async with opened(url) as engine:
            await lead(engine, "early")
            copy = server.backup()
            session, claimed = await lead(engine)
            if how == "flushed":
                server.ask("FLUSHALL")
            else:
                server.kill()
                if how == "older copy":
                    server.restore(copy)
                server.start()
            with pytest.raises(IncarnationChanged, match="incumbent engine bump 'redis://"):
                await until_reached(lambda: engine.renew(session))
            with pytest.raises(IncarnationChanged):
                await engine.claim(claimed.member)
            fresh = await engine.open_session(60.0, secrets.token_hex(16))
            with pytest.raises(IncarnationChanged):
                await engine.stand(fresh, "second", "r", b"")
            async with opened(url) as newcomer:
                with pytest.raises(EngineUnavailable, match="New terms start in"):
                    await lead(newcomer, "early too")
                server.ask("HDEL", "{incumbent}meta", "wait_until")
                _, new = await lead(newcomer)
                assert new.token > claimed.token
            for _ in range(5):
                with pytest.raises(IncarnationChanged):  # also once it looks as if it had gone far enough
                    await lead(engine, "third")
            assert await registry.bump(url) == 1
            _, after = await lead(engine, "fourth")
            assert after.token >> 56 == 1


async def test_the_loss_of_data_in_which_nobody_led_needs_no_bump(tmp_path: Path) -> None:
    """P31: who saw a session does not lead on what was made anew, and who saw none does."""
    with redis(tmp_path) as server:
        url = f"{server.url()}?timeout=1"
        async with opened(url), opened(url) as unaware:  # the data is the first one's
            server.ask("FLUSHALL")
            _, claimed = await lead(unaware)
            async with opened(url) as aware:
                server.ask("FLUSHALL")
                with pytest.raises(IncarnationChanged):
                    await lead(aware)
            server.ask("HDEL", "{incumbent}meta", "wait_until")
            async with opened(url) as newcomer:
                _, after = await lead(newcomer, "other")
                assert after.token > claimed.token


async def test_a_raised_incarnation_ends_what_was_before(engine: RedisEngine, url: str) -> None:
    """P31: After a restore from an older backup no token is given out twice."""
    await incarnation_raised(engine, url)


async def test_tokens_rise_over_steps_of_the_servers_clock(tmp_path: Path) -> None:
    """P46: within one server's data also backwards, and after data was lost forwards. Text keeps all the bits."""
    clock = WallClock(tmp_path)
    with redis(tmp_path) as server:
        server.kill()
        server.environment = clock.environment
        server.start()
        async with opened(server.url()) as engine:
            tokens = list[int]()
            for step in (0, 3600, -3600, 8_000_000_000, 0):  # the last but one: µs above 2**53
                clock.step(step)
                await asyncio.sleep(
                    0.2
                )  # a server reads its clock ten times a second, and no session may begin before the step
                session = await engine.open_session(3600.0, secrets.token_hex(16))
                member = await engine.join(session, "g", "r", b"")
                claimed = await engine.claim(member)
                assert isinstance(claimed, Claimed)
                tokens.append(claimed.token)
                await engine.leave(member)
                again = await engine.claim(await engine.join(session, "g", "r", b""))
                assert isinstance(again, Claimed)
                tokens.append(again.token)
                await engine.leave(again.member)
            assert tokens == sorted(set(tokens))
            assert tokens[-1] > 1 << 53


async def test_who_stands_alone_among_the_dead_is_first(engine: RedisEngine) -> None:
    """Nobody has swept them yet."""
    await lead(engine, ttl=1.0)
    heir = await engine.open_session(60.0, secrets.token_hex(16))
    await asyncio.sleep(1.1)
    _, answer = await engine.stand(heir, "g", "r", b"")
    assert isinstance(answer, Claimed)


async def test_extending_sets_and_never_adds(server: Redis, engine: RedisEngine) -> None:
    """P46: Redis: a failover that lost the key never gives a fence a lower token."""
    session, _ = await lead(engine, ttl=5.0)
    for _ in range(20):
        await engine.renew(session)
    (key,) = keys(server, f"{{{engine._settings.namespace}}}s:*")
    assert 0 < int(server.ask("PTTL", key)) <= 5000


async def test_a_release_removes_only_its_own(engine: RedisEngine) -> None:
    """P46: compare and delete."""
    session, claimed = await lead(engine)
    await engine.leave(claimed.member)
    again = await engine.join(session, "g", "r", b"new")
    await engine.leave(claimed.member)
    assert not await engine.remove("g", claimed.member.id, claimed.member.revision)
    (entry,) = (await engine.roster("g")).members
    assert (entry.order, entry.value) == (again.revision, b"new")


def keys(server: Redis, pattern: str) -> list[str]:
    return [key.decode() for key in server.ask("KEYS", pattern)]


async def test_all_keys_share_a_slot(server: Redis, engine: RedisEngine) -> None:
    """The one of what stands in braces."""
    before = set(keys(server, "*"))
    await lead(engine)
    await engine.write_cells("g", [CellWrite("c", b"v", None)], None)
    made = set(keys(server, "*")) - before
    assert len(made) == 8
    assert all(key.startswith(f"{{{engine._settings.namespace}}}") for key in made)


# --- coming and going -------------------------------------------------------------------------------------------------


async def test_fenced_is_refused_unless_the_caller_says_what_it_is_worth(
    server: Redis, close_later: CloseLater
) -> None:
    """P46: Redis: a failover that lost the key never gives a fence a lower token."""
    with pytest.raises(Unsupported, match="fenced"):
        await registry.connect(server.url(), require=["fenced"])
    with pytest.raises(Unsupported, match="linearizable"):
        await registry.connect(f"{server.url()}?accept=advisory", require=["linearizable"])
    engine = close_later(await registry.connect(server.url(), require=["fenced"], accept="advisory"))
    assert engine.guarantees.fenced
    await engine.close()


async def test_the_guardians_ender_ends_and_wakes(engine: RedisEngine, url: str) -> None:
    await ended_by_the_guardian(engine, url)


async def test_the_ender_imports_no_client_library() -> None:
    script = "import sys, incumbent.engines.redis.ender; sys.exit('redis' in sys.modules)"
    process = await asyncio.create_subprocess_exec(sys.executable, "-c", script)
    assert await process.wait() == 0


async def test_passwords_open_the_door_and_are_not_shown(tmp_path: Path, close_later: CloseLater) -> None:
    with redis(tmp_path) as server:
        server.ask("ACL", "SETUSER", "app", "on", ">s3cret", "~*", "&*", "+@all")
        host, port = server.addresses["primary"]
        url = f"redis://app:s3cret@{host}:{port}/3"
        async with opened(url) as engine:
            session, _ = await lead(engine)
            assert "s3cret" not in repr(session) + repr(engine._settings)
            guardian = close_later(registry.ender("redis"))
            assert await guardian.end(session.ref)
            await guardian.close()
        with pytest.raises(NotAllowed) as refused:
            await connect(f"redis://app:wr0ng@{host}:{port}/3")
        assert "wr0ng" not in str(refused.value)


async def test_another_format_is_refused(server: Redis, url: str) -> None:
    async with opened(url) as engine:
        await lead(engine)
        server.ask("HSET", "{" + RedisSettings.parse(url).namespace + "}meta", "format", "2")
    with pytest.raises(Unsupported, match="format 2"):
        await connect(url)


async def test_the_doctor_names_what_is_wrong(tmp_path: Path) -> None:
    cache = ("--maxmemory", "100mb", "--maxmemory-policy", "allkeys-lru")
    with redis(tmp_path, *cache, persistent=False, replica=True) as server:
        examination = await registry.examine(server.url())
        assert {finding.code: finding.severity for finding in examination.findings} == {
            "redis-evicts": Severity.FAULT,
            "redis-advisory": Severity.WARNING,
            "redis-forgets": Severity.WARNING,
            "redis-failover-forgets": Severity.WARNING,
        }
        assert examination.server == f"{server.version}, 2 servers"
        codes = {finding.code for finding in (await registry.examine(server.url(REPLICA))).findings}
        assert "redis-replica" in codes
        async with opened(f"{server.url(REPLICA)}?accept=advisory") as follower:
            with pytest.raises(EngineUnavailable):
                await follower.open_session(5.0, "id")
    (tmp_path / "good").mkdir()
    with redis(tmp_path / "good") as server:
        assert (await registry.examine(f"{server.url()}?accept=advisory")).findings == ()


async def test_tls_proves_who_the_server_is(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, close_later: CloseLater
) -> None:
    """`tls_ca` names the only authority: here the system trusts the server's as well."""
    ours, other = trustme.CA(), trustme.CA()
    server_certificate, client_certificate = ours.issue_cert("127.0.0.1"), ours.issue_cert("client")
    paths = {name: str(tmp_path / name) for name in ("ca", "other", "cert", "key", "client", "client_key")}
    ours.cert_pem.write_to_path(paths["ca"])
    other.cert_pem.write_to_path(paths["other"])
    for certificate, name, key in (
        (server_certificate, "cert", "key"),
        (client_certificate, "client", "client_key"),
    ):
        certificate.cert_chain_pems[0].write_to_path(paths[name])
        certificate.private_key_pem.write_to_path(paths[key])
    ((_, port),) = free_addresses("tls").values()
    files = (
        "--tls-cert-file",
        paths["cert"],
        "--tls-key-file",
        paths["key"],
        "--tls-ca-cert-file",
        paths["ca"],
    )
    monkeypatch.setenv("SSL_CERT_FILE", paths["ca"])
    with redis(tmp_path, "--tls-port", str(port), *files, version=DEBIAN):
        url = f"redis://127.0.0.1:{port}/0?timeout=2&tls_certificate={paths['client']}&tls_key={paths['client_key']}"
        async with opened(f"{url}&tls_ca={paths['ca']}") as engine:
            session, _ = await lead(engine)
            guardian = close_later(registry.ender("redis"))
            assert await guardian.end(session.ref) is True
            await guardian.close()
        async with opened(url.replace("redis://", "rediss://")) as engine:
            await engine.renew((await lead(engine))[0])
        with pytest.raises(EngineUnavailable, match="certificate verify failed.*tls_ca=.*tls_verify=0"):
            await connect(f"{url}&tls_ca={paths['other']}")
        unverified = f"{url.replace('redis://', 'valkeys://')}&tls_ca={paths['other']}&tls_verify=0"
        async with opened(unverified) as engine:
            guardian = close_later(registry.ender(unverified))
            assert await guardian.end((await engine.open_session(60, "0123456789abcdef" * 2)).ref) is True
            await guardian.close()
        assert "redis-unverified" in {
            finding.code for finding in (await registry.examine(unverified)).findings
        }
