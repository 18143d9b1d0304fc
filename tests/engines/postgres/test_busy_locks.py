"""Busy locks on PostgreSQL: whom a release wakes, what a turn costs, and when a waiter can be skipped."""

import asyncio
import itertools
from contextlib import AsyncExitStack, aclosing, asynccontextmanager, closing, contextmanager

import psycopg
import pytest

from incumbent.engines import registry, wakeups
from incumbent.engines.api import CellWrite, Claimed
from incumbent.engines.postgres import functions, queries, ringing
from incumbent.engines.postgres.connection import PostgresConnection
from incumbent.engines.postgres.pool import PostgresTransaction
from incumbent.engines.postgres.settings import PostgresSettings
from incumbent.errors import MemberGone
from tests.engines.leading import opened
from tests.engines.lock_names import cycle, new_session
from tests.engines.postgres.test_batches import batched, locked, sent, until_waiting  # noqa: F401
from tests.engines.postgres.test_functions import RIGHTS
from tests.releases.processes import until
from tests.servers.postgres import STANDBY, postgres

pytestmark = pytest.mark.slow
WAIT_S = 30
PAGES = (
    "SELECT sum(shared_blks_hit + shared_blks_read)::float FROM pg_stat_statements WHERE query !~ 'pg_stat'"
)


@pytest.fixture(scope="module")
def server():
    with postgres(fsync="off", autovacuum="off") as server:
        yield server


@pytest.fixture
def url(server):
    return server.new_url().replace("timeout=1", "timeout=30")


@pytest.fixture
def schema(url):
    return PostgresSettings.parse(url).schema


@pytest.fixture(autouse=True)
def only_notifications(monkeypatch):
    """No timer wakes a watch."""
    monkeypatch.setattr(wakeups, "LOOK_EVERY_S", 600)
    monkeypatch.setattr(wakeups, "SECOND_S", 600)
    monkeypatch.setattr(wakeups.Wakeups.wait, "__defaults__", (600,))


async def stand(engine, group="g"):
    session = await new_session(engine)
    return session, *await engine.stand(session, group, "r", b"")


async def skip(engine, member):
    return await engine.skip(member.group, member.id, member.revision)


async def woken(engine, answer):
    async with aclosing(engine.watch("g", answer.cursor)) as watch:
        await anext(watch)


@asynccontextmanager
async def waking(engine, member):
    """The block has to wake this member, which by then only waits for notifications."""
    answer = await engine.claim(member)
    await engine._wakeups.prepare(answer.cursor.channel)
    task = asyncio.create_task(woken(engine, await engine.claim(member)))
    try:
        yield
        await asyncio.wait_for(task, WAIT_S)
    finally:
        task.cancel()


def restricted(server, url, schema):
    """The URL of a role that has the documented grants, and may only call the functions of 0.5.0."""
    server.ask(f"CREATE ROLE {schema} LOGIN; GRANT USAGE ON SCHEMA {schema} TO {schema}")
    for table, rights in RIGHTS.items():
        server.ask(f"GRANT {rights} ON {schema}.{table} TO {schema}")
    server.ask(f"REVOKE EXECUTE ON FUNCTION {schema}.{ringing.NAMES['remove']} FROM PUBLIC")
    return url.replace("postgres@", f"{schema}@", 1)


# --- waking -----------------------------------------------------------------------------------------------------------


async def test_a_turn_takes_three_requests_and_wakes_only_the_next_client(server, url, sent):  # noqa: F811
    def transactions():
        return server.ask("SELECT txid_snapshot_xmax(txid_current_snapshot())")[0][0]

    async with AsyncExitStack() as stack:
        engines = [await stack.enter_async_context(opened(url)) for _ in range(5)]
        queue = [(engine, *await stand(engine)) for engine in engines]
        for engine, _, _, answer in queue[1:]:
            await engine._wakeups.prepare(answer.cursor.channel)
        queue, watches = [(engine, session, member) for engine, session, member, _ in queue], {}
        for engine, _, member in queue[1:]:
            watches[engine] = asyncio.create_task(woken(engine, await engine.claim(member)))
        for turn in range(4):
            sent.clear()
            before = transactions()
            engine, session, member = queue.pop(0)
            await engine.leave(member)
            await asyncio.wait_for(watches.pop(queue[0][0]), WAIT_S)
            assert isinstance(await queue[0][0].claim(queue[0][2]), Claimed)
            member, answer = await engine.stand(session, "g", "r", b"")
            queue.append((engine, session, member))
            assert not any(watch.done() for watch in watches.values())
            # Three durable commits, and two that only notify.
            assert (len(sent), transactions() - before) == (3, 5), turn
        for watch in watches.values():
            watch.cancel()
        before = transactions()
        await engine.claim(member), await engine.claim(queue[0][2])
        assert transactions() == before, "other claims write nothing"


