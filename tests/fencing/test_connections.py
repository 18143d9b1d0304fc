"""How the SQL fences use a connection: shared with other fences, after a fork, after a switchover, and from a pool."""

import ctypes
import os
import sqlite3
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress

import psycopg
import pymysql
import pytest
import sqlalchemy

from incumbent.errors import EngineUnavailable, InvalidInput, StaleToken
from incumbent.fencing import mysql as on_mysql
from incumbent.fencing import postgres as on_postgres
from incumbent.fencing import sqlite as on_sqlite
from incumbent.fencing.lock_holder import own_descriptors
from tests.fencing.forking import in_a_child
from tests.fencing.packages import DRIVERS
from tests.servers.mysql import DATABASE, PASSWORD, USER, mysql
from tests.servers.postgres import PRIMARY, postgres
from tests.surroundings.programs import SRC, installed

pytestmark = pytest.mark.slow


WORKER_OF_SQLITE = """
import os, subprocess, sys
from incumbent.errors import IncumbentError
from incumbent.fencing.sqlite import Fence

fence = Fence(connect, "e")
fence.prime(1)
parents = fence
if sys.argv[1] == "own":
    parents = connect()
    parents.execute("select * from runs").fetchall()
closed, closing = os.pipe()
if os.fork():
    parents.close()
    os.write(closing, b"x")
    sys.exit(os.wait()[1])
os.read(closed, 1)
try:
    with fence.write(1) as cursor:
        cursor.execute("insert into runs values ('worker')")
        path = cursor.execute("pragma database_list").fetchall()[0][2]
    successor = f"import sqlite3; sqlite3.connect({path!r}, isolation_level=None).execute('update incumbent_fence set token = 2')"
    subprocess.run([sys.executable, "-c", successor], check=True)
    fence.prime(1)
except IncumbentError as error:
    print(type(error).__name__, flush=True)
os._exit(0)
"""


class Database:
    """Has the fence's table, and an empty table `runs`."""

    def __init__(self, stack):
        self.stack = stack
        self.opened = []
        self.ask("drop table if exists incumbent_fence")
        self.ask("drop table if exists runs")
        self.ask("create table runs (note text)")
        self.ask(self.check("any").schema)

    def connect(self):
        connection = self.open()
        self.opened.append(connection)
        self.stack.callback(self.close, connection)
        return connection

    def close(self, connection):
        with suppress(pymysql.Error):  # it is closed already
            connection.close()

    def ask(self, statement):
        with closing(self.open()) as connection:
            cursor = connection.cursor()
            cursor.execute(statement)
            rows = list(cursor.fetchall()) if cursor.description else None
            connection.commit()
        return rows

    def notes(self):
        return sorted(note for (note,) in self.ask("select note from runs"))


class Postgresql(Database):
    fence = on_postgres.Fence
    check = on_postgres.Check

    def __init__(self, stack, server):
        self.server = server
        self.url = server.url().replace("postgresql", "postgresql+psycopg", 1)
        self.code = f"import psycopg; connect = lambda: psycopg.connect({server.url()!r})"
        super().__init__(stack)

    def open(self):
        return psycopg.connect(self.server.url())

    def demote(self, cursor):
        cursor.execute("set default_transaction_read_only = on")


class Mysql(Database):
    fence = on_mysql.Fence
    check = on_mysql.Check

    def __init__(self, stack, server):
        self.server = server
        self.url = server.url().replace("mysql", "mysql+pymysql", 1)
        host, port = server.addresses[PRIMARY]
        self.login = {"host": host, "port": port, "user": USER, "password": PASSWORD, "database": DATABASE}
        self.code = f"import pymysql; connect = lambda: pymysql.connect(**{self.login})"
        super().__init__(stack)

    def open(self):
        return pymysql.connect(**self.login)

    def ask(self, statement):
        return self.server.ask(statement)


class Sqlite(Database):
    fence = on_sqlite.Fence
    check = on_postgres.Check

    def __init__(self, stack, path):
        self.path = path
        self.code = f"import sqlite3; connect = lambda: sqlite3.connect({str(path)!r}, isolation_level=None)"
        super().__init__(stack)
        self.ask("pragma journal_mode = wal")

    def open(self):
        return sqlite3.connect(self.path, isolation_level=None, check_same_thread=False)


@pytest.fixture(scope="module")
def postgresql_server():
    with postgres(fsync="off") as server:
        yield server


@pytest.fixture(scope="module")
def mysql_server():
    with mysql(innodb_flush_log_at_trx_commit=2, sync_binlog=0) as server:
        yield server


