"""Time in which an observer can't reach a primary doesn't count against a holder. The observer's clock is moved."""

import asyncio
import secrets
from types import SimpleNamespace

import psycopg
import pytest

from incumbent.engines.api import Claimed, Waiting
from incumbent.engines.expiry import OUTAGES_MAX
from incumbent.engines.postgres.engine import PostgresEngine
from incumbent.engines.postgres.settings import PostgresSettings
from incumbent.errors import EngineUnavailable, NotAllowed, OutcomeUnknown
from tests.engines.kubernetes.lab import Clock
from tests.engines.leading import lead, opened, until_reached
from tests.engines.topologies.balancer import balancer
from tests.net.ports import free_addresses
from tests.servers.postgres import PRIMARY, postgres
from tests.servers.write_faults import postgres_without_its_standby

pytestmark = pytest.mark.slow
TTL_S = 600


@pytest.fixture
async def lab():
    with postgres(fsync="off") as server, balancer(server.addresses[PRIMARY]) as front:
        async with opened(server.url()) as holder:
            await lead(holder, ttl=TTL_S)
        clock, settings = Clock(), PostgresSettings.parse(f"postgresql://postgres@{front.host}/postgres")
        engine = await PostgresEngine.open(settings, clock=clock)
        try:
            session = await engine.open_session(3600, secrets.token_hex(16))
            member, _ = await engine.stand(session, "g", secrets.token_hex(16), b"")
            yield SimpleNamespace(
                server=server,
                front=front,
                clock=clock,
                engine=engine,
                session=session,
                claim=lambda: engine.claim(member),
            )
        finally:
            await engine.close()


async def expect_failure(lab):
    with pytest.raises((EngineUnavailable, OutcomeUnknown)):
        await lab.claim()


async def rejects_connections(lab):
    lab.front.server = free_addresses("closed")["closed"]
    lab.engine._calls.forget()
    await expect_failure(lab)
    lab.clock.move(TTL_S)
    lab.front.server = lab.server.addresses[PRIMARY]


async def closes_idle_connections(lab):
    lab.front.disconnect()
    await asyncio.sleep(0.2)
    lab.clock.move(TTL_S)


async def hangs(lab):
    lab.server.stop()
    claim = asyncio.create_task(lab.claim())
    await asyncio.sleep(0.1)
    lab.clock.move(TTL_S)
    lab.server.go_on()
    await claim


async def only_allows_reads(lab):
    lab.server.make_read_only()
    await expect_failure(lab)
    for _ in range(4):
        await lab.engine.roster("g")
        lab.clock.move(TTL_S / 4)
    lab.server.ask("ALTER SYSTEM RESET default_transaction_read_only")
    lab.server.ask("SELECT pg_reload_conf()")
    lab.server.until("SELECT 1 WHERE current_setting('default_transaction_read_only') = 'off'")


async def give_up(request):
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(request, 0.5)


async def waits_for_a_standby(lab):
    """Claims succeed, because they commit nothing."""
    with postgres_without_its_standby(lab.server):
        await give_up(lab.engine.renew(lab.session))
        for _ in range(4):
            await lab.claim()
            lab.clock.move(TTL_S / 4)


async def has_locked_the_sessions(lab):
    """The waiter only notices when the holder is due."""
    with psycopg.connect(lab.server.url()) as blocking:
        blocking.execute("LOCK TABLE incumbent.session IN SHARE MODE")
        lab.clock.move(TTL_S)
        await give_up(lab.claim())
    await lab.engine.renew(lab.session)


async def is_not_watched(lab):
    lab.engine._disconnect()
    lab.clock.move(TTL_S)


@pytest.mark.parametrize(
    "outage",
    [
        rejects_connections,
        closes_idle_connections,
        hangs,
        only_allows_reads,
        waits_for_a_standby,
        has_locked_the_sessions,
        is_not_watched,
    ],
)
async def test_a_holder_has_its_own_ttl_after_the_server(lab, outage):
    await outage(lab)
    assert isinstance(await until_reached(lab.claim), Waiting)
    lab.clock.move(TTL_S - 1)
    assert isinstance(await lab.claim(), Waiting)
    lab.clock.move(1)
    assert isinstance(await lab.claim(), Claimed)


async def test_a_waiter_with_a_bad_connection_still_replaces_a_dead_holder(lab):
    for _ in range(OUTAGES_MAX):
        await rejects_connections(lab)
        assert isinstance(await lab.claim(), Waiting)
    await rejects_connections(lab)
    assert isinstance(await lab.claim(), Claimed)


async def test_a_holder_has_its_own_ttl_after_a_revoked_permission_is_granted_again(lab):
    lab.server.ask("CREATE ROLE app LOGIN")
    lab.server.ask("GRANT USAGE ON SCHEMA incumbent TO app")
    lab.server.ask("GRANT ALL ON ALL TABLES IN SCHEMA incumbent TO app")
    settings = PostgresSettings.parse(f"postgresql://app@{lab.front.host}/postgres")
    await lab.engine.close()
    engine = await PostgresEngine.open(settings, clock=lab.clock)
    try:
        session = await engine.open_session(3600, secrets.token_hex(16))
        await engine.end_session(lab.session.ref)
        member, _ = await engine.stand(session, "g", secrets.token_hex(16), b"")
        lab.server.ask("REVOKE UPDATE ON incumbent.session FROM app")
        lab.clock.move(TTL_S)
        await engine.roster("g")
        with pytest.raises(NotAllowed):
            await engine.renew(session)
        lab.server.ask("GRANT UPDATE ON incumbent.session TO app")
        await engine.renew(session)
        assert isinstance(await engine.claim(member), Waiting)
        lab.clock.move(TTL_S)
        assert isinstance(await engine.claim(member), Claimed)
    finally:
        await engine.close()
