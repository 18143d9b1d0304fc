"""What the PostgreSQL engine declares and does for each kind of standby, and on a retired server.

`test_topologies` runs the same set-ups with real candidate processes.
"""

import asyncio
import secrets
from contextlib import nullcontext
from dataclasses import replace
from types import SimpleNamespace

import psycopg
import pytest

import incumbent
from incumbent.engines import registry
from incumbent.engines.postgres import standbys
from incumbent.engines.postgres.doctor import examine
from incumbent.engines.postgres.history import PostgresHistory
from incumbent.engines.postgres.pool import PostgresHeader
from incumbent.engines.postgres.queries import Replication
from incumbent.engines.postgres.settings import PostgresSettings
from incumbent.errors import EngineUnavailable, IncarnationChanged, Unsupported
from tests.engines.leading import lead, opened, until_reached
from tests.engines.topologies.balancer import balancer
from tests.servers.postgres import PRIMARY, STANDBY, postgres

FORMER = PostgresHeader("uuid", 0, 1, 5000, "monday")
CURRENT = PostgresHeader("uuid", 0, 2, 1000, "tuesday")


@pytest.mark.parametrize(
    ("setting", "connected", "expected"),
    [
        ("a", ["a"], True),
        ("a", [], True),
        ("a", ["A", "pg_basebackup"], True),
        ('"node-1"', ["node-1"], True),
        ('"a,b"', ["a,b"], True),
        ("FIRST 1 (a)", ["a"], True),
        ('any 2("a", b)', ["a", "b"], True),
        ("2 (a, b)", ["a", "b"], True),
        ("", [], False),
        ("a, b", ["a"], False),
        ("FIRST 1 (a, b)", ["a", "b"], False),
        ("ANY 2 (a, b, c)", ["a", "b", "c"], False),
        ("*", ["a"], False),
        ('ANY 1 ("*")', ["a"], False),
        ("walreceiver", ["walreceiver", "WalReceiver"], False),
    ],
)
def test_a_primary_with_a_spare_standby_can_commit_alone(setting, connected, expected):
    assert standbys.needs_every_standby(setting, connected) is expected


@pytest.mark.parametrize(
    ("other", "recovers"), [(FORMER, True), (replace(CURRENT, flushed=1, started="wednesday"), False)]
)
def test_a_response_from_a_former_primary_is_no_loss_of_data(other, recovers):
    history = PostgresHistory()
    history.learn(CURRENT)
    history.look(history.position, other)
    with pytest.raises(IncarnationChanged):
        history.check(history.position, other)
    history.look(history.position, replace(CURRENT, started="after a restart"))
    assert (history.need.position == history.position) is recovers


def test_a_late_response_from_before_a_move_is_rejected_alone():
    history, moved = PostgresHistory(), PostgresHeader("uuid", 1, 1, 200, "tuesday")
    history.learn(FORMER)
    floor, late = history.position, replace(moved, incarnation=0, flushed=100)
    history.learn(moved)
    with pytest.raises(IncarnationChanged):
        history.check(floor, late)
    history.check(history.position, moved)


async def codes(url):
    return {finding.code for finding in (await examine(url)).findings}


@pytest.mark.slow
async def test_the_guarantees_follow_synchronous_standby_names(monkeypatch, caplog):
    monkeypatch.setattr(standbys, "RECHECK_NS", 0)
    with postgres(standby="synchronous", fsync="off") as server:
        url = f"{server.url()}?standby=synchronous"
        async with opened(url) as engine:
            assert engine.guarantees.survives_partition
            assert "postgresql-spare-standby" not in await codes(url)
            session, _ = await lead(engine)
            server.wait_for_standbys(f"FIRST 1 ({STANDBY}, other)")
            server.until("SELECT 1 WHERE current_setting('synchronous_standby_names') <> 'standby'")
            await engine.renew(session)
            assert not engine.guarantees.survives_partition
            assert "no longer guarantees survives_partition" in caplog.text
        assert "postgresql-spare-standby" in await codes(url)
        with pytest.raises(Unsupported, match="survives_partition"):
            await registry.connect(url, require=["survives_partition"])
        url += "&old_primary=stopped"
        assert "postgresql-spare-standby" not in await codes(url)
        await (await registry.connect(url, require=["survives_partition"])).close()