@pytest.fixture(params=["postgresql", "mysql", "sqlite"])
def database(request, tmp_path):
    with ExitStack() as stack:
        if request.param == "sqlite":
            yield Sqlite(stack, tmp_path / "runs.db")
        else:
            kind = Postgresql if request.param == "postgresql" else Mysql
            yield kind(stack, request.getfixturevalue(f"{request.param}_server"))


only_postgresql = pytest.mark.parametrize("database", ["postgresql"], indirect=True)
only_servers = pytest.mark.parametrize("database", ["postgresql", "mysql"], indirect=True)
only_sqlite = pytest.mark.parametrize("database", ["sqlite"], indirect=True)
given_or_returned = pytest.mark.parametrize(
    ("database", "is_function"),
    # SQLite's fence closes what a function has returned after each call.
    [("postgresql", False), ("postgresql", True), ("mysql", False), ("mysql", True), ("sqlite", False)],
    indirect=["database"],
)


def put(cursor, note):
    cursor.execute(f"insert into runs values ('{note}')")


def write(fence, note, token=1):
    with fence.write(token) as cursor:
        put(cursor, note)


@given_or_returned
def test_fences_on_one_connection_take_turns_and_lose_no_write(database, is_function):
    connection = database.connect()

    def work(order):
        fence = database.fence((lambda: connection) if is_function else connection, f"order-{order}")
        for number in range(40):
            with suppress(KeyError), fence.write(1) as cursor:
                put(cursor, f"{order}-{number}")
                if number % 5 == 0:
                    raise KeyError

    with ThreadPoolExecutor(4) as threads:
        list(threads.map(work, range(4)))
    assert database.notes() == sorted(f"{order}-{n}" for order in range(4) for n in range(40) if n % 5)


@given_or_returned
def test_a_fence_inside_another_ones_block_is_rejected_and_leaves_its_transaction(database, is_function):
    connection = database.connect()
    outer = database.fence(connection, "outer")
    inner = database.fence((lambda: connection) if is_function else connection, "inner")
    inner.prime(1)
    with outer.write(1) as cursor:
        put(cursor, "before")
        with pytest.raises(InvalidInput, match="transaction of the fence 'outer'; end that block first"):
            write(inner, "inner")
        with suppress(InvalidInput):
            inner.close()
        put(cursor, "after")
    write(inner, "later")
    assert database.notes() == ["after", "before", "later"]


@only_postgresql
def test_the_wait_for_another_fence_on_the_connection_is_limited(database):
    connection = database.connect()
    waiting = database.fence(connection, "waiting", wait_s=0.05)
    with database.fence(connection, "slow").write(1) as cursor, ThreadPoolExecutor(1) as thread:
        with pytest.raises(EngineUnavailable, match="another fence on this connection"):
            thread.submit(waiting.prime, 1).result()
        put(cursor, "kept")
    assert database.notes() == ["kept"]


@only_sqlite
def test_threads_that_read_sqlite_fences_on_one_connection_get_their_own_tokens(database):
    connection = database.connect()
    fences = {token: database.fence(connection, f"order-{token}") for token in range(1, 5)}
    for token, fence in fences.items():
        fence.prime(token)

    def tokens_read(fence):
        return {fence.highest() for _ in range(5000)}

    with ThreadPoolExecutor(len(fences)) as threads:
        assert list(threads.map(tokens_read, fences.values())) == [{1}, {2}, {3}, {4}]


@only_sqlite
def test_a_new_sqlite_fence_leaves_the_files_alone_during_another_threads_block(database):
    """Reading the journal mode counts as a write, which can make the block's commit fail."""
    connection = database.connect()
    connection.execute("pragma busy_timeout = 50")
    statements = []
    with database.fence(connection, "first").write(1), ThreadPoolExecutor(1) as thread:
        connection.set_trace_callback(statements.append)
        with pytest.raises(EngineUnavailable, match="another fence on this connection"):
            thread.submit(database.fence, connection, "second").result()
        assert [each for each in statements if "busy_timeout" not in each] == []


@only_postgresql
def test_fences_on_a_proxy_for_each_threads_connection_do_not_wait_for_each_other(database):
    """Like `django.db.connection`."""
    local = threading.local()

    class Proxy:
        def __getattr__(self, name):
            if not hasattr(local, "connection"):
                local.connection = database.connect()
            return getattr(local.connection, name)

    proxy = Proxy()
    with database.fence(proxy, "a").write(1), ThreadPoolExecutor(1) as thread:
        thread.submit(write, database.fence(proxy, "b", wait_s=1), "b").result()
    assert database.notes() == ["b"]


@only_servers
def test_a_forked_child_opens_its_own_connection_and_leaves_its_parents(database):
    """P75."""
    fence = database.fence(database.connect, "e")
    write(fence, "before")

    def in_the_child():
        write(fence, "child")
        assert len(database.opened) == 2
        fence.close()

    assert in_a_child(in_the_child) is None
    assert in_a_child(fence.close) is None
    write(fence, "parent")
    assert (database.notes(), len(database.opened)) == (["before", "child", "parent"], 1)


