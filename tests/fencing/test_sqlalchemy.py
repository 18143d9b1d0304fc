"""The fenced transaction for SQLAlchemy: connections and sessions, sync and async, on each database."""

import asyncio
import subprocess
import sys
from contextlib import ExitStack, suppress
from functools import cache
from types import SimpleNamespace

import pytest
from sqlalchemy import create_engine, event, exc, text
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from sqlalchemy.orm import Session, sessionmaker

from incumbent.errors import EngineUnavailable, InvalidInput, OutcomeUnknown, StaleToken, Unsupported
from incumbent.fencing.sql import Check
from incumbent.fencing.sqlalchemy import Fence
from tests.fencing.databases import KINDS, NAME, SERVERS, Run, insert, started

pytestmark = pytest.mark.slow
on_servers = pytest.mark.parametrize("kind", SERVERS)
ASYNC = [("postgresql", "psycopg"), ("postgresql", "asyncpg"), ("mysql", "aiomysql"), ("sqlite", "aiosqlite")]
ONE_CONNECTION = {"pool_size": 1, "max_overflow": 0}


@pytest.fixture(scope="module")
def start(tmp_path_factory):
    with ExitStack() as stack:
        yield cache(lambda kind: stack.enter_context(started(kind, tmp_path_factory.mktemp(kind))))


@pytest.fixture(params=KINDS)
def kind(request):
    return request.param


@pytest.fixture
def database(start, kind):
    database = start(kind)
    database.reset()
    return database


@pytest.fixture
def engine(database):
    engine = create_engine(database.url, **ONE_CONNECTION)
    yield engine
    engine.dispose()


@pytest.fixture(params=["connection", "session"])
def form(request):
    return request.param


@pytest.fixture
def source(engine, form):
    return engine if form == "connection" else sessionmaker(engine)


@pytest.fixture
def fence():
    return Fence(NAME)


def test_a_former_leader_does_not_enter_the_block(database, source):
    """P33."""
    refusals = []
    fence = Fence(NAME, on_refused=refusals.append)
    with fence.begin(source, SimpleNamespace(token=8), "a") as writer:
        writer.execute(insert(1))
    for token, holder in ((7, "a"), (8, "b")):
        with pytest.raises(StaleToken), fence.begin(source, token, holder):
            pytest.fail("the block ran")
    assert database.runs() == [1]
    assert [refusal.token for refusal in refusals] == [7, 8]
    assert database.ask("select refused from incumbent_fence") == [fence.refusals.count] == [2]


def test_an_exception_undoes_the_writes_and_the_token(database, source, fence):
    database.prime(7)
    with pytest.raises(ZeroDivisionError), fence.begin(source, 8) as writer:
        writer.execute(insert(1))
        raise ZeroDivisionError
    assert database.runs() == []
    assert database.ask("select token from incumbent_fence") == [7]


@pytest.mark.parametrize("ending", ["commit", "rollback"])
def test_each_later_transaction_is_checked_even_if_the_block_ignores_the_error(
    database, source, fence, ending
):
    """P33."""
    with pytest.raises(StaleToken), fence.begin(source, 7) as writer:
        getattr(writer, ending)()
        writer.execute(insert(1))
        writer.commit()
        database.prime(8)
        for _ in range(2):
            with pytest.raises(StaleToken):
                writer.execute(insert(2))
        database.prime(9)  # a rejected transaction keeps no lock
    assert database.runs() == [1]


def test_a_sessions_pending_objects_are_checked(database, engine, fence):
    """P33."""
    with fence.begin(sessionmaker(engine), 7) as session:
        session.add(Run(at=1))
    with pytest.raises(exc.InvalidRequestError, match="permanently closed"):
        session.execute(insert(2))
    with pytest.raises(StaleToken), fence.begin(sessionmaker(engine), 7) as session:
        session.commit()
        database.prime(8)
        session.add(Run(at=3))
    assert database.runs() == [1]


def test_a_session_with_binds_is_checked_at_its_first_statement(database, engine, fence):
    database.prime(8)
    with pytest.raises(StaleToken), fence.begin(sessionmaker(binds={Run: engine}), 7) as session:
        session.add(Run(at=1))
    assert database.runs() == []


def test_a_write_on_the_drivers_cursor_is_not_committed_for_a_former_leader(database, engine, fence):
    with pytest.raises(StaleToken), fence.begin(engine, 7) as connection:
        connection.commit()
        database.prime(8)
        connection.begin()
        connection.connection.cursor().execute("insert into runs values (1)")
    assert database.runs() == []


def test_rolling_back_a_savepoint_keeps_the_check(database, source, fence):
    with fence.begin(source, 7) as writer:
        writer.rollback()
        with pytest.raises(exc.IntegrityError), writer.begin_nested():
            writer.execute(insert(1))
            writer.execute(insert(1))
        with writer.begin_nested():
            writer.execute(insert(2))
    assert database.runs() == [2]
    assert database.ask("select token from incumbent_fence") == [7]


