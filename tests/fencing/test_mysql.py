"""The fence on a real MySQL: in its own transactions and in the user's, with several drivers."""

import os
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import pymysql
import pytest

from incumbent.errors import EngineUnavailable, InvalidInput, NotAllowed, OutcomeUnknown, StaleToken
from incumbent.fencing.mysql import Check, Fence
from tests.examples import run
from tests.fencing.suite import ELECTION, LockingSuite, Sink
from tests.fencing.test_docs import WRITE, refuses, run_section
from tests.servers.mysql import (
    CONNECTOR,
    DATABASE,
    MARIADB,
    PASSWORD,
    PRIMARY,
    USER,
    VERSION,
    mysql,
    mysqlclient,
)
from tests.surroundings.programs import CORE, SRC, installed

pytestmark = pytest.mark.slow
LEVELS = ("read uncommitted", "read committed", "repeatable read", "serializable")


@pytest.fixture(scope="module")
def server():
    with mysql(innodb_flush_log_at_trx_commit=2, sync_binlog=0) as server:
        yield server


class Database(Sink):
    def __init__(self, server, stack):
        self.server, self.stack, self.options = server, stack, {}

    def connect(self, **options):
        connection = self.server.connect(**self.options | options)
        self.stack.callback(lambda: connection.open and connection.close())
        return connection

    def fence(self, name=ELECTION, *, on_refused=None, wait_s=10.0):
        return Fence(self.connect(), name, wait_s=wait_s, on_refused=on_refused)

    def put(self, block, note):
        block.execute("insert into runs (at) values (%s)", (note,))

    def notes(self):
        return [note for (note,) in self.server.ask("select at from runs order by id")]

    def elsewhere(self):
        login = f"user='root', unix_socket={str(self.server.socket())!r}, database={DATABASE!r}, ssl_disabled=True"
        return f"import pymysql\nfrom incumbent.fencing.mysql import Fence\nfence = Fence(pymysql.connect({login}), {ELECTION!r})"


@pytest.fixture
def sink(server):
    server.ask("drop table if exists incumbent_fence, runs")
    server.ask("create table runs (id serial, at text)")
    with ExitStack() as stack:
        database = Database(server, stack)
        database.fence().create_table()
        yield database


class TestMysql(LockingSuite):
    blocked = r"another writer did not end its transaction in 0\.3 s"


@pytest.mark.long
class TestUnusualConnections(TestMysql):
    @pytest.fixture(autouse=True)
    def unusual(self, sink):
        mode = (
            "ANSI,NO_BACKSLASH_ESCAPES"
            + ",SIMULTANEOUS_ASSIGNMENT,EMPTY_STRING_IS_NULL" * sink.server.is_mariadb
        )
        sink.options = {
            "autocommit": True,
            "cursorclass": pymysql.cursors.SSDictCursor,
            "charset": "latin1",
            "sql_mode": mode,
            "init_command": "set sql_safe_updates = 1, completion_type = 'RELEASE'",
        }


@pytest.mark.parametrize("level", LEVELS)
def test_an_old_snapshot_does_not_let_a_stale_write_through(sink, level):
    """P33."""
    fence, cursor = sink.fence(), sink.connect().cursor()
    fence.prime(5)
    cursor.execute(f"set transaction isolation level {level}")
    cursor.execute("select * from runs")
    fence.prime(8)
    with pytest.raises(StaleToken):
        fence.check(cursor, 5)


@pytest.mark.parametrize("has_row", [False, True])
def test_a_check_is_rejected_if_its_snapshot_lacks_a_fenced_write(sink, has_row):
    """P33."""
    fence, cursor = sink.fence(), sink.connect().cursor()
    if has_row:
        fence.prime(5)
    cursor.execute("select * from runs")
    sink.write(fence, 5, "missed")
    with pytest.raises(EngineUnavailable, match="check before the first query"):
        fence.check(cursor, 8)
    cursor.connection.rollback()
    fence.check(cursor, 8)
    assert cursor.execute("select * from runs") == 1


