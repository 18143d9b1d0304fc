"""The Redis engine on a server that answers and refuses: rights are missing, memory or disk are full, replicas are gone."""

import asyncio
import re
import secrets
import socket
import time
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import ExitStack, asynccontextmanager, contextmanager
from pathlib import Path

import pytest

import incumbent
from incumbent.engines import registry
from incumbent.engines.api import CellWrite, Claimed, Waiting
from incumbent.engines.examination import Severity
from incumbent.engines.redis.engine import RedisEngine
from incumbent.engines.redis.rights import IN_SCRIPTS, needed
from incumbent.engines.redis.settings import RedisSettings
from incumbent.errors import (
    EngineUnavailable,
    IncumbentError,
    InvalidInput,
    NotAllowed,
    Overloaded,
    Unsupported,
)
from incumbent.net.pool import IDLE_S_MAX
from incumbent.recipes import Lock
from tests.engines.leading import ended_by_the_guardian, lead, opened, until_reached
from tests.servers.redis import PRIMARY, Redis, redis
from tests.servers.write_faults import redis_without_its_replica

pytestmark = pytest.mark.slow
PAGE = Path(__file__).parents[3] / "docs" / "engines" / "redis.md"


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Redis]:
    with redis(tmp_path_factory.mktemp("redis")) as server:
        yield server


# --- rights -----------------------------------------------------------------------------------------------------------


@asynccontextmanager
async def user(server: Redis, url: str, *rules: str) -> AsyncIterator[RedisEngine]:
    """An engine whose user has just what the docs say, and then these rules."""
    rights = needed(RedisSettings.parse(url)).split()
    server.ask("ACL", "SETUSER", "app", "reset", "on", ">pw", "resetchannels", *rights, *rules)
    async with opened(url.replace("redis://", "redis://app:pw@")) as engine:
        yield engine


@pytest.mark.parametrize(
    "renamed", [(), ("--rename-command", "SAVE", "time")], ids=["missing", "not-in-scripts"]
)
async def test_a_lock_raises_unsupported_and_stores_nothing_if_scripts_cannot_call_time(
    renamed: tuple[str, ...], tmp_path: Path
) -> None:
    """Scripts may not call SAVE, so under the name TIME it fails as was reported for ElastiCache Serverless."""
    with redis(tmp_path, "--rename-command", "TIME", "", *renamed) as server:
        async with incumbent.connect(server.url(), guardian=False) as cluster:
            with pytest.raises(Unsupported, match="scripts can call .*TIME"):
                async with asyncio.timeout(10), Lock(cluster, "orders").hold():
                    pass
        assert server.ask("KEYS", "*") == []
        findings = (await registry.examine(server.url())).findings
        assert [each.code for each in findings if each.severity is Severity.FAULT] == ["redis-rights"]


async def test_the_rights_that_the_page_names_are_enough(server: Redis, url: str) -> None:
    assert needed(RedisSettings.parse("redis://h")) in " ".join(PAGE.read_text().split())
    async with user(server, url) as engine:
        await ended_by_the_guardian(engine, engine._settings.url)
        session, claimed = await lead(engine)
        heir = await engine.open_session(60.0, secrets.token_hex(16))
        _, answer = await engine.stand(heir, "g", "r", b"", "cell")
        assert isinstance(answer, Waiting)
        await engine.renew(session)
        await engine.update(claimed.member, b"new")
        await engine.write_cells("g", [CellWrite("cell", b"v", None)], claimed)
        await engine.leave(claimed.member)
        assert await engine.end_session(heir.ref)


