"""Concurrent PostgreSQL requests share a transaction, and one request's trouble does not affect the others."""

import asyncio
import secrets
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager

import psycopg
import pytest

from incumbent.engines.api import CellWrite, Claimed, Member, Waiting
from incumbent.engines.postgres import batches, connection, queries
from incumbent.engines.postgres.connection import PostgresConnection
from incumbent.engines.postgres.guarantees import CELL_BYTES_MAX
from incumbent.engines.postgres.pool import CONNECTIONS_MAX, PostgresPool
from incumbent.engines.postgres.settings import PostgresSettings
from incumbent.errors import EngineError, EngineUnavailable, OutcomeUnknown, SessionGone
from tests.engines.leading import lead, opened
from tests.servers.pgbouncer import pgbouncer
from tests.servers.postgres import postgres

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def server():
    with postgres(fsync="off") as server:
        yield server


@pytest.fixture
def url(server):
    return server.new_url().replace("timeout=1", "timeout=30")


@pytest.fixture
def patient(monkeypatch):
    """Batches wait for locks until the test releases them."""
    monkeypatch.setattr(batches, "LOCK_WAIT_MS", 30_000)


@pytest.fixture
def sent(monkeypatch):
    """Every transaction that was sent."""
    real, transactions = PostgresPool._exchange, []

    async def exchange(pool, call, on_progress):
        transactions.append(call)
        return await real(pool, call, on_progress)

    monkeypatch.setattr(PostgresPool, "_exchange", exchange)
    return transactions


async def new_session(engine):
    return await engine.open_session(60.0, secrets.token_hex(16))


@asynccontextmanager
async def held_back(engine, calls):
    """Start the calls while no connection is free. They follow a read, so that none of them is sent alone."""
    async with AsyncExitStack() as places:
        for _ in range(CONNECTIONS_MAX):
            await places.enter_async_context(engine._calls._queue.turn())
        first, *tasks = map(asyncio.create_task, [engine.read_cell("g", "c"), *calls])
        for _ in range(2):  # a batch starts a task of its own
            await asyncio.sleep(0)
        yield tasks
    await first


async def batched(engine, calls):
    async with held_back(engine, calls) as tasks:
        return tasks


@contextmanager
def locked(server, url, group, database="postgres"):
    """Lock the group's row in another transaction."""
    with psycopg.connect(server.url(database=database)) as other:
        other.execute(
            f"SELECT FROM {PostgresSettings.parse(url).schema}.team WHERE name = %s FOR UPDATE", [group]
        )
        yield


async def until_waiting(server, count):
    query = f"SELECT 1 FROM pg_locks WHERE NOT granted HAVING count(*) = {count}"
    await asyncio.to_thread(server.until, query)


async def members(engine, groups):
    return [len((await engine.roster(group)).members) for group in groups]


@pytest.mark.parametrize("pooled", [False, True], ids=["direct", "pgbouncer"])
@pytest.mark.usefixtures("patient")
async def test_each_request_of_a_batch_gets_its_own_result(server, url, sent, pooled):
    async with AsyncExitStack() as stack:
        if pooled:
            url = url.replace(server.url(), stack.enter_context(pgbouncer(server)).url)
        engine = await stack.enter_async_context(opened(url))
        _, old = await lead(engine, "z")
        one, two, ended = [await new_session(engine) for _ in range(3)]
        await engine.end_session(ended.ref)
        next_in_line = await engine.join(one, "z", "r", b"")
        calls = [
            engine.leave(old.member),
            engine.stand(one, "a'%s\\{", "r", b""),
            engine.stand(two, "a'%s\\{", "r", b""),
            engine.stand(ended, "b", "r", b""),
            engine.remove("never used", "1", 1),
        ]
        results = await asyncio.gather(*await batched(engine, calls), return_exceptions=True)
        assert len(sent[-1].queries) == len(calls)
        _, (first, leads), (_, waits), gone, removed = results
        reads = await batched(engine, [engine.claim(next_in_line), engine.roster("z")])
        claimed, roster = await asyncio.gather(*reads)
        assert len(sent[-1].queries) == len(reads)
        assert claimed.token == roster.token > old.token
        assert isinstance(leads, Claimed)
        assert isinstance(waits, Waiting)
        assert waits.behind == first.id
        assert isinstance(gone, SessionGone)
        assert removed is False
        assert await members(engine, ["z", "a'%s\\{", "b"]) == [1, 2, 0]
        assert [page async for page in engine.list_groups("never")] == []


