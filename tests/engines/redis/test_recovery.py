"""The Redis engine recovers without an operator from lost data and from a rotated password."""

import secrets
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from incumbent.engines import registry
from incumbent.engines.api import CellWrite, Claimed
from incumbent.engines.redis.engine import RedisEngine
from incumbent.engines.redis.wakeups import subscribe
from incumbent.engines.redis.wire import Wire, Word
from incumbent.errors import EngineUnavailable, IncarnationChanged, InvalidInput, NotAllowed, OutcomeUnknown
from tests.engines.leading import lead, opened, until_reached
from tests.servers.redis import Redis, redis

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Redis]:
    with redis(tmp_path_factory.mktemp("redis"), persistent=False) as server:
        yield server


@pytest.fixture
def url(server: Redis) -> str:
    server.ask("FLUSHALL")
    return f"{server.url()}?accept=advisory&timeout=30"


def set_time(engine: RedisEngine, seconds: float) -> None:
    engine._recovery._now_ns = lambda: int(seconds * 1e9)


async def lead_after_wait(server: Redis, engine: RedisEngine) -> Claimed:
    """`set_time` doesn't move the server's clock, by which the stored wait ends."""
    server.ask("HDEL", "{incumbent}meta", "wait_until")
    return (await lead(engine))[1]


async def expect_waiting(engine: RedisEngine) -> None:
    session = await engine.open_session(60.0, secrets.token_hex(16))
    with pytest.raises(IncarnationChanged, match="for earlier leases to expire"):
        await engine.stand(session, "g", "r", b"")
    await engine.end_session(session.ref)


async def test_the_wait_outlasts_the_longest_lease_of_any_process(
    server: Redis, engine: RedisEngine, url: str
) -> None:
    """P31, P46: and it starts again if the data is lost again."""
    async with opened(url) as other:
        await other.open_session(200.0, secrets.token_hex(16), release_delay=100.0)
    _, before = await lead(engine)
    server.ask("FLUSHALL")
    for seconds in (0, 299):
        set_time(engine, seconds)
        await expect_waiting(engine)
    server.ask("FLUSHALL")
    for seconds in (299, 358):
        set_time(engine, seconds)
        await expect_waiting(engine)
    set_time(engine, 359)
    after = await lead_after_wait(server, engine)
    assert after.token > before.token


def backdate_creation(server: Redis, seconds: int) -> None:
    server.ask("HINCRBY", "{incumbent}meta", "created", str(-seconds * 10**6))


@pytest.mark.parametrize(("age_s", "wait_s"), [(100, 0), (40, 20), (2000, 60)])
async def test_an_idle_client_counts_the_wait_from_the_creation_of_the_new_data(
    server: Redis, engine: RedisEngine, url: str, age_s: int, wait_s: int
) -> None:
    """Data that is older than the client's last response says nothing about the time of the loss."""
    set_time(engine, 5000)
    _, before = await lead(engine)
    server.ask("FLUSHALL")
    async with opened(url) as other:
        await lead(other, "other")
    backdate_creation(server, age_s)
    set_time(engine, 6000)
    await engine.roster("g")
    assert (await engine.roster("g")).wait_s == pytest.approx(wait_s, abs=10)
    if wait_s:
        set_time(engine, 6000 + wait_s - 5)
        await expect_waiting(engine)
    set_time(engine, 6000 + wait_s)
    assert (await lead_after_wait(server, engine)).token > before.token


async def test_an_idle_client_counts_from_a_failover_that_followed_the_creation(
    server: Redis, engine: RedisEngine, url: str
) -> None:
    set_time(engine, 5000)
    await lead(engine)
    server.ask("FLUSHALL")
    async with opened(url) as other:
        await lead(other, "other")
    backdate_creation(server, 100)
    server.ask("HSET", "{incumbent}meta", "noticed", str(round(time.time() * 1000)))
    set_time(engine, 6000)
    await expect_waiting(engine)


