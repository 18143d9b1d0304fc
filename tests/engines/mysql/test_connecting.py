"""Connecting to a real MySQL: credentials, privileges, TLS, limits, and what a user gets wrong."""

import asyncio
import json
import subprocess
import sys
from contextlib import closing, contextmanager

import pytest

from incumbent.engines import registry
from incumbent.engines.api import CellWrite
from incumbent.engines.inputs import NeverUsed
from incumbent.engines.mysql.connection import MysqlConnection
from incumbent.engines.mysql.store import schema
from incumbent.engines.records.store import VersionedRecord
from incumbent.errors import EngineUnavailable, InvalidInput, NotAllowed, OutcomeUnknown, Unsupported
from tests.engines.leading import ended_by_the_guardian, lead, opened, until_reached
from tests.engines.topologies.balancer import balancer
from tests.examples import ROOT, blocks
from tests.fencing.forking import in_a_child
from tests.net.certificates import Authority
from tests.net.ports import free_port
from tests.servers.mysql import DATABASE, NEWEST, PASSWORD, PRIMARY, USER, VERSION, mysql

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("tls"))


@pytest.fixture(scope="module")
def server(authority):
    files = authority.issue("localhost")
    with mysql(ssl_cert=files.certificate, ssl_key=files.key, ssl_ca=authority.file) as server:
        yield server


def table_of(url):
    return url.rpartition("table=")[2]


def exists(server, url):
    return bool(server.ask("SHOW TABLES LIKE %s", table_of(url)))


@contextmanager
def setting(server, name, value):
    ((before,),) = server.ask(f"SELECT @@global.{name}")
    server.ask(f"SET GLOBAL {name} = {value}")
    try:
        yield
    finally:
        server.ask(f"SET GLOBAL {name} = {before}")


def connections(server, user):
    """Without the killed ones, which MySQL 8.0.19 sometimes lists for minutes."""
    query = "SELECT id FROM information_schema.processlist WHERE user = %s AND command != 'Killed'"
    return server.ask(query, user)


@pytest.mark.parametrize(
    ("old", "new", "error", "says"),
    [
        (PASSWORD, "wrong-password", NotAllowed, "Access denied"),
        (f"/{DATABASE}?", "/other?", NotAllowed, "to database 'other'"),
        (f"{USER}:{PASSWORD}@", "anywhere:" + PASSWORD + "@", InvalidInput, "'missing' does not exist"),
    ],
)
async def test_a_wrong_login_or_database_is_named(server, url, old, new, error, says):
    if error is InvalidInput:
        server.grant("anywhere", "SELECT", "*.*")
        url = url.replace(f"/{DATABASE}?", "/missing?")
    with pytest.raises(error, match=says) as raised:
        await registry.connect(url.replace(old, new))
    assert PASSWORD not in str(raised.value)
    assert "wrong-password" not in str(raised.value)
    assert not exists(server, url)


@pytest.mark.parametrize("missing", ["SELECT", "INSERT", "UPDATE", "DELETE", "CREATE"])
@pytest.mark.parametrize("has_table", [False, True])
async def test_a_missing_privilege_is_named_and_nothing_changes(server, missing, has_table):
    user = f"no_{missing.lower()}"
    server.grant(user, ", ".join({"SELECT", "INSERT", "UPDATE", "DELETE", "CREATE"} - {missing}))
    url = server.new_url(user=user)
    if has_table:
        server.ask(schema(table_of(url)))
    if has_table and missing == "CREATE":
        async with opened(url) as engine:
            await lead(engine)
        return
    with pytest.raises(NotAllowed, match=f"{missing} command denied.*GRANT"):
        async with opened(url) as engine:
            await lead(engine)
    assert server.dump(table_of(url))[2] == [] if has_table else not exists(server, url)


async def test_the_documented_table_and_grant_are_enough(server):
    server.ask(f"CREATE USER narrow IDENTIFIED BY '{PASSWORD}'")
    (script,) = blocks(ROOT / "docs/engines/mysql.md", "sql")
    for statement in script.replace("TO app", "TO narrow").split(";")[:-1]:
        server.ask(statement)
    async with opened(server.url(user="narrow")) as engine:
        await ended_by_the_guardian(engine, server.url(user="narrow"))


@pytest.mark.parametrize("kind", ["other columns", "another storage engine", "a view"])
async def test_another_table_of_the_same_name_is_left_alone(server, url, kind):
    table = table_of(url)
    server.ask(
        {
            "other columns": f"CREATE TABLE {table} (record_key int PRIMARY KEY, version int, content text)",
            "another storage engine": schema(table).replace("InnoDB", "MyISAM"),
            "a view": f"CREATE VIEW {table} AS SELECT 1 AS one FROM DUAL WHERE FALSE",
        }[kind]
    )
    for call in (registry.connect, registry.bump):
        with pytest.raises(InvalidInput, match=f"{table} exists.*table=NAME"):
            await call(url)
    assert "mysql-name-clash" in {finding.code for finding in (await registry.examine(url)).findings}
    assert server.ask(f"SELECT * FROM {table}") == []