def test_a_statement_that_ends_the_transaction_is_reported(database, source, fence):
    """P33."""
    with pytest.raises(OutcomeUnknown, match="ended inside the block"), fence.begin(source, 7) as writer:
        writer.execute(text("commit"))
        database.prime(8)
        writer.execute(insert(1))
    with fence.begin(source, 8):  # on the same connection, whose commit must not include that write
        pass
    assert database.runs() == []


@pytest.mark.parametrize("kind", ["postgresql"])
def test_an_ignored_error_does_not_pass_for_a_commit(database, source, fence):
    with pytest.raises(InvalidInput, match="ignored a database error"), fence.begin(source, 7) as writer:
        writer.execute(insert(1))
        with suppress(exc.IntegrityError):
            writer.execute(insert(1))
    assert database.runs() == []


@pytest.mark.parametrize("kind", ["postgresql"])
def test_a_deferred_constraint_raises_sqlalchemys_error(database, source, fence):
    database.ask("alter table runs drop constraint runs_pkey, add unique (at) deferrable initially deferred")
    with pytest.raises(exc.IntegrityError), fence.begin(source, 7) as writer:
        writer.execute(insert(1))
        writer.execute(insert(1))
    assert database.runs() == []


def test_a_commit_without_a_response_is_an_unknown_outcome(database, engine, source, fence, monkeypatch):
    def commit(connection):
        connection.commit()
        raise engine.dialect.loaded_dbapi.OperationalError("the connection was lost")

    monkeypatch.setattr(engine.dialect, "do_commit", commit)
    with pytest.raises(OutcomeUnknown, match="not confirmed"), fence.begin(source, 7) as writer:
        writer.execute(insert(1))
    assert database.runs() == [1]


def test_autocommit_is_rejected(database, engine, form, fence):
    """P33."""
    automatic = engine.execution_options(isolation_level="AUTOCOMMIT")
    source = automatic if form == "connection" else sessionmaker(automatic)
    with pytest.raises(InvalidInput, match="not in a transaction"), fence.begin(source, 7):
        pytest.fail("the block ran")


def test_a_missing_table_is_named(source):
    with (
        pytest.raises(InvalidInput, match="absent does not exist"),
        Fence(NAME, table="absent").begin(source, 7),
    ):
        pytest.fail("the block ran")


def test_a_connection_that_streams_results_is_checked(database, engine, fence):
    with fence.begin(engine.execution_options(yield_per=10), 7) as connection:
        assert connection.execute(text("select 1")).scalars().all() == [1]
    assert database.ask("select token from incumbent_fence") == [7]


@pytest.mark.parametrize("kind", ["sqlite"])
def test_a_listener_may_begin_sqlites_transactions(database, form, fence):
    engine = create_engine(database.url, connect_args={"isolation_level": None})
    event.listen(engine, "begin", lambda connection: connection.exec_driver_sql("begin immediate"))
    with fence.begin(engine if form == "connection" else sessionmaker(engine), 7) as writer:
        writer.commit()
        writer.execute(insert(1))
    engine.dispose()
    assert database.runs() == [1]


@on_servers
def test_a_paused_writer_loses_the_lock_to_its_successor(database, source):
    with (
        pytest.raises(EngineUnavailable, match="lost before the commit"),
        Fence(NAME, max_idle_s=1).begin(source, 7) as writer,
    ):
        writer.execute(insert(1))
        database.prime(8)
    assert database.runs() == []


@on_servers
def test_the_wait_for_another_writer_is_limited(database, source, fence):
    with (
        fence.begin(database.engine, 7),
        pytest.raises(EngineUnavailable, match="another writer"),
        Fence(NAME, wait_s=0.1).begin(source, 8),
    ):
        pytest.fail("the block ran")


@on_servers
def test_a_new_connection_after_a_lost_one_is_checked(database, source, fence):
    """P33."""
    with pytest.raises(StaleToken), fence.begin(source, 7) as writer:
        database.disconnect(writer.scalar(database.settings))
        with pytest.raises(exc.DBAPIError):
            writer.execute(insert(1))
        writer.rollback()
        database.prime(8)
        writer.execute(insert(2))
    assert database.runs() == []


@on_servers
@pytest.mark.parametrize("ending", ["select 1", "select nonsense", "rollback", "stale"])
def test_the_limits_apply_to_each_transaction_and_not_to_the_pools_next_user(
    database, engine, source, fence, ending
):
    with engine.connect() as connection:
        before = connection.execute(database.settings).one()
    with suppress(exc.DBAPIError, OutcomeUnknown, StaleToken), fence.begin(source, 7) as writer:
        for _ in range(2):
            assert writer.execute(database.settings).one()[1:3] in (("20s", "5s"), (20, 5))
            writer.commit()
        if ending == "stale":
            database.prime(8)
        writer.execute(text(ending))
    with engine.connect() as connection:
        assert connection.execute(database.settings).one() == before


