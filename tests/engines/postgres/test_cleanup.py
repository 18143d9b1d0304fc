"""What PostgreSQL stores for unused names, who may delete it, and tables and passwords that belong to the application."""

import asyncio
import os
from collections.abc import Iterator
from contextlib import aclosing
from itertools import count
from pathlib import Path

import pytest

from incumbent.engines import registry
from incumbent.engines.api import CellWrite
from incumbent.engines.postgres import cleanup_sql, sweeper
from incumbent.engines.postgres.connection import PostgresConnection, Row
from incumbent.errors import EngineUnavailable, InvalidInput, NotAllowed, WatchLost
from tests.engines.leading import lead, opened
from tests.engines.lock_names import cycle, cycle_in_worker, new_session
from tests.engines.postgres.test_functions import RIGHTS
from tests.releases.processes import until, worker
from tests.releases.trees import PREVIOUS, released_env
from tests.servers.postgres import PRIMARY, Postgres, postgres

pytestmark = pytest.mark.slow
SCHEMAS = (f"c{number}" for number in count())
NAMES = int(os.environ.get("INCUMBENT_TEST_NAMES", "100"))
SWEEP_EVERY = 16


@pytest.fixture(scope="module")
def server() -> Iterator[Postgres]:
    with postgres(fsync="off") as server:
        yield server


@pytest.fixture
def schema(monkeypatch: pytest.MonkeyPatch) -> str:
    monkeypatch.setattr(sweeper, "SWEEP_EVERY", SWEEP_EVERY)
    monkeypatch.setattr(sweeper, "CLOSE_TIMEOUT_S", 30.0)
    return next(SCHEMAS)


@pytest.fixture
def url(server: Postgres, schema: str) -> str:
    return f"{server.url()}?schema={schema}&timeout=30"


def rows(server: Postgres, schema: str, table: str) -> int:
    return int(server.ask(f"SELECT count(*) FROM {schema}.{table}")[0][0])


async def findings(url: str) -> set[str]:
    return {finding.code for finding in (await registry.examine(url)).findings}


async def test_released_names_leave_nothing_while_the_session_lives(
    server: Postgres, url: str, schema: str
) -> None:
    async with opened(url) as engine:
        session, held = await lead(engine, "held", ttl=3600)
        await engine.write_cells("data", [CellWrite("c", b"v", None)], None)
        for number in range(NAMES):
            await cycle(engine, session, f"lock/{number}")
        assert rows(server, schema, "team") <= SWEEP_EVERY + 3
        assert rows(server, schema, "member") <= SWEEP_EVERY + 2
        assert await engine.claim(held.member) == held
    assert server.ask(f"SELECT name FROM {schema}.team ORDER BY name") == [("",), ("data",), ("held",)]


async def test_what_a_dead_process_left_is_swept_by_another(server: Postgres, url: str, schema: str) -> None:
    async with opened(url) as engine:
        server.ask(f"INSERT INTO {schema}.team (name) VALUES ('left behind')")
        server.ask(f"INSERT INTO {schema}.session VALUES ('dead', 1000000, 0, 1, 0)")
        await cycle(engine, await new_session(engine), "g")
        await engine._sweeper.sweep()
        assert [page async for page in engine.list_groups()] == []
        await until(lambda: rows(server, schema, "session") == 1)


@pytest.mark.parametrize("version", [None, pytest.param(PREVIOUS, marks=pytest.mark.long)])
async def test_tokens_of_a_swept_name_rise_for_other_processes(
    server: Postgres, url: str, schema: str, version: str | None
) -> None:
    """P30: also if the counter was far ahead of the server's clock, from which a new row starts."""
    async with worker(version and released_env(version)) as other:
        tokens = [await other(cycle_in_worker, url, "g")]
        async with opened(url) as engine:
            session = await new_session(engine)
            for _ in range(3):
                server.ask(f"UPDATE {schema}.team SET joins = joins + 1000000000 WHERE name = 'g'")
                tokens += [await cycle(engine, session, "g"), await other(cycle_in_worker, url, "g")]
                await engine._sweeper.sweep()
                assert server.ask(f"SELECT 1 FROM {schema}.team WHERE name = 'g'") == []
                tokens.append(await other(cycle_in_worker, url, "g"))
    assert tokens == sorted(set(tokens))