async def test_looking_creates_no_table(server, url):
    with pytest.raises(NeverUsed):
        await registry.look(url)
    assert (await registry.examine(url)).findings == ()
    assert not exists(server, url)


async def test_a_value_above_the_packet_size_changes_nothing(server, url):
    with setting(server, "max_allowed_packet", 128 * 1024):
        async with opened(url) as engine:
            largest = bytes(engine.guarantees.cell_bytes_max)
            await engine.write_cells("g", [CellWrite("c", largest, None)], None)
            for write in (CellWrite("c", largest + b"x", None), CellWrite("d", largest, None)):
                with pytest.raises(InvalidInput, match=r"use at most \d+ bytes"):
                    await engine.write_cells("g", [write], None)
            assert (await engine.read_cell("g", "c")).value == largest
            await lead(engine)
        assert "mysql-small-packets" in {finding.code for finding in (await registry.examine(url)).findings}


async def test_a_server_that_may_lose_commits_does_not_declare_fenced(server, url):
    with setting(server, "innodb_flush_log_at_trx_commit", 2):
        with pytest.raises(Unsupported, match="fenced"):
            await registry.connect(url, require=["fenced"])
        assert "mysql-not-durable" in {finding.code for finding in (await registry.examine(url)).findings}


async def test_a_unix_socket_and_a_list_with_a_dead_host(server, url):
    by_socket = url.replace(server.host(), "") + f"&unix_socket={server.socket()}"
    listed = url.replace(server.host(), f"127.0.0.1:{free_port()},{server.host()}")
    async with opened(by_socket) as one, opened(listed) as two:
        _, claimed = await lead(one)
        assert (await two.roster("g")).token == claimed.token


async def test_no_table_is_created_while_a_listed_host_may_have_it(server, url):
    with pytest.raises(EngineUnavailable, match="did not respond"):
        await registry.connect(url.replace(server.host(), f"127.0.0.1:{free_port()},{server.host()}"))
    assert not exists(server, url)


async def test_a_server_whose_transactions_are_read_only_is_rejected(server, url):
    with (
        setting(server, "tx_read_only" if server.is_mariadb else "transaction_read_only", 1),
        pytest.raises(EngineUnavailable, match="is read-only"),
    ):
        await registry.examine(url)


async def test_tls_is_verified_as_the_url_asks(server, url, authority, tmp_path):
    by_name = url.replace("127.0.0.1", "localhost")
    for good in (f"{url}&ssl-mode=VERIFY_CA&ssl-ca={authority.file}", f"{by_name}&tls_ca={authority.file}"):
        async with opened(good) as engine:
            await lead(engine, good)
    for bad in (f"{by_name}&ssl-ca={Authority(tmp_path).file}", f"{url}&ssl-ca={authority.file}"):
        with pytest.raises(EngineUnavailable, match="certificate"):
            await registry.connect(bad)
    with pytest.raises(InvalidInput, match="cannot be used"):
        await registry.connect(f"{url}&ssl-ca={tmp_path}/missing")


async def test_client_certificates(server, authority):
    server.grant("mutual", "ALL")
    server.ask("ALTER USER mutual REQUIRE X509")
    url, files = server.new_url(user="mutual"), authority.issue("client")
    with pytest.raises(NotAllowed):
        await registry.connect(url)
    async with opened(f"{url}&ssl_cert={files.certificate}&ssl_key={files.key}") as engine:
        await lead(engine)


@pytest.mark.long
async def test_required_tls_is_not_downgraded():
    off = {"tls_version": ""} if VERSION == NEWEST else {"ssl": 0}
    with mysql(**off) as plain:
        async with opened(plain.url()) as engine:
            await lead(engine)
        with pytest.raises(EngineUnavailable, match="SSL is required"):
            await registry.connect(f"{plain.url()}?ssl-mode=REQUIRED")


@pytest.mark.skipif(VERSION == "mariadb", reason="only MySQL caches logins")
async def test_the_first_login_on_a_socket_without_tls_succeeds(server):
    server.grant("uncached", "ALL")
    url = server.new_url(user="uncached").replace(server.host(), f"/{server.socket()}") + "&ssl=false"
    with pytest.raises(NotAllowed, match="Access denied"):
        await registry.connect(url.replace(PASSWORD, "wrong"))
    async with opened(url) as engine:
        await lead(engine)