@pytest.mark.slow
@pytest.mark.parametrize("more", ["", "&old_primary=stopped"])
async def test_without_a_synchronous_standby_a_new_process_leads_and_declares_less(more, monkeypatch, caplog):
    monkeypatch.setattr(standbys, "RECHECK_NS", 0)
    with postgres(standby="asynchronous", fsync="off") as server:
        url = f"{server.url()}?standby=synchronous{more}"
        async with opened(url) as engine:
            session, _ = await lead(engine)
            declared = engine.guarantees
            assert not any([declared.survives_failover, declared.survives_partition, declared.linearizable])
            assert caplog.text.count("synchronous_standby_names is empty") == 1
            with pytest.raises(Unsupported, match="survives_failover"):
                await registry.connect(url, require=["survives_failover"])
            server.wait_for_standbys(STANDBY)
            await engine.renew(session)
            assert engine.guarantees.survives_failover
            assert engine.guarantees.survives_partition


@pytest.mark.slow
@pytest.mark.parametrize("was", ["synchronous", "asynchronous"])
async def test_standby_synchronous_waits_after_a_promotion_unless_a_synchronous_standby_was_seen(was):
    with postgres(standby=was, fsync="off") as server, balancer(server.addresses[PRIMARY]) as front:
        url = f"postgresql://postgres@{front.host}/postgres?standby=synchronous"
        async with opened(url) as running:
            session, _ = await lead(running)
            server.shut_down()
            server.promote()
            server.ask("ALTER SYSTEM SET synchronous_standby_names = ''", name=STANDBY)
            server.ask("SELECT pg_reload_conf()", name=STANDBY)
            server.until("SELECT 1 WHERE current_setting('synchronous_standby_names') = ''", STANDBY)
            front.server = server.addresses[STANDBY]
            async with opened(url) as new:
                with pytest.raises(IncarnationChanged, match="No term starts"):
                    await lead(new, "other")
            waits = pytest.raises(IncarnationChanged, match="No term starts")
            with waits if was == "asynchronous" else nullcontext():
                await until_reached(lambda: running.renew(session))


async def test_a_running_client_waits_after_a_promotion_that_nobody_recorded():
    """A process of release 0.3.0 leaves no record if it is the first to use the promoted server."""

    async def ask(_):
        return Replication(incarnation=0, timeline=2, setting="", promoted_ns_ago=None, longest_ns=0)

    settings = PostgresSettings.parse("postgresql://app@db.example/app?standby=asynchronous")
    known = standbys.Standbys(settings, SimpleNamespace(now_ns=lambda: 0))
    known.saw_session(30 * 10**9)
    assert not known.is_outdated((0, 1), renewing=False)
    await known.read(ask)
    with pytest.raises(IncarnationChanged, match="No term starts for 30 s"):
        known.check()


@pytest.mark.slow
async def test_after_a_promotion_no_term_starts_until_a_bump_or_the_longest_lease():
    with postgres(standby="asynchronous", fsync="off") as server:
        async with opened(server.url()) as holder:
            await holder.open_session(600.0, secrets.token_hex(16))
        server.part()
        server.promote()
        server.ask("REVOKE SELECT ON pg_stat_replication FROM PUBLIC", name=STANDBY)
        server.ask("CREATE ROLE app LOGIN; GRANT USAGE ON SCHEMA incumbent TO app", name=STANDBY)
        server.ask("GRANT ALL ON ALL TABLES IN SCHEMA incumbent TO app", name=STANDBY)
        url = server.url(STANDBY).replace("postgres@", "app@")
        async with opened(url) as observer:  # before any candidate has recorded the promotion
            assert 500 < (await observer.roster("any")).wait_s <= 600
        for group in ("first client", "later client"):
            async with opened(url) as engine:
                with pytest.raises(IncarnationChanged, match="No term starts for 600 s"):
                    await lead(engine, group, ttl=1.0)
                assert 500 < (await engine.roster(group)).wait_s <= 600
        async with opened(url) as observer:  # such as `incumbent why`
            assert 500 < (await observer.roster("any")).wait_s <= 600
        async with opened(url) as engine:
            with pytest.raises(IncarnationChanged):
                await lead(engine, "before the bump")
            await registry.bump(url)
            await lead(engine, "after the bump")
        async with opened(url) as observer:
            assert (await observer.roster("any")).wait_s == 0