async def test_a_turn_of_a_busy_lock_notifies_once(server, url, schema, engine):
    """Each transaction that notifies wakes every listening backend of the database."""
    queue = [(await stand(engine, "lock/busy"))[:2] for _ in range(8)]
    with psycopg.connect(server.url(), autocommit=True) as listener:
        listener.execute(f"LISTEN {schema}")
        for _ in range(16):
            session, member = queue.pop(0)
            await engine.leave(member)
            assert isinstance(await engine.claim(queue[0][1]), Claimed)
            member, _ = await engine.stand(session, "lock/busy", "r", b"")
            queue.append((session, member))
        server.ask(f"NOTIFY {schema}, 'end'")
        heard = listener.notifies(timeout=WAIT_S, stop_after=17)
        assert [each.payload for each in heard] == ["lock/busy"] * 16 + ["end"]


async def test_a_free_lock_reads_no_more_pages_as_dead_rows_pile_up_after_a_vacuum():
    """An open snapshot, like that of pg_dump, keeps the dead rows."""
    names = (f"lock/order-{number}" for number in itertools.count())

    async def pages(cycles):
        server.ask("SELECT pg_stat_statements_reset()")
        for name in itertools.islice(names, cycles):
            await cycle(engine, session, name)
        return server.ask(PAGES)[0][0] / cycles

    with postgres(shared_preload_libraries="pg_stat_statements", fsync="off", autovacuum="off") as server:
        server.ask("CREATE EXTENSION pg_stat_statements")
        async with opened(f"{server.url()}?timeout=30") as engine:
            session = await new_session(engine)
            await pages(20)
            fresh = await pages(300)
            server.ask("VACUUM ANALYZE")
            await pages(10)
            with psycopg.connect(server.url()) as dump:
                dump.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT 1")
                await pages(600)
                later = await pages(300)
    assert later < 1.5 * fresh


@pytest.mark.parametrize("how", ["leave", "remove", "skip", "end_session", "leave_others", "guardian"])
async def test_every_removal_rings_the_member_behind(url, engine, how):
    async with opened(url) as other, AsyncExitStack() as stack:
        stack.push_async_callback((guardian := registry.ender(url)).close)
        await stand(engine)
        session, member, _ = await stand(engine)
        _, behind, _ = await stand(other)
        async with waking(other, behind):
            await {
                "leave": lambda: engine.leave(member),
                "remove": lambda: engine.remove("g", member.id, member.revision),
                "skip": lambda: skip(engine, member),
                "end_session": lambda: engine.end_session(session.ref),
                "leave_others": lambda: engine.leave_others(session, []),
                "guardian": lambda: guardian.end(session.ref),
            }[how]()


async def test_a_waiter_that_is_removed_is_woken(url, engine):
    await stand(engine)
    session, member, _ = await stand(engine)
    assert engine._session_id(session.ref).hex()[:8] not in (await engine.claim(member)).cursor.channel
    async with waking(engine, member):
        await engine.remove("g", member.id, member.revision)


async def test_a_client_without_a_watch_stops_receiving_other_names(url, engine, monkeypatch):
    real, heard = PostgresConnection._take_notifications, []
    monkeypatch.setattr(
        PostgresConnection, "_take_notifications", lambda link: heard.extend(found := real(link)) or found
    )
    async with opened(url) as idle:
        await idle._wakeups.prepare()
        session, holder, _ = await stand(engine)
        _, member, _ = await stand(idle)
        while wakeups.COMMON in idle._wakeups.channels:
            await cycle(engine, session, "other")
        async with waking(idle, member):  # its LISTEN follows the UNLISTEN
            await until(lambda: idle._wakeups._hearing)
            heard.clear()
            for _ in range(10):
                await cycle(engine, session, "other")
            await engine.leave(holder)
    assert [payload for _, payload in heard] == [f"1 {member.revision} g"]