@pytest.mark.parametrize("level", LEVELS)
def test_a_check_after_a_read_passes_if_it_has_missed_nothing(sink, level):
    fence, cursor = sink.fence(), sink.connect().cursor()
    cursor.execute(f"set session transaction isolation level {level}")
    for token in (5, 6):
        cursor.execute("select * from runs")
        sink.fence("other").prime(token)
        fence.check(cursor, token)
        fence.check(cursor, token)
        cursor.connection.commit()
    assert (fence.highest(), fence.refused()) == (6, 0)


def test_a_check_that_waited_for_the_previous_holder_sees_its_write(sink):
    fence, cursor = sink.fence(), sink.connect().cursor()
    fence.prime(5)
    waiting = "select 1 from information_schema.processlist where info like 'insert into `incumbent_fence`%'"
    with ThreadPoolExecutor(1) as thread:
        with fence.write(5) as block:
            sink.put(block, "previous")
            checked = thread.submit(Check(ELECTION).run, cursor, 8)
            while not (sink.server.ask(waiting) or checked.done()):
                time.sleep(0.01)
        checked.result()
    assert cursor.execute("select * from runs") == 1


def test_the_first_checks_of_two_names_do_not_wait_for_each_other(sink):
    for name in ("a", "b"):
        cursor = sink.connect(init_command="set innodb_lock_wait_timeout = 1").cursor()
        Check(name).run(cursor, 5)
        assert Check(name).state(cursor)[0] == 5


@pytest.mark.long
def test_a_check_after_a_read_fails_with_error_1020_under_mariadbs_snapshot_isolation():
    """The token is current, so this error must not become StaleToken."""
    with mysql(MARIADB, innodb_snapshot_isolation="ON") as server, ExitStack() as stack:
        server.ask("create table runs (id serial, at text)")
        sink = Database(server, stack)
        fence, cursor = sink.fence(), sink.connect().cursor()
        fence.create_table()
        fence.prime(5)
        cursor.execute("select * from runs")
        fence.prime(5)
        with pytest.raises(pymysql.Error, match="1020"):
            fence.check(cursor, 5)
        cursor.connection.rollback()
        fence.check(cursor, 5)


def test_a_check_outside_a_transaction_is_rejected(sink):
    connection = sink.connect(autocommit=True)
    with pytest.raises(InvalidInput, match="not in a transaction"):
        Check(ELECTION).run(connection.cursor(), 5)
    connection.begin()
    Check(ELECTION).run(connection.cursor(), 6)
    connection.rollback()
    assert sink.fence().highest() == 5


def test_a_write_does_not_commit_an_open_transaction(sink):
    connection = sink.connect()
    sink.put(connection.cursor(), "unfinished")
    with pytest.raises(InvalidInput, match="already in a transaction"):
        Fence(connection, ELECTION).prime(5)
    connection.rollback()
    assert sink.notes() == []


@pytest.mark.parametrize("autocommit", [False, True])
@pytest.mark.parametrize("ending", ["rollback", "commit", "create table if not exists other (a int)"])
def test_nothing_is_written_after_the_block_has_ended_the_transaction(sink, ending, autocommit):
    """A rollback is also what an ignored deadlock does."""
    connection = sink.connect(autocommit=autocommit)
    with (
        pytest.raises(OutcomeUnknown, match="ended inside the block"),
        Fence(connection, "e").write(5) as cursor,
    ):
        cursor.execute(ending)
        sink.put(cursor, "unfenced")
    assert sink.notes() == []
    cursor = connection.cursor()
    cursor.execute("select @@autocommit, @@innodb_lock_wait_timeout")
    assert cursor.fetchall() == ((autocommit, 50),)


def test_the_block_may_close_its_cursor(sink):
    with sink.fence().write(5) as cursor, cursor:
        sink.put(cursor, "kept")
    assert sink.notes() == ["kept"]


def test_a_lost_connection_is_opened_again_and_no_write_is_repeated(sink):
    fence = Fence(sink.connect, ELECTION)
    with pytest.raises(EngineUnavailable), fence.write(5) as cursor:
        sink.put(cursor, "lost")
        sink.server.ask(f"kill {cursor.connection.thread_id()}")
    sink.write(fence, 5, "kept")
    assert sink.notes() == ["kept"]
    fence.close()