@only_servers
def test_a_child_does_not_wait_for_the_block_that_ran_during_its_fork(database):
    fence = database.fence(database.connect, "e")
    with fence.write(1) as cursor:
        put(cursor, "parent")
        assert in_a_child(fence.highest) is None
    assert database.notes() == ["parent"]


@pytest.mark.linux
def test_a_child_that_was_forked_without_pythons_hooks_opens_its_own_connection(database):
    """As in uWSGI."""
    fence = database.fence(database.connect, "e")
    fence.prime(1)
    child = ctypes.PyDLL(None).fork()
    if child == 0:
        try:
            write(fence, "child")
        finally:
            os._exit(len(database.opened))
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 2
    assert database.notes() == ["child"]


@given_or_returned
def test_a_child_is_not_given_its_parents_connection(database, is_function):
    """P75."""
    connection = database.connect()
    fence = database.fence((lambda: connection) if is_function else connection, "e")
    fence.prime(1)
    assert in_a_child(lambda: write(fence, "child")) is InvalidInput
    write(fence, "parent")
    assert database.notes() == ["parent"]


EXITING_CHILD = """
import os, sys

class Finalized:
    "Like mysqlclient's connection, it ends the session when it is freed."
    def __init__(self):
        self.inner = connect()
    def __getattr__(self, name):
        return getattr(self.inner, name)
    def __del__(self, write=os.write, pid=os.getpid, parent=os.getpid()):
        if pid() != parent:
            write(1, b"finalized in the child")

def main():
    with Fence(Finalized, "e").write(1) as cursor:
        cursor.execute("insert into runs values ('parent')")
        if os.fork() == 0:
            sys.exit()
        print(os.wait()[1], end="")

main()
"""


def test_a_child_that_exits_normally_inside_a_block_leaves_its_parents_transaction(database):
    """P75."""
    program = f"{database.code}\nfrom {database.fence.__module__} import Fence\n{EXITING_CHILD}"
    assert subprocess.check_output([sys.executable, "-c", program], text=True) == "0"
    assert database.notes() == ["parent"]


@only_postgresql
@pytest.mark.parametrize("is_pooled", [False, True])
@pytest.mark.parametrize("call", ["prime", "create_table"])
def test_a_fence_leaves_a_read_only_postgresql_in_its_next_call(database, is_pooled, call):
    """Only the fence's session becomes read-only, so a new connection stands for the new primary."""
    engine = sqlalchemy.create_engine(database.url)
    database.stack.callback(engine.dispose)
    with closing(database.fence(engine.raw_connection if is_pooled else database.connect, "e")) as fence:
        with fence.write(1) as cursor:
            database.demote(cursor)
        fence.prime(1) if call == "prime" else fence.create_table()
        write(fence, "new primary")
    assert database.notes() == ["new primary"]


@pytest.mark.parametrize("database", ["mysql"], indirect=True)
def test_a_fence_connects_again_once_in_each_call_while_mysql_is_read_only(database):
    fence = database.fence(database.connect, "e")
    fence.prime(1)
    database.ask("set global read_only = on")
    try:
        for opened in (2, 3):
            with pytest.raises(EngineUnavailable, match="read-only"):
                write(fence, "rejected")
            assert len(database.opened) == opened
    finally:
        database.ask("set global read_only = off")
    write(fence, "new primary")
    assert database.notes() == ["new primary"]


@only_sqlite
def test_a_worker_is_fenced_on_sqlite_after_its_parent_has_closed_the_fence(database):
    """P33, P75: the last connection to close deletes the write-ahead log."""
    program = f"{database.code}\n{WORKER_OF_SQLITE}"
    assert subprocess.check_output([sys.executable, "-c", program, "fence"], text=True) == "StaleToken\n"
    assert (database.notes(), database.ask("pragma integrity_check")) == (["worker"], [("ok",)])


@only_sqlite
@pytest.mark.linux
def test_a_child_is_rejected_if_sqlite_would_use_its_parents_deleted_log(database):
    """P33, P75."""
    program = f"{database.code}\n{WORKER_OF_SQLITE}"
    assert subprocess.check_output([sys.executable, "-c", program, "own"], text=True) == "InvalidInput\n"
    assert (database.notes(), database.ask("pragma integrity_check")) == ([], [("ok",)])


@only_sqlite
def test_a_child_is_rejected_on_sqlite_if_a_block_ran_during_its_fork(database):
    fence = database.fence(database.connect, "e")
    with fence.write(1) as cursor:
        put(cursor, "parent")
        assert in_a_child(lambda: fence.prime(1)) is InvalidInput
    assert database.notes() == ["parent"]