@contextmanager
def missing_standby(server):
    try:
        server.ask("ALTER SYSTEM SET synchronous_standby_names = 'missing'")
        server.ask("SELECT pg_reload_conf()")
        server.until("SELECT 1 WHERE current_setting('synchronous_standby_names') <> ''")
        server.ask("CHECKPOINT")  # the checkpointer applies the setting
        yield
    finally:
        server.ask("ALTER SYSTEM RESET synchronous_standby_names")
        server.ask("SELECT pg_reload_conf()")


async def test_slow_commits_wait_side_by_side_and_notify_afterwards(server, url):
    """A commit that notified would make all the others wait for a lock, and the application's too."""
    async with AsyncExitStack() as stack:
        engines = [await stack.enter_async_context(opened(url)) for _ in range(6)]
        sessions, members, _ = zip(
            *[await stand(each, str(n)) for n, each in enumerate(engines)], strict=True
        )
        await engines[0]._wakeups.prepare()
        groups = ["new", "1", "2", "3", "4", "5", "batched"]
        news = [engines[0]._wakeups.news(group) for group in groups]
        with missing_standby(server):
            calls = [
                engines[0].stand(sessions[0], "new", "r", b""),
                engines[1].leave(members[1]),
                engines[2].update(members[2], b"v"),
                engines[3].write_cells("3", [CellWrite("c", b"v", None)], None),
                engines[4].end_session(sessions[4].ref),
            ]
            tasks = [*map(asyncio.create_task, calls)]
            tasks += await batched(
                engines[5], [engines[5].leave(members[5]), engines[5].join(sessions[5], "batched", "r", b"")]
            )
            waiting = "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'SyncRep' HAVING count(*) = 6"
            await asyncio.to_thread(server.until, waiting)
            server.ask("SET lock_timeout = '20s'; SET synchronous_commit = local; NOTIFY application")
            assert not any(each.is_set() for each in news)
        await asyncio.wait_for(asyncio.gather(*tasks, *(each.wait() for each in news)), WAIT_S)


async def test_a_notification_does_not_wait_for_the_applications_commit_beyond_the_timeout(server, url):
    """Each backend that did would outlast its client, until the server had no connections left."""
    async with opened(url.replace("timeout=30", "timeout=8")) as engine:
        _, member, _ = await stand(engine)
        with closing(psycopg.connect(server.url())) as application, missing_standby(server):
            application.pgconn.send_query(b"CREATE TABLE stuck (); NOTIFY application")
            await asyncio.to_thread(
                server.until, "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
            )
            engine._calls._prologue = engine._calls._prologue.replace(b"commit = on", b"commit = local")
            assert await engine.leave(member)
            assert not server.ask("SELECT 1 FROM pg_stat_activity WHERE wait_event_type = 'Lock'")


async def test_a_write_succeeds_although_its_notification_fails(server, engine, schema):
    """P3: an error would mean that nothing was written."""
    _, member, _ = await stand(engine)
    server.ask(f"DROP FUNCTION {schema}.{ringing.ANY}")
    (link,) = engine._calls._idle
    assert await engine.leave(member)
    assert (await engine.roster("g")).members == ()
    assert link not in engine._calls._idle


# --- skipping ---------------------------------------------------------------------------------------------------------


async def first_after_waiting(engine, group="g"):
    _, holder, _ = await stand(engine, group)
    session, member, _ = await stand(engine, group)
    await engine.leave(holder)
    return session, member


@pytest.mark.parametrize("how", ["claim", "stand"])
async def test_a_claim_that_waited_for_a_skip_finds_its_member_gone(server, url, engine, how):
    """P7: it had already found that its member was first."""
    session, member = await first_after_waiting(engine)
    link = await engine._hosts.connect()
    try:
        skipping = engine._calls._statements(
            link, PostgresTransaction([queries.remove(member, if_skippable=True)])
        )
        await link.exchange(skipping.partition(b"; COMMIT")[0], b"SELECT 1")
        call = engine.claim(member) if how == "claim" else engine.stand(session, "g", "r", b"")
        claiming = asyncio.create_task(call)
        await until_waiting(server, 1)
        await link.run("COMMIT")
        with pytest.raises(MemberGone):
            await claiming
    finally:
        await link.close()


@pytest.mark.parametrize("how", ["claim", "stand", "batch"])
@pytest.mark.parametrize("role", ["owner", "restricted"])
async def test_no_member_is_skipped_after_a_claim_through_any_client(server, url, schema, engine, how, role):
    """P7"""
    session, member = await first_after_waiting(engine)
    async with opened(url if role == "owner" else restricted(server, url, schema)) as other:
        if how == "batch":
            answer, _ = await asyncio.gather(*await batched(other, [other.claim(member), other.roster("g")]))
        else:
            answer = (
                await other.claim(member)
                if how == "claim"
                else (await other.stand(session, "g", "r", b""))[1]
            )
    assert isinstance(answer, Claimed)
    assert not await skip(engine, member)