@pytest.mark.parametrize("right", [*IN_SCRIPTS, "a channel"])
async def test_a_missing_right_is_refused_and_named_and_others_lead(
    right: str, server: Redis, engine: RedisEngine, url: str
) -> None:
    """P2: whether it is missing from the beginning or taken later, nobody waits for a member that cannot claim."""
    rule = "resetchannels" if right == "a channel" else f"-{right}"
    async with user(server, url) as other:
        session = await other.open_session(60.0, secrets.token_hex(16))
        server.ask("ACL", "SETUSER", "app", rule)
        try:
            stood, _ = await other.stand(session, "g", "r", b"")
        except NotAllowed:
            _, claimed = await lead(engine)
            stood = claimed.member
        assert [entry.id for entry in (await engine.roster("g")).members] == [stood.id]
        if not server.version.startswith("Redis 6"):  # which cannot be asked
            with pytest.raises(NotAllowed, match=re.escape(f"{needed(other._settings)} +info")):
                await other.open_session(60.0, secrets.token_hex(16))
        server.ask("ACL", "SETUSER", "app", *needed(other._settings).split())
        again, _ = await other.stand(session, "g", "r", b"")
        assert again.id in [entry.id for entry in (await engine.roster("g")).members]


async def test_a_user_without_a_password_leads_and_is_guarded(tmp_path: Path) -> None:
    with redis(tmp_path) as server:
        server.ask("ACL", "SETUSER", "bare", "on", "nopass", "~*", "&*", "+@all")
        url = server.url().replace("redis://", "redis://bare@")
        server.ask("ACL", "SETUSER", "default", "off")
        async with opened(url) as engine:
            await ended_by_the_guardian(engine, url)
        with pytest.raises(NotAllowed, match="NOAUTH"):
            await registry.connect(server.url())


async def test_a_database_that_is_not_there_is_refused(server: Redis) -> None:
    with pytest.raises(InvalidInput, match="no database 99"):
        await registry.connect(server.url().replace("/0", "/99"))


async def test_the_doctor_tells_an_ordinary_user_the_truth(server: Redis, url: str) -> None:
    """What it may not ask is named, and nothing is made up."""
    async with user(server, url) as engine:
        found = {each.code: each for each in (await registry.examine(engine._settings.url)).findings}
        assert found.keys() == {"redis-untold", "redis-cannot-list", "redis-failover-unseen"}
        server.ask("ACL", "SETUSER", "app", "+scan")
        server.ask(
            "ACL", "SETUSER", "app", "+info", "+config|get" if server.version > "Redis 7" else "+config"
        )
        assert (await registry.examine(engine._settings.url)).findings == ()
        server.ask("ACL", "SETUSER", "app", "-zadd")
        (lacks,) = (await registry.examine(engine._settings.url)).findings
        assert (lacks.code, lacks.severity) == ("redis-rights", Severity.FAULT)


# --- states that pass -------------------------------------------------------------------------------------------------


@contextmanager
def setting(server: Redis, name: str, value: str) -> Iterator[None]:
    _, before = server.ask("CONFIG", "GET", name)
    server.ask("CONFIG", "SET", name, value)
    try:
        yield
    finally:
        server.ask("CONFIG", "SET", name, before)


@contextmanager
def full_memory(server: Redis) -> Iterator[None]:
    with setting(server, "maxmemory", "1"):
        yield


@contextmanager
def full_disk(server: Redis) -> Iterator[None]:
    """As far as the server can see it: a snapshot fails, and by default it takes no writes until one succeeds."""
    snapshot = server.data() / "dump.rdb"

    def save(status: bytes) -> None:
        server.ask("BGSAVE")
        while status not in server.ask("INFO", "persistence"):
            time.sleep(0.02)

    with setting(server, "save", "3600 1"):
        snapshot.unlink(missing_ok=True)
        snapshot.mkdir()
        try:
            save(b"rdb_last_bgsave_status:err")
            yield
        finally:
            snapshot.rmdir()
            save(b"rdb_last_bgsave_status:ok")