@only_sqlite
@pytest.mark.linux
def test_rows_that_a_block_left_unread_do_not_keep_sqlite_open(database):
    with database.fence(database.connect, "e").write(1) as cursor:
        cursor.execute("select 1 from sqlite_master").fetchone()
    assert own_descriptors(str(database.path)) == []


@only_servers
def test_a_child_only_uses_a_sqlalchemy_pool_after_disposing_of_its_parents(database):
    """P75."""
    engine = sqlalchemy.create_engine(database.url)
    database.stack.callback(engine.dispose)
    engine.connect().close()
    fence = database.fence(engine.raw_connection, "e")

    def dispose_and_write():
        engine.dispose(close=False)
        write(fence, "child")

    assert in_a_child(lambda: write(fence, "on the parent's connection")) is InvalidInput
    assert in_a_child(dispose_and_write) is None
    assert database.notes() == ["child"]


DISPOSING_IN_A_HOOK = """
import os, sys, sqlalchemy

engine = sqlalchemy.create_engine(sys.argv[1])
os.register_at_fork(after_in_child=lambda: engine.dispose(close=False))
from incumbent.fencing.postgres import Fence

fence = Fence(engine.raw_connection, "e")
fence.prime(1)
if os.fork() == 0:
    fence.prime(2)
    os._exit(0)
os.wait()
print(fence.highest())
"""


@only_postgresql
def test_a_child_may_dispose_of_the_pool_in_a_hook_that_runs_before_ours(database):
    assert subprocess.check_output([sys.executable, "-c", DISPOSING_IN_A_HOOK, database.url]) == b"2\n"


@only_postgresql
def test_reading_the_fence_keeps_the_settings_of_a_wrapped_connection(database):
    engine = sqlalchemy.create_engine(database.url, poolclass=sqlalchemy.NullPool)
    with closing(engine.raw_connection()) as connection:
        connection.cursor().execute("set search_path = public, tenant")
        fence = database.fence(connection, "e")
        assert fence.highest() == 0
        with fence.write(1) as cursor:
            assert cursor.execute("show search_path").fetchall() == [("public, tenant",)]


@only_postgresql
def test_a_fence_keeps_its_connection_after_a_lock_timeout(database):
    fence = database.fence(database.connect, "e", wait_s=0.05)
    fence.prime(1)
    with database.fence(database.connect(), "e").write(1), pytest.raises(EngineUnavailable):
        fence.prime(1)
    fence.prime(1)
    assert len(database.opened) == 2


@only_servers
def test_the_error_for_a_sqlalchemy_object_names_one_that_works(database):
    engine = sqlalchemy.create_engine(database.url)
    database.stack.callback(engine.dispose)
    for wrong in (engine, engine.connect, engine.begin):
        with pytest.raises(InvalidInput, match="^connection: .*engine.raw_connection"):
            database.fence(wrong, "e").prime(1)
    assert engine.pool.checkedout() == 0
    with closing(database.fence(engine.raw_connection, "e")) as fence:
        write(fence, "kept")
    assert (database.notes(), engine.pool.checkedin()) == (["kept"], 1)


WITH_A_POOL = """
import sys
from psycopg_pool import ConnectionPool
from incumbent.errors import InvalidInput
from incumbent.fencing.postgres import Fence

with ConnectionPool(sys.argv[1], min_size=1) as pool:
    try:
        Fence(pool.connection, "e").prime(1)
    except InvalidInput as error:
        print(error)
    with pool.connection() as connection, Fence(connection, "e").write(1) as cursor:
        cursor.execute("insert into runs values ('kept')")
"""


@only_postgresql
def test_the_error_for_a_psycopg_pool_names_a_form_that_works(database):
    env = os.environ | {"PYTHONPATH": os.pathsep.join(map(str, (SRC, installed(DRIVERS))))}
    command = [sys.executable, "-c", WITH_A_POOL, database.server.url()]
    assert "with pool.connection() as connection" in subprocess.check_output(command, env=env, text=True)
    assert database.notes() == ["kept"]


@only_postgresql
def test_a_wrapped_connections_transaction_is_only_continued_if_it_has_not_written(database):
    """The fence commits even after a stale token, to count it."""
    engine = sqlalchemy.create_engine(database.url, poolclass=sqlalchemy.NullPool)
    with engine.connect() as connection:
        fence = database.fence(connection.connection, "e")
        connection.exec_driver_sql("select 1")
        write(fence, "after a read", token=2)
        connection.exec_driver_sql("insert into runs values ('late')")
        with pytest.raises(InvalidInput, match="already in a transaction"):
            fence.prime(1)
        connection.rollback()
        with pytest.raises(StaleToken):
            fence.prime(1)
    assert database.notes() == ["after a read"]