async def test_a_claim_that_writes_does_not_delay_the_reads_of_its_batch(server, engine):
    _, member = await first_after_waiting(engine)
    with missing_standby(server):
        claiming, reading = await batched(engine, [engine.claim(member), engine.roster("g")])
        await asyncio.wait_for(reading, WAIT_S)
        await asyncio.to_thread(server.until, "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'SyncRep'")
        assert not claiming.done()
    assert isinstance(await claiming, Claimed)


async def test_only_the_stand_that_creates_a_member_marks_it(server, url, engine):
    await stand(engine)
    session = await new_session(engine)
    async with opened(url) as other:
        with locked(server, url, "g"):
            joining = asyncio.create_task(engine.join(session, "g", "r", b""))
            await until_waiting(server, 1)
            standing = asyncio.create_task(other.stand(session, "g", "r", b""))
            await until_waiting(server, 2)
        assert await joining == (await standing)[0] == (await other.stand(session, "g", "r", b""))[0]
    assert not await skip(engine, await joining)


async def test_a_waiter_that_leaves_keeps_no_mark(server, engine, schema):
    _, member = await first_after_waiting(engine)
    await engine.leave(member)
    await engine._sweeper.sweep()
    assert server.ask(f"SELECT team FROM {schema}.member WHERE team <> ''") == []


async def test_a_mark_whose_deletion_was_lost_in_a_promotion_is_void():
    """P7, P45"""
    with postgres(standby="asynchronous", fsync="off") as server:
        async with opened(f"{server.url()}?timeout=30") as engine:
            _, member = await first_after_waiting(engine)
            server.until_replicated()
            server.part()
            assert isinstance(await engine.claim(member), Claimed)
        server.promote()
        marks = f"SELECT count(*) FROM incumbent.member WHERE team = {functions.SKIPPABLE_PREFIX} || 'g'"
        assert server.ask(marks, name=STANDBY) == [(1,)]
        async with opened(f"{server.url(STANDBY)}?timeout=30") as engine:
            assert not await skip(engine, member)
            assert [each.is_skippable for each in (await engine.roster("g")).members] == [False]


# --- other roles and releases -----------------------------------------------------------------------------------------


async def test_the_previous_release_can_send_what_a_failed_transaction_left_on_a_pooled_connection(engine):
    """Its function passes each element to `pg_notify`, and would fail on that connection for as long as one is invalid."""
    session, member, _ = await stand(engine, "semaphore/s/0")
    leave = queries.only_own(queries.remove(member), engine._session_id(session.ref))
    link = await engine._hosts.connect()
    try:
        statements = engine._calls._statements(link, PostgresTransaction([leave]))
        await link.exchange(statements.partition(b"; COMMIT")[0] + b"; COMMIT")
        (notified,) = await link.run(
            "SELECT pg_notify(split_part(news, ' ', 1), substr(news, strpos(news, ' ') + 1)) "
            "FROM unnest(current_setting('incumbent.news')::text[]) AS news"
        )
    finally:
        await link.close()
    assert len(notified) == 1


async def test_a_role_can_upgrade_before_the_owner(server, url, schema, engine):
    assert functions.ANY == "stand_69cab639", "the name in 0.2.0 to 0.5.0"
    assert ringing.ANY == "notify_ff06f33e", "a new name needs an upgrade step in the changelog"
    theirs = restricted(server, url, schema)
    for name in (ringing.ANY, *ringing.NAMES.values()):
        server.ask(f"DROP FUNCTION {schema}.{name}")
    async with opened(theirs) as early:
        _, holder, _ = await stand(early)
        async with opened(url) as owner:
            _, second, answer = await stand(owner)
            _, third, behind = await stand(early)
            assert [each.is_skippable for each in (await early.roster("g")).members] == [False, True, False]
            for client, front, waiter, found in (
                (early, holder, owner, answer),
                (owner, second, early, behind),
            ):
                assert not isinstance(found.cursor, wakeups.BellCursor)
                await waiter._wakeups.prepare()
                news = waiter._wakeups.news("g")
                await client.leave(front)
                await asyncio.wait_for(news.wait(), WAIT_S)
        assert isinstance(await early.claim(third), Claimed)