@pytest.mark.parametrize(
    ("trouble", "error"),
    [
        (full_memory, Overloaded),
        (full_disk, EngineUnavailable),
        (redis_without_its_replica, EngineUnavailable),
    ],
)
async def test_a_server_that_takes_no_writes_now_is_waited_for(
    trouble: Callable[[Redis], Iterator[None]], error: type[IncumbentError], server: Redis, url: str
) -> None:
    """Whoever leads may always leave where memory is full; on the others only time ends a session."""
    async with opened(url) as engine:
        session, claimed = await lead(engine)
        short, _ = await lead(engine, "short", ttl=1.0)
        request = secrets.token_hex(16)
        with trouble(server):
            with pytest.raises(error):
                await engine.open_session(60.0, request)
            with pytest.raises(error):
                await engine.stand(session, "h", "r", b"")
            assert await engine.claim(claimed.member) == claimed
            (refusal,) = (f for f in (await registry.examine(url)).findings if f.code == "redis-refuses")
            assert "rejecting writes" in refusal.words
            if trouble is full_memory:
                await engine.renew(session)
                await engine.leave(claimed.member)
                assert await engine.end_session(session.ref)
            else:
                for refused in (
                    lambda: engine.renew(session),
                    lambda: engine.leave(claimed.member),
                    lambda: engine.end_session(session.ref),
                ):
                    with pytest.raises(error):
                        await refused()
            await asyncio.sleep(1.05)
            assert (await engine.roster("short")).members == ()
        heir = await engine.open_session(60.0, request)
        member, answer = await engine.stand(heir, "short", "r", b"")
        if trouble is not full_memory:  # its holder could not renew, and gets another TTL
            await asyncio.sleep(1.05)
            answer = await engine.claim(member)
        assert isinstance(answer, Claimed)
        assert not await engine.end_session(short.ref)


async def test_a_server_with_too_many_clients_is_waited_for(server: Redis, engine: RedisEngine) -> None:
    """It accepts the connection, says so, and closes it."""
    session, _ = await lead(engine)
    with setting(server, "maxclients", "30"), ExitStack() as others:
        while True:
            other = others.enter_context(socket.create_connection(server.addresses[PRIMARY], timeout=2))
            other.sendall(b"PING\r\n")
            if other.recv(100) != b"+PONG\r\n":
                break
        await engine.renew(session)  # on the connection of the other calls
        engine._renewals.other = None
        with pytest.raises(EngineUnavailable, match="max number of clients"):
            await engine.renew(session)
        others.close()
        await until_reached(lambda: engine.renew(session))


async def test_a_demoted_server_is_left_for_the_one_that_its_name_leads_to(tmp_path: Path) -> None:
    """Nobody stays on a connection that is open and takes no writes."""
    (tmp_path / "new").mkdir()
    with redis(tmp_path) as server, redis(tmp_path / "new") as new:
        async with opened(f"{server.url()}?timeout=1") as engine:
            await asyncio.gather(*(engine.read_cell("g", "c") for _ in range(3)))
            server.ask("REPLICAOF", "127.0.0.1", "1")
            with pytest.raises(EngineUnavailable):
                await engine.open_session(60.0, secrets.token_hex(16))
            assert list(engine._calls._idle) == []
            engine._calls.servers._named = (new.addresses[PRIMARY],)
            await engine.open_session(60.0, secrets.token_hex(16))


async def test_what_was_idle_for_long_is_not_used_again(
    engine: RedisEngine, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Something on the way may have forgotten it, and then it costs a whole timeout."""
    await asyncio.gather(*(engine.read_cell("g", "c") for _ in range(3)))
    first = list(engine._calls._idle)
    assert len(first) == 1
    await engine.read_cell("g", "c")
    assert list(engine._calls._idle) == first
    link = first[0]._wire._transport.get_extra_info("socket")
    assert link.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
    later_ns = engine._calls._idle._now_ns() + int((IDLE_S_MAX + 1) * 1e9)
    monkeypatch.setattr(engine._calls._idle, "_now_ns", lambda: later_ns)
    await engine.read_cell("g", "c")
    (left,) = engine._calls._idle
    assert left not in first
    assert not any(link.is_idle for link in first)


async def test_a_server_that_is_not_redis_is_said() -> None:
    ended = asyncio.Event()

    async def answer_one(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while await reader.read(4096):
            writer.write(b":1\r\n" * 8)
        writer.close()
        await writer.wait_closed()
        ended.set()

    server = await asyncio.start_server(answer_one, "127.0.0.1", 0)
    async with server:
        host, port = server.sockets[0].getsockname()
        with pytest.raises(EngineUnavailable, match="not Redis"):
            await registry.connect(f"redis://{host}:{port}")
        await ended.wait()