@pytest.mark.usefixtures("patient")
async def test_a_burst_is_split_and_renewals_do_not_wait_for_it(engine, sent):
    session = await new_session(engine)
    async with held_back(engine, [engine.stand(session, f"g{n}", "r", b"") for n in range(200)]) as tasks:
        await engine.renew(session)
    assert all(isinstance(answer, Claimed) for _, answer in await asyncio.gather(*tasks))
    assert max(len(each.queries) for each in sent) == batches.QUERIES_PER_BATCH_MAX


@pytest.mark.usefixtures("patient")
async def test_a_lost_response_is_unknown_for_every_write(engine, monkeypatch):
    """P3: a repeated request finds what the batch did."""
    session, claimed = await lead(engine)
    real = PostgresConnection.exchange

    async def exchange(link, *arguments, **options):
        rows = await real(link, *arguments, **options)
        if len(rows) > 1:
            link.abort()
            raise psycopg.OperationalError("the response was lost")
        return rows

    monkeypatch.setattr(PostgresConnection, "exchange", exchange)
    calls = [engine.claim(claimed.member), engine.roster("g")]
    calls += [engine.leave(claimed.member), engine.stand(session, "h", "r", b"")]
    errors = await asyncio.gather(*await batched(engine, calls), return_exceptions=True)
    assert [type(error) for error in errors] == 2 * [EngineUnavailable] + 2 * [OutcomeUnknown]
    (entry,) = (await engine.roster("h")).members
    assert (await engine.join(session, "h", "r", b"")).id == entry.id
    assert await members(engine, "gh") == [0, 1]


@pytest.mark.usefixtures("patient")
async def test_cancelled_callers_do_not_interrupt_a_batch(server, engine, url):
    session, _ = await lead(engine, "c")
    with locked(server, url, "c"):
        async with held_back(engine, [engine.join(session, group, "r", b"") for group in "abc"]) as tasks:
            in_flight, unsent, remaining = tasks
            unsent.cancel()
        await until_waiting(server, 1)
        in_flight.cancel()
        await engine.renew(session)  # although the batch has locked the session
        assert not remaining.done()
    assert isinstance(await remaining, Member)
    assert await members(engine, "abc") == [1, 0, 1]


@pytest.mark.usefixtures("patient")
@pytest.mark.parametrize("joins", [True, False], ids=["joins", "leaves"])
async def test_a_batch_does_not_deadlock_with_the_end_of_a_session(server, url, sent, joins):
    """Ending the session stops at the middle group. In this database's collation, the bytes of the names have another order."""
    # Before PostgreSQL 15, a database cannot use ICU.
    locale = "LOCALE_PROVIDER icu ICU_LOCALE 'en'" if float(server.version) >= 15 else ""
    if not server.ask("SELECT 1 FROM pg_database WHERE datname = 'icu'"):
        server.ask(f"CREATE DATABASE icu TEMPLATE template0 {locale}")
    url = url.replace(server.url(), server.url(database="icu"))
    async with opened(url) as engine:
        session = await new_session(engine)
        low, _, high = [await engine.join(session, group, "r", b"") for group in ("a", "b", "C")]
        calls = [engine.leave(high), engine.join(session, "new", "r", b"") if joins else engine.leave(low)]
        with locked(server, url, "b", "icu"):
            ending = asyncio.create_task(engine.end_session(session.ref))
            await until_waiting(server, 1)
            tasks = [asyncio.create_task(call) for call in calls]
            await until_waiting(server, 2)
        assert await ending
        await asyncio.gather(*tasks, return_exceptions=True)
    assert any(len(each.queries) == 2 for each in sent)
    assert not any(each.refused for each in sent)


async def test_a_locked_row_delays_only_its_own_request(server, engine, url, sent):
    session, claimed = await lead(engine, "b")
    with locked(server, url, "b"):
        calls = [engine.leave(claimed.member), *(engine.stand(session, group, "r", b"") for group in "ac")]
        blocked, *others = await batched(engine, calls)
        async with asyncio.timeout(10):
            assert all(isinstance(answer, Claimed) for _, answer in await asyncio.gather(*others))
        assert not blocked.done()
    await blocked
    assert [len(each.queries) for each in sent if each.refused] == [3]
    assert await members(engine, "abc") == [1, 0, 1]