async def test_a_delayed_join_stays_void_after_a_sweep(url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """P2: no process would claim for its member."""
    real, delayed = PostgresConnection.exchange, asyncio.Queue[bytes]()

    async def hold_back(_link: PostgresConnection, statements: bytes, *_: object) -> list[Row]:
        delayed.put_nowait(statements)
        return await asyncio.Future()

    async with opened(url) as engine:
        session = await new_session(engine)
        with monkeypatch.context() as patch:
            patch.setattr(PostgresConnection, "exchange", hold_back)
            standing = asyncio.create_task(engine.stand(session, "g", "r", b"late"))
            statements = await delayed.get()
            standing.cancel()
            await asyncio.wait([standing])
        await cycle(engine, session, "g")
        await engine._sweeper.sweep()
        assert [page async for page in engine.list_groups()] == []
        link = await engine._hosts.connect()
        try:
            assert b"left" in (await real(link, statements))[0]
        finally:
            await link.close()
        assert (await engine.roster("g")).members == ()


async def test_a_role_with_the_released_rights_needs_no_owner(
    server: Postgres, url: str, schema: str
) -> None:
    async with opened(url):
        digest = cleanup_sql.ANY.rpartition("_")[2]
        for name in ("sweep", "prune", cleanup_sql.TRIGGER):
            server.ask(f"DROP FUNCTION {schema}.{name}_{digest} CASCADE")
    server.ask(f"CREATE ROLE {schema} LOGIN; GRANT USAGE ON SCHEMA {schema} TO {schema}")
    for table, rights in RIGHTS.items():
        server.ask(f"GRANT {rights} ON {schema}.{table} TO {schema}")
    theirs = url.replace("postgres@", f"{schema}@", 1)
    async with opened(theirs) as engine:
        session = await new_session(engine)
        for number in range(SWEEP_EVERY):
            await cycle(engine, session, f"lock/{number}")
        assert (rows(server, schema, "team"), rows(server, schema, "member")) == (SWEEP_EVERY, 1)
        with pytest.raises(NotAllowed, match="as its owner"):
            await engine.prune_group("lock/0", {})

        async with opened(url):
            await cycle(engine, session, "new")
        assert "postgresql-names-stay" in await findings(theirs)
        server.ask(f"GRANT DELETE ON {schema}.team, {schema}.cell TO {schema}")
        assert "postgresql-names-stay" not in await findings(theirs)
        assert await engine.prune_group("lock/0", {})
    assert rows(server, schema, "team") == 1


async def test_nothing_is_deleted_without_the_trigger(server: Postgres, url: str, schema: str) -> None:
    async with opened(url) as engine:
        server.ask(f"ALTER TABLE {schema}.team DISABLE TRIGGER {cleanup_sql.TRIGGER}")
        await cycle(engine, await new_session(engine), "g")
        with pytest.raises(NotAllowed, match=cleanup_sql.TRIGGER):
            await engine.prune_group("g", {})
    assert server.ask(f"SELECT name FROM {schema}.team") == [("g",)]


async def test_a_listing_has_several_pages(server: Postgres, url: str, schema: str) -> None:
    async with opened(url) as engine:
        server.ask(f"INSERT INTO {schema}.team (name) SELECT 'g' || generate_series(1, 2001)")
        pages = [page async for page in engine.list_groups("g")]
    assert [len(page) for page in pages] == [1000, 1000, 1]
    assert len({group.name for page in pages for group in page}) == 2001


async def test_a_queued_call_does_not_time_out_while_the_server_answers(
    url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The event loop's clock advances by a second with each answer, so the burst lasts for many timeouts."""
    loop, real, skipped = asyncio.get_running_loop(), PostgresConnection.exchange, [0.0]
    real_time = loop.time

    async def exchange(link: PostgresConnection, statements: bytes, end: bytes, *_: object) -> list[Row]:
        rows = await real(link, statements, end)
        skipped[0] += 1.0
        return rows

    # With several connections, the answers on the others would use up the time of a stalled one.
    monkeypatch.setattr("incumbent.engines.postgres.engine.CONNECTIONS_MAX", 1)
    async with opened(url.replace("timeout=30", "timeout=500")) as engine:
        with monkeypatch.context() as patch:
            patch.setattr(PostgresConnection, "exchange", exchange)
            patch.setattr(loop, "time", lambda: real_time() + skipped[0])
            cells = await asyncio.gather(*(engine.read_cell("g", "c") for _ in range(1500)))
    assert len(cells) == 1500


@pytest.mark.parametrize("tables", [("session", "team", "member"), ("meta",)])
async def test_tables_of_the_application_are_named_and_left_alone(
    server: Postgres, url: str, schema: str, tables: tuple[str, ...]
) -> None:
    server.ask(f"CREATE SCHEMA {schema}")
    for table in tables:
        server.ask(f"CREATE TABLE {schema}.{table} AS SELECT 1 AS format")
    for attempt in (registry.connect, registry.look, registry.bump):
        with pytest.raises(InvalidInput, match=", ".join(f"{schema}.{table}" for table in sorted(tables))):
            await attempt(url)
    assert "postgresql-name-clash" in await findings(url)
    objects = "SELECT relname FROM pg_class WHERE relnamespace = %s::regnamespace UNION SELECT proname FROM pg_proc WHERE pronamespace = %s::regnamespace"
    assert {name for (name,) in server.ask(objects, schema, schema)} == set(tables)
    assert all(server.ask(f"SELECT * FROM {schema}.{table}") == [(1,)] for table in tables)


def password_role(server: Postgres, name: str, password: str) -> str:
    """Create a role that must give its password. Returns the server's address."""
    server.ask(f"CREATE ROLE \"{name}\" LOGIN SUPERUSER PASSWORD '{password}'")
    rules = server.data(PRIMARY) / "pg_hba.conf"
    rules.write_text(f'host all "{name}" all md5\n' + rules.read_text())
    ((loaded,),) = server.ask("SELECT pg_conf_load_time()::text")
    server.ask("SELECT pg_reload_conf()")
    server.until(f"SELECT 1 WHERE pg_conf_load_time() > '{loaded}'")
    return "{}:{}".format(*server.addresses[PRIMARY])


@pytest.mark.parametrize(("option", "line"), [("password_file", "{}\n"), ("passfile", "*:*:*:*:{}\n")])
async def test_a_rotated_password_is_read_for_the_next_connection(
    server: Postgres, schema: str, tmp_path: Path, option: str, line: str
) -> None:
    file = tmp_path / "password"
    file.touch(0o600)
    file.write_text(line.format("first"))
    address = password_role(server, schema, "first")
    url = f"postgresql://{schema}@{address}/postgres?schema={schema}&timeout=30&{option}={file}"
    async with opened(url) as engine:
        session = await new_session(engine)
        server.ask(f"ALTER ROLE {schema} PASSWORD 'second'")
        with pytest.raises(NotAllowed, match="password authentication failed"):
            await engine.renew(session)  # opens the connection for renewals
        file.write_text(line.format("second"))
        await engine.renew(session)
        guardian = registry.ender(url)
        try:
            assert await guardian.end(session.ref)
        finally:
            await guardian.close()


async def test_urls_in_the_style_of_hosting_providers_connect(server: Postgres, schema: str) -> None:
    address = password_role(server, "postgres.project@server", "p#w/@:")
    login, (host, port) = "postgres.project%40server:p%23w%2F%40%3A", address.split(":")
    tokens = []
    for url in (
        f"postgres://{login}@{address}/postgres?sslmode=prefer&channel_binding=prefer&connect_timeout=15",
        f"postgresql+asyncpg://{login}@{address}/postgres?pgbouncer=true&options=-c%20search_path%3Dpublic",
        f"db+postgresql://{login}@/postgres?host={host}&port={port}&target_session_attrs=read-write",
    ):
        async with opened(f"{url}&schema={schema}&timeout=30") as engine:
            tokens.append(await cycle(engine, await new_session(engine), "g"))
    assert tokens == sorted(set(tokens))


async def test_a_call_after_close_fails_instead_of_waiting(url: str) -> None:
    async with opened(url) as engine:
        await engine.read_cell("g", "c")
    async with asyncio.timeout(60):
        with pytest.raises(EngineUnavailable, match="closed"):
            await engine.read_cell("g", "c")


async def test_a_watch_reports_a_loss_that_happened_while_its_reader_was_busy(
    url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with opened(url) as engine:
        cursor = (await engine.roster("g")).cursor
        await lead(engine, ttl=3600)
        async with aclosing(engine.watch("g", cursor)) as watch:
            await anext(watch)
            engine._wakeups._lose()
            monkeypatch.setattr(engine._wakeups, "wait", lambda *_: pytest.fail("nothing would wake it"))
            with pytest.raises(WatchLost):
                await anext(watch)