@pytest.mark.parametrize("kind", ["mysql"])
def test_mysqls_idle_limit_lasts_until_the_commit(database, engine, source, fence, monkeypatch):
    limits = []

    def commit(connection):
        with connection.cursor() as cursor:
            cursor.execute("select @@wait_timeout")
            limits.append(cursor.fetchone()[0])
        connection.commit()

    monkeypatch.setattr(engine.dialect, "do_commit", commit)
    with fence.begin(source, 7):
        pass
    assert limits[0] == 20


@pytest.mark.parametrize("kind", ["sqlite"])
def test_what_cannot_be_fenced_is_rejected(engine, fence, monkeypatch):
    with engine.connect() as connection, Session(engine) as session:
        for source in (connection, session, sessionmaker(connection), sessionmaker(engine, twophase=True)):
            with pytest.raises(InvalidInput, match="^source: "), fence.begin(source, 7):
                pytest.fail("the block ran")
    with pytest.raises(InvalidInput, match="^token: "):
        fence.begin(engine, "7")
    with pytest.raises(InvalidInput, match="^connection: "):
        fence.create_table(engine)
    with pytest.raises(InvalidInput, match="^max_idle_s: "):
        Fence(NAME, max_idle_s=0)
    monkeypatch.setattr(engine.dialect, "name", "oracle")
    with pytest.raises(Unsupported, match="oracle"), fence.begin(engine, 7):
        pytest.fail("the block ran")


def test_sync_programs_need_no_greenlet():
    program = """
import sys
sys.modules["greenlet"] = None
from sqlalchemy import create_engine, text
from incumbent.fencing.sqlalchemy import Fence

engine, fence = create_engine("sqlite://"), Fence("e")
with engine.begin() as connection:
    fence.create_table(connection)
with fence.begin(engine, 7) as connection:
    print(connection.scalar(text("select token from incumbent_fence")))
"""
    assert subprocess.check_output([sys.executable, "-c", program], text=True) == "7\n"


@pytest.fixture
async def async_engine(database, driver, async_drivers):
    engine = create_async_engine(database.url.set(drivername=f"{database.kind}+{driver}"), **ONE_CONNECTION)
    yield engine
    await engine.dispose()


@pytest.fixture
def async_source(async_engine, form):
    return async_engine if form == "connection" else async_sessionmaker(async_engine)


@pytest.mark.parametrize(("kind", "driver"), ASYNC)
async def test_each_async_transaction_is_checked(database, async_engine, async_source, fence):
    """P33."""
    database.administer("drop table incumbent_fence")
    with pytest.raises(InvalidInput, match="does not exist"):
        async with fence.begin(async_source, 7):
            pytest.fail("the block ran")
    async with async_engine.begin() as connection:
        await connection.run_sync(fence.create_table)
    async with fence.begin(async_source, 7) as writer:
        await writer.execute(insert(1))
    with pytest.raises(StaleToken):
        async with fence.begin(async_source, 7) as writer:
            await writer.execute(insert(2))
            await writer.commit()
            database.prime(8)
            await writer.execute(insert(3))
    with pytest.raises(InvalidInput, match="not in a transaction"):
        async with fence.begin(async_engine.execution_options(isolation_level="AUTOCOMMIT"), 8):
            pytest.fail("the block ran")
    assert database.runs() == [1, 2]


@pytest.mark.parametrize(("kind", "driver"), ASYNC[:-1])
async def test_an_async_transaction_has_the_limits_and_leaves_none_when_it_is_cancelled(
    database, async_engine, async_source, fence
):
    async with async_engine.connect() as connection:
        before = (await connection.execute(database.settings)).one()
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(None) as timeout, fence.begin(async_source, 7) as writer:
            await writer.execute(insert(1))
            assert (await writer.execute(database.settings)).one()[1] in ("20s", 20)
            timeout.reschedule(0)
            await asyncio.Event().wait()
    async with async_engine.connect() as connection:
        assert (await connection.execute(database.settings)).one() == before
    database.prime(8)
    assert database.runs() == []


@pytest.mark.parametrize(("kind", "driver"), ASYNC[:-1])
async def test_a_paused_async_writer_loses_the_lock_to_its_successor(database, async_engine):
    with pytest.raises(EngineUnavailable, match="lost before the commit"):
        async with Fence(NAME, max_idle_s=1).begin(async_engine, 7) as connection:
            await connection.execute(insert(1))
            await asyncio.to_thread(database.prime, 8)
    assert database.runs() == []


@pytest.mark.parametrize(("kind", "driver"), ASYNC[:2])
async def test_a_check_on_an_async_driver_needs_a_transaction_and_limits_it(database, async_engine, driver):
    """P33."""
    check = Check(NAME, paramstyle="dollar" if driver == "asyncpg" else "format")
    async with async_engine.execution_options(isolation_level="AUTOCOMMIT").connect() as owner:
        connection = (await owner.get_raw_connection()).driver_connection
        with pytest.raises(InvalidInput, match="not in a transaction"):
            await check.run_async(connection, 7)
        async with connection.transaction():
            await check.run_async(connection, 8)
            assert (await owner.execute(database.settings)).one()[1] == "20s"
        with pytest.raises(StaleToken):
            async with connection.transaction():
                await check.run_async(connection, 7)
