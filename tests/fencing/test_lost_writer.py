"""A writer whose host is lost stops blocking the fence, and one that is only slow still commits."""

import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from contextvars import Context
from functools import partial

import psycopg
import pymysql
import pytest
from psycopg.rows import namedtuple_row

from incumbent.errors import EngineUnavailable, InvalidInput, StaleToken
from incumbent.fencing import mysql as on_mysql
from incumbent.fencing import postgres as on_postgres
from tests.engines.topologies.balancer import balancer
from tests.fencing.test_http import Server
from tests.servers.cable import cable
from tests.servers.mysql import DATABASE, PASSWORD, USER, mysql
from tests.servers.postgres import PRIMARY, postgres

LARGE_RESULT = "select repeat('x', 1000000) from generate_series(1, 50)"
WRITER = """
import sys, psycopg
from incumbent.fencing.postgres import Fence

with Fence(psycopg.connect(sys.argv[1]), "write", max_idle_s=None).write(1), psycopg.connect(sys.argv[1]) as own:
    Fence(own, "check", max_idle_s=None).check(own.cursor(), 1)
    print("writing", flush=True)
    sys.stdin.read()
"""


def connect_postgresql(host, port, **options):
    return psycopg.connect(host=host, port=port, user="postgres", **options)


def connect_mysql(host, port):
    return pymysql.connect(host=host, port=port, user=USER, password=PASSWORD, database=DATABASE)


@pytest.fixture(scope="module")
def postgresql_address():
    with postgres(fsync="off") as server:
        server.ask(on_postgres.Check("any").schema)
        yield server.addresses[PRIMARY]


@pytest.fixture(scope="module", params=["postgresql", "mysql"])
def database(request):
    if request.param == "postgresql":
        yield on_postgres.Fence, connect_postgresql, request.getfixturevalue("postgresql_address")
    else:
        with mysql() as server:
            server.ask(on_mysql.Check("any").schema)
            yield on_mysql.Fence, connect_mysql, server.addresses[PRIMARY]


@pytest.mark.parametrize("fence", [on_postgres.Fence, on_mysql.Fence])
@pytest.mark.parametrize("seconds", [0, -1, float("nan"), float("inf")])
def test_an_invalid_idle_limit_is_rejected(fence, seconds):
    with pytest.raises(InvalidInput, match="max_idle_s"):
        fence(object, "jobs", max_idle_s=seconds)


@pytest.mark.slow
def test_the_idle_limit_lets_the_successor_of_a_writer_lost_behind_a_proxy_write(database):
    fence, connect, address = database
    with (
        balancer(address) as proxy,
        closing(fence(partial(connect, *proxy.address), "lost", max_idle_s=1)) as old,
        closing(fence(partial(connect, *address), "lost", wait_s=10)) as new,
    ):
        with pytest.raises(EngineUnavailable, match="lost before the commit"), old.write(1):
            proxy.forget()
            try:
                new.prime(2)
            finally:
                proxy.disconnect()
        assert new.highest() == 2


def idle_limit_s(fence, cursor):
    if fence is on_mysql.Fence:
        cursor.execute("select @@wait_timeout")
    else:
        cursor.execute(
            "select setting::int / 1000 from pg_settings where name = 'idle_in_transaction_session_timeout'"
        )
    return cursor.fetchone()[0]


@pytest.mark.slow
def test_a_write_has_an_idle_limit_by_default(database):
    fence, connect, address = database
    with closing(connect(*address)) as connection, fence(connection, "default").write(1) as cursor:
        assert idle_limit_s(fence, cursor) == 20


@pytest.mark.slow
def test_a_check_on_postgresql_has_an_idle_limit_by_default(postgresql_address):
    with connect_postgresql(*postgresql_address) as connection:
        cursor = connection.cursor()
        for check, limit_s in (
            (on_postgres.Fence(connection, "default").check, 20),
            (on_postgres.Check("default", paramstyle="format").run, 20),
            (on_postgres.Check("default", paramstyle="format", max_idle_s=None).run, 0),
        ):
            check(cursor, 1)
            assert idle_limit_s(on_postgres.Fence, cursor) == limit_s
            connection.commit()


@pytest.mark.slow
def test_a_slow_http_handler_keeps_the_lock_beyond_the_idle_limit(database):
    """P33: a disconnect wouldn't undo the handler's writes."""
    fence, connect, address = database
    with (
        closing(fence(partial(connect, *address), "http", max_idle_s=0.5)) as service,
        closing(fence(partial(connect, *address), "http", wait_s=2)) as successor,
        ThreadPoolExecutor(1) as elsewhere,
    ):

        def handler():
            with pytest.raises(EngineUnavailable, match="another writer"):
                elsewhere.submit(Context().run, successor.prime, 8).result()

        assert Server("wsgi", service, handler).ask(token="7")[0] == 200


@pytest.mark.slow
def test_the_idle_limit_spares_a_long_statement_and_the_connections_later_transactions(database):
    fence, connect, address = database
    with closing(connect(*address)) as connection:
        writer = fence(connection, "slow", max_idle_s=1)
        with writer.write(1) as cursor:
            cursor.execute("select sleep(1.3)" if fence is on_mysql.Fence else "select pg_sleep(1.3)")
        with fence(connection, "slow", max_idle_s=None).write(2):
            time.sleep(1.3)
        assert writer.highest() == 2


