"""Getting to a PostgreSQL: of several hosts to the one that works, past connections that were forgotten, and refused by its name."""

import asyncio
import socket
import time
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace

import pytest

import incumbent
from incumbent.engines import registry
from incumbent.engines.postgres import connect
from incumbent.engines.postgres.connection import PostgresConnection
from incumbent.engines.postgres.hosts import PostgresHosts
from incumbent.engines.postgres.pool import PostgresPool
from incumbent.engines.postgres.queries import peek
from incumbent.engines.postgres.settings import PostgresSettings
from incumbent.errors import (
    EngineUnavailable,
    IncumbentError,
    InvalidInput,
    NotAllowed,
    Overloaded,
)
from incumbent.recipes import Lock
from tests.closing import CloseLater
from tests.engines.leading import lead, opened, until_reached
from tests.servers.packages import NotAvailable
from tests.servers.postgres import PRIMARY, STANDBY, Postgres, postgres

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def server() -> Iterator[Postgres]:
    with postgres(fsync="off", allow_system_table_mods="on") as server:
        yield server


async def test_the_first_of_two_silent_hosts_gets_at_most_half_of_the_timeout():
    with socket.create_server(("127.0.0.1", 0)) as one, socket.create_server(("127.0.0.1", 0)) as two:
        hosts = ",".join(f"127.0.0.1:{each.getsockname()[1]}" for each in (one, two))
        with pytest.raises(EngineUnavailable) as raised:
            await registry.connect(f"postgresql://postgres@{hosts}/postgres?timeout=2")
    assert float(str(raised.value).partition("no connection in ")[2].split()[0]) <= 1


async def test_a_silent_host_costs_its_share_of_the_time_and_once(
    server: Postgres, close_later: CloseLater
) -> None:
    host, port = server.addresses[PRIMARY]
    with socket.create_server(("127.0.0.1", 0)) as silent:  # accepts, and never answers
        url = f"postgresql://postgres@127.0.0.1:{silent.getsockname()[1]},{host}:{port}/postgres?timeout=2"
        async with opened(url) as engine:
            session, _ = await lead(engine)
            engine._calls.forget()
            silent.setblocking(False)
            with suppress(BlockingIOError):
                while True:
                    silent.accept()[0].close()
            await engine.read_cell("g", "c")
            with pytest.raises(BlockingIOError):  # the one that worked is asked first
                silent.accept()
            guardian = close_later(registry.ender(url))
            assert await guardian.end(session.ref) is True
            await guardian.close()


@pytest.mark.usefixtures("no_promotion_wait")
async def test_a_promoted_standby_is_found_behind_a_primary_that_says_nothing() -> None:
    """P45: and it is kept to, also when the old one is back, and by a role that writes only when it says so."""
    with postgres(standby="asynchronous", fsync="off") as server:
        hosts = ",".join(f"{host}:{port}" for host, port in server.addresses.values())
        url = f"postgresql://postgres@{hosts}/postgres?timeout=1&standby=asynchronous"
        async with opened(url) as engine:
            await lead(engine)
            server.until_replicated()
            server.stop()
            server.promote()
            begun = time.monotonic()
            await until_reached(lambda: lead(engine, "h"))
            assert time.monotonic() - begun < 5
            server.go_on()
            _, port = server.addresses[STANDBY]
            for name, choosing in (
                (PRIMARY, PostgresHosts(PostgresSettings.parse(url))),
                (STANDBY, engine._calls._hosts),
            ):
                server.ask("ALTER ROLE postgres SET default_transaction_read_only = on", name=name)
                # A host that misses its share of one second on a busy machine would be skipped.
                choosing.settings = replace(choosing.settings, timeout_s=30.0)
                link = await choosing.connect()
                chosen = link._connection.info.port
                await link.close()
                assert chosen == port


@pytest.mark.parametrize(("ttl", "for_renewals"), [(19, 0), (60, 2)])
async def test_the_first_lock_needs_one_connection_and_four_queries(url, monkeypatch, ttl, for_renewals):
    """They identify the server, check the schema, open the session, and join. A long lease is also renewed once."""
    async with opened(url) as earlier:
        await lead(earlier)
    used = list[PostgresConnection]()

    def counted(real):
        def call(link, *arguments):
            used.append(link)
            return real(link, *arguments)

        return call

    for method in ("run", "exchange"):
        monkeypatch.setattr(PostgresConnection, method, counted(getattr(PostgresConnection, method)))
    async with incumbent.connect(url, ttl=ttl, guardian=False) as cluster, Lock(cluster, "first").hold():
        assert used == 4 * used[:1] + for_renewals * used[-1:]