@pytest.mark.parametrize("ahead", ["clock", "incarnation"])
async def test_tokens_rise_although_the_lost_data_was_ahead(
    ahead: str, server: Redis, engine: RedisEngine, url: str
) -> None:
    """P31, P46: a member that joined with a lower token during the wait never leads."""
    if ahead == "clock":
        server.ask("HSET", "{incumbent}g:g", "last", str(2**55))
    else:
        await registry.bump(url)
    _, before = await lead(engine)
    server.ask("FLUSHALL")
    set_time(engine, 0)
    session = await engine.open_session(60.0, secrets.token_hex(16))
    early = await engine.join(session, "g", "r", b"")
    set_time(engine, 60)
    server.ask("HDEL", "{incumbent}meta", "wait_until")
    with pytest.raises(IncarnationChanged):
        await engine.claim(early)
    await engine.end_session(session.ref)
    after = await lead_after_wait(server, engine)
    assert after.token > before.token


async def test_a_loss_is_noticed_after_the_same_client_created_the_data_again(
    server: Redis, engine: RedisEngine, url: str
) -> None:
    """P46: by then the new data has more revisions than the lost data had."""
    await lead(engine)
    async with opened(url) as other:
        server.ask("FLUSHALL")
        for _ in range(3):
            await expect_waiting(engine)
        await expect_waiting(other)


async def test_a_rotated_password_is_read_on_reconnection(server: Redis, url: str, tmp_path: Path) -> None:
    file, ender = tmp_path / "password", registry.ender("redis")
    url += f"&username=app&password_file={file}"

    def rotate(password: str) -> None:
        server.ask("ACL", "SETUSER", "app", "on", "resetpass", f">{password}", "~*", "&*", "+@all")
        server.ask("CLIENT", "KILL", "USER", "app")

    with pytest.raises(InvalidInput, match="password_file"):
        await registry.connect(url)
    rotate("one")
    file.write_text("one\n")
    async with opened(url) as engine:
        session, claimed = await lead(engine)
        await ender.prepare(session.ref)
        try:
            rotate("two")
            with pytest.raises(NotAllowed, match="WRONGPASS"):
                await until_reached(lambda: engine.renew(session))
            file.write_text("two\r\n", encoding="utf-8-sig")
            await engine.renew(session)
            assert isinstance(await until_reached(lambda: engine.claim(claimed.member)), Claimed)
            assert await ender.end(session.ref) is True
        finally:
            await ender.close()


async def test_a_guarded_write_on_older_data_is_unknown_at_first_and_then_not_sent(
    server: Redis, engine: RedisEngine
) -> None:
    """P3, P46: the older data still has the member, so the server would accept both writes."""
    _, claimed = await lead(engine)
    set_time(engine, 0)
    server.ask("HSET", "{incumbent}meta", "revision", "0")
    with pytest.raises(OutcomeUnknown, match="went back"):
        await engine.write_cells("g", [CellWrite("c", b"first", None)], claimed)
    with pytest.raises(IncarnationChanged, match="for earlier leases to expire"):
        await engine.write_cells("g", [CellWrite("c", b"second", None)], claimed)
    assert (await engine.read_cell("g", "c")).value == b"first"


async def test_a_rejected_write_that_reveals_the_loss_is_not_unknown(
    server: Redis, engine: RedisEngine
) -> None:
    _, claimed = await lead(engine)
    server.ask("FLUSHALL")
    with pytest.raises(IncarnationChanged):
        await engine.write_cells("g", [CellWrite("c", b"v", None)], claimed)


async def test_a_subscription_without_a_response_closes_its_connection(
    engine: RedisEngine, monkeypatch: pytest.MonkeyPatch
) -> None:
    real, wires = Wire.ask, list[Wire]()

    async def ask(wire: Wire, *words: Word) -> object:
        if words[0] != "SUBSCRIBE":
            return await real(wire, *words)
        wires.append(wire)
        raise TimeoutError

    monkeypatch.setattr(Wire, "ask", ask)
    with pytest.raises(EngineUnavailable):
        await subscribe(engine._calls, engine._settings)
    assert [wire.is_open for wire in wires] == [False]