@pytest.mark.slow
@pytest.mark.linux
def test_postgresql_keepalive_is_only_tightened_and_only_for_the_transaction(postgresql_address):
    show = "select current_setting('tcp_keepalives_idle'), current_setting('tcp_keepalives_count')"
    options = "-c tcp_keepalives_idle=900 -c tcp_keepalives_count=2"
    with connect_postgresql(*postgresql_address, options=options) as connection:
        fence = on_postgres.Fence(connection, "settings")
        with fence.write(1) as cursor:
            assert cursor.execute(show).fetchone() == ("30", "2")
        assert cursor.execute(show).fetchone() == ("900", "2")
        fence.check(cursor, 1)
        assert cursor.execute(show).fetchone() == ("30", "2")


@pytest.mark.slow
def test_the_postgresql_limits_work_with_rows_that_are_named_tuples(postgresql_address):
    with connect_postgresql(*postgresql_address, row_factory=namedtuple_row) as connection:
        fence = on_postgres.Fence(connection, "named", max_idle_s=60)
        fence.prime(1)
        fence.check(connection.cursor(), 1)


@pytest.mark.slow
def test_the_result_of_setting_the_limits_is_not_read_as_the_highest_token(postgresql_address):
    class PipelinedCursor:
        """Returns the first unread result, as psycopg 3.1 does in pipeline mode."""

        def __init__(self):
            self.unread = []

        def execute(self, *arguments):
            self.unread.append(connection.execute(*arguments))

        def fetchall(self):
            return self.unread.pop(0).fetchall()

    with connect_postgresql(*postgresql_address) as connection:
        fence = on_postgres.Fence(connection, "pipelined")
        fence.prime(100)
        with pytest.raises(StaleToken, match="has seen 100"):
            fence.check(PipelinedCursor(), 99)


@pytest.mark.slow
def test_a_role_that_cannot_call_set_config_still_writes_with_its_timeouts():
    show = "select current_setting('lock_timeout'), current_setting('idle_in_transaction_session_timeout')"
    with postgres(fsync="off") as server:
        server.ask(
            f"{on_postgres.Check('any').schema}; create role app login; grant all on incumbent_fence to app; "
            "revoke execute on function set_config from public"
        )
        with psycopg.connect(server.url(), user="app") as connection:
            fence = on_postgres.Fence(connection, "jobs", max_idle_s=7)
            with fence.write(1) as cursor:
                assert cursor.execute(show).fetchone() == ("5s", "7s")
            assert cursor.execute(show).fetchone() == ("0", "0")
            fence.check(cursor, 1)
            assert cursor.execute(show).fetchone() == ("0", "7s")


@pytest.fixture
def wired():
    with cable() as wire, postgres(fsync="off", listen_addresses=f"127.0.0.1,{wire.outside}") as server:
        server.ask(on_postgres.Check("any").schema)
        yield wire, server


@pytest.mark.long
@pytest.mark.linux
@pytest.mark.timeout(180)
def test_postgresql_without_the_idle_limit_drops_a_lost_host_in_about_a_minute_but_not_a_slow_writer(wired):
    wire, server = wired
    with ExitStack() as stack:

        def fence(name):
            connection = stack.enter_context(psycopg.connect(server.url()))
            return on_postgres.Fence(connection, name, wait_s=75, max_idle_s=None)

        with fence("pauses").write(1), fence("reads slowly").write(1) as cursor:
            rows = stack.enter_context(closing(cursor.stream(LARGE_RESULT)))
            next(rows)
            try:
                url = server.url().replace("127.0.0.1", wire.outside)
                command = [*wire.command, sys.executable, "-c", WRITER, url]
                lost = stack.enter_context(
                    subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
                )
                stack.callback(lost.kill)
                assert lost.stdout.readline() == b"writing\n"
                time.sleep(5)  # keepalive only starts once the last response is acknowledged
                wire.pull()
                began = time.monotonic()
                fence("write").prime(2)
                fence("check").prime(2)
                assert 30 < time.monotonic() - began < 75
            finally:
                assert sum(1 for _ in rows) == 49
        assert fence("pauses").highest() == fence("reads slowly").highest() == 1


@pytest.mark.long
@pytest.mark.linux
def test_postgresql_with_the_idle_limit_drops_a_host_that_is_lost_during_a_large_response(wired):
    wire, server = wired
    program = f"""
import sys, psycopg
from incumbent.fencing.postgres import Fence

with Fence(psycopg.connect(sys.argv[1]), "jobs", max_idle_s=2).write(1) as cursor:
    cursor.execute("select pg_sleep(3); " {LARGE_RESULT!r})
"""
    url = server.url().replace("127.0.0.1", wire.outside)
    with subprocess.Popen([*wire.command, sys.executable, "-c", program, url]) as lost:
        try:
            server.until("select 1 from pg_stat_activity where wait_event = 'PgSleep'")
            wire.pull()
            with psycopg.connect(server.url()) as connection:
                on_postgres.Fence(connection, "jobs", wait_s=20).prime(2)
        finally:
            lost.kill()