async def test_a_connection_that_was_quiet_is_closed(server: Postgres, monkeypatch) -> None:
    """Something on the way may have forgotten it, and would not say so."""
    monkeypatch.setattr("incumbent.net.shared_connections.WAIT_S_MAX", 0)  # so that each call opens one
    settings = PostgresSettings.parse(f"{server.url()}?schema=quiet&application_name=quiet")
    await (await connect(settings.url)).close()
    pool = PostgresPool(PostgresHosts(settings), 4, idle_s=1.0)
    count = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'quiet'"
    # Calls wouldn't overlap if one ended before the next had connected, and the pool would keep fewer.
    connections = [await pool._connections.take(urgent=False) for _ in range(4)]
    assert server.ask(count) == [(4,)]
    for connection in connections:
        pool._connections.give_back(connection)
    assert len(list(pool._idle)) == 4
    async with asyncio.timeout(20):
        while server.ask(count) != [(1,)]:  # the one in use is left
            await asyncio.sleep(0.05)
            await pool.ask(peek("g"))
        while server.ask(count) != [(0,)]:
            await asyncio.sleep(0.05)
    await pool.ask(peek("g"))
    await pool.close()


async def test_who_is_refused_for_good_is_told_so(server: Postgres) -> None:
    server.ask("CREATE ROLE app LOGIN PASSWORD 'right'")
    server.ask("CREATE ROLE nologin NOLOGIN")
    rules = server.data(PRIMARY) / "pg_hba.conf"
    rules.write_text("host all app all scram-sha-256\nhost all shut all reject\n" + rules.read_text())
    server.ask("SELECT pg_reload_conf()")
    address = "{}:{}".format(*server.addresses[PRIMARY])
    cases: tuple[tuple[str, type[IncumbentError], str], ...] = (
        (f"app:wrong@{address}/postgres", NotAllowed, "password"),
        (f"nobody@{address}/postgres", NotAllowed, "does not exist"),
        (f"nologin@{address}/postgres", NotAllowed, "log in"),
        (f"shut@{address}/postgres", NotAllowed, "pg_hba"),
        (f"postgres@{address}/nothing", InvalidInput, "nothing"),
        (f"app:right@{address}/postgres", NotAllowed, "CREATE SCHEMA"),
    )
    for place, error, says in cases:
        with pytest.raises(error, match=says):
            await connect(f"postgresql://{place}")
    server.ask("CREATE SCHEMA app AUTHORIZATION app")
    async with opened(f"postgresql://app:right@{address}/postgres?schema=app") as engine:
        session, _ = await lead(engine)
        await engine.renew(session)
        server.ask("ALTER ROLE app PASSWORD 'changed'")
        engine._calls.forget()
        with pytest.raises(NotAllowed, match="password"):
            await engine.read_cell("g", "c")
        await engine.renew(session)


@pytest.mark.parametrize("schema", ["user", "order", "default"])
async def test_a_schema_may_be_called_like_a_word_of_sql(server: Postgres, schema: str) -> None:
    async with opened(f"{server.url()}?schema={schema}") as engine:
        watch = engine.watch("g", (await engine.roster("g")).cursor)
        waiting = asyncio.ensure_future(anext(watch))
        await lead(engine)
        async with asyncio.timeout(5):
            await waiting
        await watch.aclose()


async def test_on_a_full_disk_leaders_lead_on_and_leave_and_others_follow() -> None:
    """Rows take the place of rows that are gone. Only new tables need room."""
    server = Postgres(fsync="off", wal_keep_size="0", max_wal_size="48MB")
    try:
        try:
            server.make_on_a_small_disk(150)
        except NotAvailable as error:
            pytest.skip(str(error))
        server.start()
        async with opened(f"{server.url()}?timeout=2") as engine:
            session, claimed = await lead(engine)
            with pytest.raises(OSError, match="No space"):
                (server.data(PRIMARY) / "filler").write_bytes(bytes(150 << 20))
            for _ in range(200):
                await engine.renew(session)
            await engine.leave(claimed.member)
            await lead(engine)
            assert await engine.end_session(session.ref) is True
            with pytest.raises(Overloaded, match="No space"):
                await connect(f"{server.url()}?schema=other")
    finally:
        server.close()


async def test_hosts_that_all_fail_are_named(server: Postgres) -> None:
    host, port = server.addresses[STANDBY]
    with pytest.raises(EngineUnavailable, match=f"{host}:{port}: .*refused.*; {host}:1: "):
        await connect(f"postgresql://postgres@{host}:{port},{host}:1/postgres")