def test_a_commit_without_a_response_is_an_unknown_outcome(sink):
    class Losing(pymysql.cursors.Cursor):
        def execute(self, statement, *rest):
            super().execute(statement, *rest)
            if statement.startswith("commit"):
                raise pymysql.OperationalError(2013, "Lost connection")

    with pytest.raises(OutcomeUnknown):
        sink.write(Fence(sink.connect(cursorclass=Losing), ELECTION), 5, "written")
    assert sink.notes() == ["written"]


def test_a_rejected_commit_leaves_the_connection_as_it_was(sink):
    host, port = sink.server.addresses[PRIMARY]
    login = {"host": host, "port": port, "user": USER, "password": PASSWORD, "database": DATABASE}
    with pymysql.connect(**login, autocommit=True) as connection:
        try:
            with pytest.raises(EngineUnavailable), Fence(connection, ELECTION).write(5) as cursor:
                sink.put(cursor, "rejected")
                sink.server.ask("set global read_only = on")
        finally:
            sink.server.ask("set global read_only = off")
        sink.put(connection.cursor(), "later")
    assert sink.notes() == ["later"]
    with (
        closing(Fence(lambda: pymysql.connect(**login | {"password": "wrong"}), ELECTION)) as fence,
        pytest.raises(NotAllowed),
    ):
        fence.prime(5)


def test_a_commit_that_times_out_behind_a_backups_lock_wrote_nothing(sink):
    backup = sink.connect().cursor()
    with pytest.raises(EngineUnavailable, match="rolled back"), sink.fence(wait_s=1).write(5) as cursor:
        sink.put(cursor, "rejected")
        backup.execute("flush tables with read lock")
    backup.execute("unlock tables")
    assert sink.notes() == []


def test_a_missing_table_is_named(sink):
    with pytest.raises(InvalidInput, match="order does not exist"):
        Fence(sink.connect(), ELECTION, table="order").prime(5)


async def test_the_examples_in_the_manual(sink):
    host, port = sink.server.addresses[PRIMARY]
    login = ('host="db.internal"', f"host={host!r}, port={port}")
    names = await run_section("MySQL and MariaDB", login, password=PASSWORD)
    await run(WRITE, **names)
    with closing(names["fence"]):
        refuses(names["fence"])
    assert sink.notes() == ["1.5"]


DRIVER = """
import importlib, sys
from incumbent.errors import InvalidInput, StaleToken
from incumbent.fencing.mysql import Fence

driver, port, user, password, database = importlib.import_module(sys.argv[1]), *sys.argv[2:]
connection = driver.connect(host="127.0.0.1", port=int(port), user=user, password=password, database=database)
fence = Fence(connection, "scheduler")
fence.create_table()
with fence.write(8, "nodé") as cursor:
    cursor.execute("insert into runs (at) values ('new')")
    cursor.execute("select * from runs")  # left unread
for stale in (lambda: fence.prime(5), lambda: fence.check(connection.cursor(), 8, "other"), lambda: fence.prime(9)):
    try:
        stale()
    except (StaleToken, InvalidInput) as error:
        print(type(error).__name__)
"""


@pytest.mark.long
# conda-forge's mysqlclient lacks the plugin for MariaDB's passwords.
@pytest.mark.parametrize(
    "driver", ["mysql.connector"] if VERSION == MARIADB else ["MySQLdb", "mysql.connector"]
)
def test_other_drivers(sink, driver):
    python = mysqlclient() if driver == "MySQLdb" else sys.executable
    paths = os.pathsep.join(map(str, (SRC, installed(CONNECTOR), installed(CORE, str(python)))))
    words = [driver, str(sink.server.addresses[PRIMARY][1]), USER, PASSWORD, DATABASE]
    output = subprocess.check_output(
        [python, "-c", DRIVER, *words], env=os.environ | {"PYTHONPATH": paths}, text=True
    )
    assert output.split() == ["StaleToken", "StaleToken", "InvalidInput"]
    assert sink.notes() == ["new"]