@pytest.mark.parametrize("revision", [1 << 70, 1.5], ids=["rejected by the server", "without a literal"])
async def test_an_invalid_request_does_not_fail_the_others(engine, sent, revision):
    session = await new_session(engine)
    calls = [
        engine.stand(session, "a", "r", b""),
        engine._call(queries.remove(Member("a", "1", revision))),
        engine.stand(session, "b", "r", b""),
    ]
    before, error, after = await asyncio.gather(*await batched(engine, calls), return_exceptions=True)
    assert [len(each.queries) for each in sent if each.refused] == [3, 1]
    assert isinstance(error, EngineError | TypeError)
    assert all(isinstance(answer, Claimed) for _, answer in (before, after))
    assert await members(engine, "ab") == [1, 1]


async def test_a_role_that_only_reads_can_batch(server, engine, url, sent):
    await lead(engine)
    schema = PostgresSettings.parse(url).schema
    server.ask(f"CREATE ROLE {schema} LOGIN; GRANT USAGE ON SCHEMA {schema} TO {schema}")
    server.ask(f"GRANT SELECT ON ALL TABLES IN SCHEMA {schema} TO {schema}")
    async with opened(url.replace("postgres@", f"{schema}@")) as reader:
        rosters = await asyncio.gather(*await batched(reader, [reader.roster(group) for group in "gh"]))
    assert [len(roster.members) for roster in rosters] == [1, 0]
    assert len(sent[-1].queries) == 2


@pytest.mark.usefixtures("patient")
async def test_a_fatal_error_leaves_the_outcome_unknown(server, engine, monkeypatch):
    """P3: a pool can send one after the commit, and the connection can still seem open."""
    session, claimed = await lead(engine)
    with psycopg.connect(server.url()) as doomed, pytest.raises(psycopg.errors.AdminShutdown) as fatal:
        doomed.execute("SELECT pg_terminate_backend(pg_backend_pid())")
    real = PostgresConnection.exchange

    async def exchange(link, statements, *arguments, **options):
        rows = await real(link, statements, *arguments, **options)
        if b"stand_" in statements:
            raise fatal.value
        return rows

    monkeypatch.setattr(PostgresConnection, "exchange", exchange)
    calls = [engine.leave(claimed.member), engine.stand(session, "h", "r", b"")]
    errors = await asyncio.gather(*await batched(engine, calls), return_exceptions=True)
    assert [type(error) for error in errors] == 2 * [OutcomeUnknown]


@pytest.mark.usefixtures("patient")
async def test_a_batch_that_all_callers_have_left_gives_up_its_connection(server, engine, url):
    """If the connection is dead, their next attempts need its place."""
    session, _ = await lead(engine, "a")
    with locked(server, url, "a"):
        tasks = await batched(engine, [engine.join(session, group, "r", b"") for group in "ab"])
        await until_waiting(server, 1)
        for task in tasks:
            task.cancel()
        async with asyncio.timeout(10), held_back(engine, []):
            pass


async def test_waiting_for_a_connection_does_not_use_up_the_timeout(url, monkeypatch):
    loop, skipped_s = asyncio.get_running_loop(), 0
    async with opened(url) as engine:
        real_time = loop.time
        monkeypatch.setattr(loop, "time", lambda: real_time() + skipped_s)
        async with AsyncExitStack() as places:
            for _ in range(CONNECTIONS_MAX):
                await places.enter_async_context(engine._calls._queue.turn())
            early = asyncio.gather(engine.roster("a"), engine.roster("b"))
            await asyncio.sleep(0.01)
            skipped_s = 20
            late = asyncio.create_task(engine.roster("c"))
            await asyncio.sleep(0.01)
            skipped_s = 31
        assert [roster.members for roster in await early] == [(), ()]
        assert (await late).members == ()