@pytest.mark.parametrize("privileges", ["ALL", "SELECT, INSERT, UPDATE, DELETE, CREATE"])
async def test_a_function_that_the_server_lacks_does_not_cost_the_connection(server, privileges):
    """Otherwise the check for a replica would try the function's other name on the next listed host."""
    server.grant(user := f"caller{len(privileges)}", privileges)
    async with opened(server.new_url(user=user)) as engine:
        run = engine.store.raw.pool.run
        before = await run("SELECT CONNECTION_ID()")
        with pytest.raises(EngineUnavailable, match=r"error (1305|1370)"):
            await run("SELECT NO_SUCH_FUNCTION()")
        assert await run("SELECT CONNECTION_ID()") == before


async def test_a_database_that_goes_missing_after_connecting_is_an_outage(server):
    server.ask("CREATE DATABASE brief")
    server.grant("brief", "ALL", "brief.*")
    async with opened(server.url(user="brief").removesuffix(DATABASE) + "brief") as engine:
        session, _ = await lead(engine)
        server.ask("RENAME TABLE brief.incumbent_records TO aside")
        server.ask("DROP DATABASE brief")
        engine.store.raw.reconnect()
        with pytest.raises(EngineUnavailable, match="Unknown database"):
            await engine.renew(session)
        server.ask("CREATE DATABASE brief")
        server.ask("RENAME TABLE aside TO brief.incumbent_records")
        await engine.renew(session)


async def test_a_login_that_fails_after_it_was_cancelled_logs_nothing(caplog):
    """Python 3.14 logs the error of a shielded future."""
    accepted = asyncio.Queue()
    async with await asyncio.start_server(lambda _, writer: accepted.put_nowait(writer), "127.0.0.1") as mute:
        url = "mysql://{}:{}/app".format(*mute.sockets[0].getsockname())
        connecting = asyncio.ensure_future(registry.connect(url))
        with closing(await accepted.get()):
            await asyncio.sleep(0.1)
            connecting.cancel()
            await asyncio.sleep(0.2)
    assert connecting.cancelled()
    assert not caplog.records


async def test_a_rotated_password_is_read_from_its_file(server, tmp_path):
    server.grant("rotating", "ALL")
    (file := tmp_path / "password").write_text(PASSWORD + "\r\n")
    url = server.new_url(user="rotating").replace(f":{PASSWORD}", "") + f"&password_file={file}"
    async with opened(url) as engine:
        session, _ = await lead(engine)
        server.ask("ALTER USER rotating IDENTIFIED BY 'pässwörd €'")
        file.write_text("pässwörd €")
        for (connection,) in connections(server, "rotating"):
            server.ask(f"KILL {connection}")
        await until_reached(lambda: engine.renew(session))


async def test_connections_that_the_server_closed_while_idle_cause_no_error(server):
    server.grant("idle", "ALL")
    async with opened(server.new_url(user="idle")) as engine:
        session, claimed = await lead(engine)
        for (connection,) in connections(server, "idle"):
            server.ask(f"KILL {connection}")
        while connections(server, "idle"):
            await asyncio.sleep(0.01)
        await engine.renew(session)
        await engine.leave(claimed.member)


async def test_renewals_continue_at_the_connection_limit_and_after_cancelled_calls(server):
    server.grant("limited", "ALL")
    async with opened(server.new_url(user="limited")) as engine:
        session, _ = await lead(engine)
        server.ask("ALTER USER limited ACCOUNT LOCK")  # no further connection
        for call in (engine.roster("g"), engine.renew(session)):
            task = asyncio.ensure_future(call)
            await asyncio.sleep(0)
            task.cancel()
            await asyncio.wait([task])
            while engine.store.raw.pool._busy:
                await asyncio.sleep(0.01)
        await asyncio.gather(*(engine.roster(str(n)) for n in range(20)), return_exceptions=True)
        await engine.renew(session)


@pytest.fixture
def logins(monkeypatch):
    """The password of each login from now on."""
    passwords, log_in = [], MysqlConnection._log_in

    def record(self, descriptor, settings, password, context):
        passwords.append(password.decode())
        log_in(self, descriptor, settings, password, context)

    monkeypatch.setattr(MysqlConnection, "_log_in", record)
    return passwords


async def check_address(engine, session):
    await engine.renew(session)
    engine.store.raw.pool.check_address(0)
    await asyncio.gather(*engine.store.raw.pool._checks)