@pytest.mark.slow
async def test_a_retired_server_confirms_nothing_unless_the_url_overrides_it():
    with postgres(fsync="off") as server:
        async with opened(server.url()) as engine:
            session, claimed = await lead(engine)
            await engine.renew(session)
            waiter = await engine.join(await engine.open_session(60.0, secrets.token_hex(16)), "g", "r", b"")
            server.make_read_only()
            for _ in ("an open connection", "a new one"):
                for call in (
                    lambda: engine.renew(session),
                    lambda: engine.claim(claimed.member),
                    lambda: engine.claim(waiter),
                ):
                    with pytest.raises(EngineUnavailable, match="default_transaction_read_only"):
                        await call()
            assert len((await engine.roster("g")).members) == 2
        assert "postgresql-read-only" in await codes(server.url())
        async with opened(f"{server.url()}?options=-c%20default_transaction_read_only%3Doff") as engine:
            await lead(engine, "overridden")
        with psycopg.connect(
            server.url(), autocommit=True, options="-c default_transaction_read_only=off"
        ) as admin:
            admin.execute("ALTER DATABASE template1 SET default_transaction_read_only = on")
        with pytest.raises(EngineUnavailable, match="default_transaction_read_only"):
            await registry.connect(server.url(database="template1"))


@pytest.mark.slow
async def test_after_a_timeout_the_next_call_uses_a_new_connection(monkeypatch):
    monkeypatch.setattr("incumbent.net.shared_connections.WAIT_S_MAX", 0)
    with postgres(fsync="off") as server, balancer(server.addresses[PRIMARY]) as front:
        async with opened(f"postgresql://postgres@{front.host}/postgres?timeout=1") as engine:
            # These are not batched, and they overlap, so each opens a connection.
            front.delay_s = 0.05
            await asyncio.gather(*(engine.open_session(60.0, f"{n:032x}") for n in range(4)))
            front.delay_s = 0
            assert front.forget() >= 4
            with pytest.raises(EngineUnavailable, match="no response"):
                await engine.roster("g")
            assert (await engine.roster("g")).members == ()


@pytest.mark.slow
async def test_connections_to_the_former_primary_are_replaced():
    with (
        postgres(standby="asynchronous", fsync="off") as server,
        balancer(server.addresses[PRIMARY]) as front,
    ):
        async with opened(f"postgresql://postgres@{front.host}/postgres") as engine:
            session, _ = await lead(engine)
            await engine.read_cell("g", "c")  # on a connection that stays with the former primary
            server.part()
            server.promote()
            async with incumbent.connect(server.url(STANDBY), guardian=False) as cluster:
                await cluster.election("only-on-the-new-primary").operations.pause()
            front.server = server.addresses[STANDBY]
            with pytest.raises(IncarnationChanged, match="promoted"):
                await engine.renew(session)
            names = [group.name async for page in engine.list_groups() for group in page]
            assert "only-on-the-new-primary" in names


@pytest.mark.slow
async def test_a_bump_before_the_first_client_ends_the_wait():
    with postgres(standby="asynchronous", fsync="off") as server:
        async with opened(server.url()) as holder:
            await lead(holder)
        server.part()
        server.promote()
        await registry.bump(server.url(STANDBY))
        async with opened(server.url(STANDBY)) as engine:
            await lead(engine, "other")


@pytest.mark.slow
async def test_an_observer_leaves_a_retired_server(monkeypatch):
    monkeypatch.setattr("incumbent.engines.postgres.connection.RETIRED_S_MAX", 0.1)
    with postgres(fsync="off") as server, balancer(server.addresses[PRIMARY]) as front:
        async with opened(f"postgresql://postgres@{front.host}/postgres") as engine:
            await engine.roster("g")
            server.make_read_only()
            if (
                float(server.version) < 14
            ):  # it doesn't report the change, so the manual says to end the connections
                front.disconnect()
                await asyncio.sleep(0.2)
            for _ in ("notices", "reconnects"):
                await engine.roster("g")
            front.server = server.addresses[STANDBY]  # nothing listens there
            await asyncio.sleep(0.2)
            with pytest.raises(EngineUnavailable, match="connection failed"):
                await engine.roster("g")