async def test_a_batch_does_not_time_out_while_its_rows_arrive(engine, monkeypatch):
    """As on a slow network, each large value takes a fifth of the timeout."""
    await engine.write_cells("g", [CellWrite("large", bytes(CELL_BYTES_MAX), None)], None)
    loop, skipped_s = asyncio.get_running_loop(), 0
    real_time, real_row = loop.time, connection.repeat

    def repeat(value):
        nonlocal skipped_s
        skipped_s += 6
        return real_row(value)

    monkeypatch.setattr(loop, "time", lambda: real_time() + skipped_s)
    monkeypatch.setattr(connection, "repeat", repeat)  # called once for each row
    monkeypatch.setattr(engine._calls, "_pending", 1)  # so that the first read is batched too
    cells = await asyncio.gather(*(engine.read_cell("g", "large") for _ in range(8)))
    assert [len(cell.value) for cell in cells] == 8 * [CELL_BYTES_MAX]


async def test_a_batch_of_one_waits_for_its_row(server, engine, url, sent):
    """Giving up would help nobody, and cost its connection and its place in the queue."""
    _, claimed = await lead(engine)
    with locked(server, url, "g"):
        (leaving,) = await batched(engine, [engine.leave(claimed.member)])
        await until_waiting(server, 1)
        await asyncio.sleep(2 * batches.LOCK_WAIT_MS / 1000)
    await leaving
    assert not any(each.refused for each in sent)


async def test_a_slow_commit_neither_delays_reads_nor_splits_other_batches(server, engine, sent):
    """A commit that notifies holds a lock for the whole server, even while it waits for a standby."""
    engine._calls.rings = engine._renewals.rings = False  # the other functions notify after their commit
    session = await new_session(engine)
    try:
        server.ask("ALTER SYSTEM SET synchronous_standby_names = 'missing'")
        server.ask("SELECT pg_reload_conf()")
        await asyncio.sleep(0.2)  # the checkpointer applies it, and no view shows that
        # On the connection for renewals, because `batched` needs all the others.
        join = queries.join(engine._session_id(session.ref), "slow", b"", 0)
        slow = asyncio.create_task(engine._renewals.ask(join))
        await asyncio.to_thread(server.until, "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'SyncRep'")
        calls = [engine.roster("a"), *(engine.join(session, group, "r", b"") for group in "ab")]
        read, *joins = await batched(engine, calls)
        assert (await asyncio.wait_for(read, 10)).members == ()
        await until_waiting(server, 1)
        await asyncio.sleep(2 * batches.LOCK_WAIT_MS / 1000)
    finally:
        server.ask("ALTER SYSTEM RESET synchronous_standby_names")
        server.ask("SELECT pg_reload_conf()")
    await asyncio.gather(slow, *joins)
    assert not any(each.refused for each in sent)


@pytest.mark.linux
@pytest.mark.usefixtures("patient")
async def test_a_client_that_stops_reading_a_large_response_loses_its_locks(server, engine, url, sent):
    """The server cannot commit before it has sent the rows, and `statement_timeout` does not interrupt that."""
    for group in "abcdefgh":
        await engine.write_cells(group, [CellWrite("c", bytes(CELL_BYTES_MAX), None)], None)
    session = await new_session(engine)
    await asyncio.gather(
        *await batched(engine, [engine.stand(session, g, "r", b"", "c") for g in "abcdefgh"])
    )
    link = await engine._hosts.connect()  # the buffer of a used one may have grown to hold the response
    try:
        statements = engine._calls._statements(link, sent[-1])
        link._connection.pgconn.send_query(statements.replace(b"'30000'", b"'1000'"))  # a shorter timeout
        await asyncio.to_thread(
            server.until, "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'ClientWrite'"
        )
        assert await asyncio.wait_for(engine.end_session(session.ref), 20)
    finally:
        link.drop()


@pytest.mark.usefixtures("patient")
async def test_batches_with_new_groups_in_opposite_orders_do_not_deadlock(url, sent):
    async with opened(url) as one, opened(url) as two:
        first, second = await new_session(one), await new_session(two)
        for turn in range(3):
            groups = [f"{turn}-{number}" for number in range(40)]
            async with (
                held_back(one, [one.join(first, group, "r", b"") for group in groups]) as forwards,
                held_back(two, [two.join(second, group, "r", b"") for group in groups[::-1]]) as backwards,
            ):
                pass
            await asyncio.gather(*forwards, *backwards)
        assert await members(one, groups) == 40 * [2]
    assert not any(each.refused for each in sent)