async def test_a_rejected_address_check_warns_once_and_waits_for_another_password(
    server, caplog, logins, tmp_path
):
    server.grant("rotated", "ALL")
    (file := tmp_path / "password").write_text(PASSWORD)
    url = server.new_url(user="rotated").replace(f":{PASSWORD}@", "@")
    async with opened(url, password_file=file) as engine:
        session, _ = await lead(engine)
        await check_address(engine, session)
        for valid, known, tried, warnings in (
            ("new", PASSWORD, [PASSWORD], 1),
            ("new", PASSWORD, [], 0),
            ("new", "new", ["new"], 0),
            ("newer", "new", ["new"], 1),
        ):
            caplog.clear()
            logins.clear()
            server.ask(f"ALTER USER rotated IDENTIFIED BY '{valid}'")
            file.write_text(known)
            await check_address(engine, session)
            assert logins == tried
            assert ["error 1045" in each for each in caplog.messages if "moved" in each] == [True] * warnings


@pytest.mark.parametrize("limit", ["CONNECTIONS", "QUERIES"])
async def test_address_checks_use_a_hundredth_of_an_hourly_limit(server, logins, limit):
    server.grant(user := f"hourly_{limit.lower()}", "ALL")
    server.ask(f"ALTER USER {user} WITH MAX_{limit}_PER_HOUR 1000")
    async with opened(server.new_url(user=user)) as engine:
        session, _ = await lead(engine)
        await engine.renew(session)
        logins.clear()
        for _ in range(3):
            await check_address(engine, session)
        assert logins == []
        engine.store.raw.pool._checked_s -= 3600 / 10
        for _ in range(3):
            await check_address(engine, session)
        assert logins == [PASSWORD]


async def test_the_guardian_does_not_repeat_a_rejected_login(server, logins):
    server.grant("expired", "ALL")
    async with opened(server.new_url(user="expired")) as engine:
        session, _ = await lead(engine)
    server.ask("ALTER USER expired IDENTIFIED BY 'other'")
    logins.clear()
    ender = registry.ender("mysql")
    for _ in range(3):
        with pytest.raises(NotAllowed):
            await ender.end(session.ref)
    await ender.close()
    assert logins == [PASSWORD]


async def test_a_lost_response_is_an_unknown_outcome_only_for_a_write(server, url):
    with balancer(server.addresses[PRIMARY]) as front:
        async with opened(url.replace(server.host(), front.host) + "&timeout=2") as engine:
            _, claimed = await lead(engine)
            for call, error in ((engine.leave, OutcomeUnknown), (engine.claim, EngineUnavailable)):
                await engine.roster("g")
                front.forget()
                with pytest.raises(error, match="no response in 2 s"):
                    await call(claimed.member)
            await engine.leave(claimed.member)


async def test_a_row_that_another_transaction_has_locked_delays_only_its_name(server):
    server.grant("blocked", "ALL")
    url = server.new_url(user="blocked")
    async with opened(url + "&timeout=2") as engine:
        session, claimed = await lead(engine)
        with closing(server.connect()) as other:
            other.cursor().execute(f"SELECT * FROM {table_of(url)} WHERE record_key = 'g/g' FOR UPDATE")
            server.ask("ALTER USER blocked ACCOUNT LOCK")  # so the renewals must keep their connection
            leaving = asyncio.ensure_future(engine.leave(claimed.member))
            await engine.renew(session)
            with pytest.raises((EngineUnavailable, OutcomeUnknown)):
                await leaving
            await engine.renew(session)
            server.ask("ALTER USER blocked ACCOUNT UNLOCK")
            await lead(engine, "other")
        await engine.leave(claimed.member)


async def test_late_copies_of_a_creation_and_the_next_write_bring_nothing_back(engine):
    store, server = engine.store.raw, (await engine.store.read()).view.server
    created, filled = VersionedRecord(b"empty", bytes(8)), VersionedRecord(b"filled", b"12345678")
    assert await store.write(server, b"k", created, None)
    version = (await store.read([b"k"], {})).records[b"k"].version
    assert await store.write(server, b"k", filled, version)
    assert await store.delete(server, {b"k": filled.version}) == 1
    assert await store.write(server, b"k", created, None)
    assert not await store.write(server, b"k", filled, version)


async def test_a_forked_child_leaves_the_connections_alone(engine):
    session, _ = await lead(engine)
    assert in_a_child(lambda: list(engine.close().__await__())) is None
    await engine.renew(session)


@pytest.mark.long
def test_the_commands_work(url):
    def run(*words):
        return subprocess.check_output([sys.executable, "-m", "incumbent", *words], text=True)

    assert run("run", "--fenced", url, "job", "--", "sh", "-c", "echo $INCUMBENT_TOKEN").strip().isdigit()
    assert "job" in run("list", url)
    assert json.loads(run("doctor", "--json", "--write", url))["fit"]
    assert json.loads(run("engine", "bump", "--json", url))["incarnation"] == 1
    run("prune", "--older-than", "0s", url)
    assert "job" not in run("list", url)
