"""On PostgreSQL and Redis, a lock that nobody else wants wakes nobody, and every change that somebody waits for still does."""

import asyncio
from contextlib import AsyncExitStack, aclosing, asynccontextmanager
from random import Random

import psycopg
import pytest

import incumbent
from incumbent.engines.api import CellWrite
from incumbent.engines.postgres.settings import PostgresSettings
from incumbent.engines.quiet import WATCHED_CELLS
from incumbent.engines.redis.rights import IN_SCRIPTS
from incumbent.leadership.campaign import leader_policy
from incumbent.leadership.state.control import CONTROL_CELL
from incumbent.leadership.state.history import HISTORY_CELL
from incumbent.leadership.support import free_locks
from incumbent.recipes import Lock, Semaphore
from tests.engines import turn_taker
from tests.engines.leading import opened
from tests.engines.lock_names import new_session
from tests.engines.redis.test_busy_locks import OLD_USER
from tests.releases.processes import WAIT_S, until, worker
from tests.releases.trees import PREVIOUS, released_env
from tests.servers.postgres import postgres
from tests.servers.redis import redis

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]
MARKER = "marker"
SLOT = "semaphore/s/0"
QUEUE = "semaphore/s/queue"


@pytest.fixture(scope="module", params=["postgresql", "redis"])
def server(request, tmp_path_factory):
    if request.param == "postgresql":
        starting = postgres(fsync="off")
    else:
        starting = redis(tmp_path_factory.mktemp("redis"), persistent=False)
    with starting as server:
        yield server


@pytest.fixture
def url(server):
    return server.new_url().replace("timeout=1", "timeout=30")


@asynccontextmanager
async def listening(url):
    """Yield a function that returns what the common channel has carried since its last call."""
    messages = []

    async def heard():
        await engine.write_cells(MARKER, [CellWrite("c", b"", None)], None)
        await until(lambda: MARKER in messages)
        found = [message for message in messages if message != MARKER]
        messages.clear()
        return found

    async with opened(url) as engine:
        engine._wakeups._wake = messages.append
        await engine._wakeups.prepare()
        yield heard


@pytest.fixture
async def heard(url):
    async with listening(url) as heard:
        yield heard


async def stand(engine, group):
    member, _ = await engine.stand(await new_session(engine), group, "r", b"")
    return member


async def cycle(engine, group):
    member = await stand(engine, group)
    await engine.update(member, b"value")
    assert await engine.leave(member)


@pytest.mark.parametrize("group", ["lock/x", "lock/it's 100%/0", SLOT, QUEUE])
async def test_the_changes_of_a_lone_member_wake_nobody(engine, heard, group):
    await cycle(engine, group)
    assert await heard() == []


@pytest.mark.parametrize("group", ["job", "schedule/lock/x", "semaphore/job/running-jobs", "membership/0"])
async def test_other_groups_announce_every_change(engine, heard, group):
    await cycle(engine, group)
    assert await heard() == [group] * 3


@pytest.mark.parametrize("cell", [HISTORY_CELL, CONTROL_CELL])
async def test_a_lock_with_a_history_or_settings_announces_every_change(engine, heard, cell):
    assert cell in WATCHED_CELLS
    await engine.write_cells("lock/x", [CellWrite(cell, b"", None)], None)
    await cycle(engine, "lock/x")
    assert await heard() == ["lock/x"] * 4


async def test_changes_beside_another_member_are_announced(url, engine, heard):
    async with opened(url) as other:
        holder = await stand(engine, "lock/x")
        await cycle(other, "lock/x")
        assert await heard() == ["lock/x"] * 3
        await stand(other, "lock/x")
        await engine.update(holder, b"value")
        await engine.leave(holder)
        assert await heard() == ["lock/x"] * 3


@pytest.mark.parametrize("server", ["postgresql"], indirect=True)
async def test_a_join_at_the_back_is_announced_unless_the_group_is_a_plain_lock(engine, heard):
    """A leader looks for preferred candidates, and the members of a ring for each other."""
    watched = ["job", "membership/ring", SLOT, QUEUE, *(f"lock/{cell}" for cell in WATCHED_CELLS)]
    for cell in WATCHED_CELLS:
        await engine.write_cells(f"lock/{cell}", [CellWrite(cell, b"", None)], None)
    for _ in range(3):
        await heard()
        members = [await stand(engine, group) for group in ["lock/x", *watched]]
    assert await heard() == watched
    await engine.leave(members[0])
    assert await heard() == ["lock/x"]


async def test_the_watch_of_all_groups_reports_a_join_at_the_back(url, engine):
    await stand(engine, "lock/x")
    await stand(engine, "lock/x")
    async with opened(url) as dashboard, aclosing(dashboard.watch_groups()) as names:
        assert await anext(names) is None
        await stand(engine, "lock/x")
        assert await asyncio.wait_for(anext(names), WAIT_S) == "lock/x"


async def test_a_lock_is_quiet_again_after_it_was_free_once(engine, heard):
    for member in [await stand(engine, "lock/x") for _ in range(2)]:
        await engine.leave(member)
    await cycle(engine, "lock/x")
    await heard()
    await cycle(engine, "lock/x")
    assert await heard() == []


async def test_the_removal_of_a_lone_member_is_announced(engine, heard):
    member = await stand(engine, "lock/x")
    await engine.remove(member.group, member.id, member.revision)
    session = await new_session(engine)
    await engine.stand(session, "lock/y", "r", b"")
    await engine.end_session(session.ref)
    assert [group for group in await heard() if group] == ["lock/x", "lock/y"]


async def test_a_released_slot_is_announced_while_the_queue_has_a_member(engine, heard):
    await stand(engine, QUEUE)
    await cycle(engine, SLOT)
    await cycle(engine, "semaphore/another/0")
    assert await heard() == [SLOT]


async def test_concurrent_quiet_changes_dont_hide_one_that_is_wanted(url, engine, heard):
    """PostgreSQL sends them in batches."""
    members = await asyncio.gather(*(stand(engine, f"lock/{number}") for number in range(40)))
    assert await heard() == []
    async with opened(url) as other:
        await stand(other, "lock/20")
    assert await heard() == ["lock/20"]
    await asyncio.gather(*map(engine.leave, members))
    assert "lock/20" in await heard()


@pytest.mark.parametrize("is_long", [False, True], ids=["short", "long"])
async def test_a_client_with_its_own_locks_wakes_nobody_from_its_start_to_its_end(
    url, heard, is_long, monkeypatch
):
    monkeypatch.setattr(free_locks, "UNWATCHED_S", 0 if is_long else 600)
    monkeypatch.setattr(leader_policy, "PUBLISH_START_S", 0)

    async def has_published():
        return all(one.since_ms for one in await cluster.elections() if one.leader)

    for _ in range(2):  # after the first sweep, PostgreSQL also has a group without a name
        async with (
            incumbent.connect(url, guardian=False) as cluster,
            Lock(cluster, "x"),
            Semaphore(cluster, "s", 4),
        ):
            await (until(has_published) if is_long else asyncio.sleep(0.1))
    assert await heard() == []


async def test_the_watch_of_all_groups_reports_quiet_changes(url, engine):
    async with opened(url) as dashboard, aclosing(dashboard.watch_groups("lock/")) as names:
        assert await anext(names) is None
        await stand(engine, SLOT)
        member = await stand(engine, "lock/x")
        async with asyncio.timeout(WAIT_S):
            assert await anext(names) == "lock/x"
            await engine.leave(member)
            assert await anext(names) == "lock/x"


async def test_the_watch_of_all_groups_reports_the_quiet_end_of_an_announced_lock(url, engine):
    async with opened(url) as dashboard, aclosing(dashboard.watch_groups()) as names, asyncio.timeout(WAIT_S):
        assert await anext(names) is None
        holder = await stand(engine, "lock/x")
        await dashboard.leave(await stand(dashboard, "lock/x"))
        assert await anext(names) == "lock/x"
        await engine.write_cells(MARKER, [CellWrite("c", b"", None)], None)
        while await anext(names) != MARKER:
            pass
        await engine.leave(holder)
        assert await anext(names) == "lock/x"


async def test_the_write_of_a_cell_is_announced_to_a_member(engine, heard):
    await engine.write_cells(QUEUE, [CellWrite("slots", b"", None)], None)
    await stand(engine, QUEUE)
    assert await heard() == []
    await engine.write_cells(QUEUE, [CellWrite("slots", b"", None)], None)
    assert await heard() == [QUEUE]


@pytest.mark.parametrize("server", ["redis"], indirect=True)
async def test_a_user_with_the_permissions_of_earlier_releases_announces_everything(server, caplog):
    server.ask("ACL", "SETUSER", "old", *OLD_USER, *(f"+{each}" for each in IN_SCRIPTS))
    url = server.url().replace("//", "//old:secret@")
    async with opened(url) as engine, aclosing(engine.watch_groups()) as names:
        assert await anext(names) is None
        await stand(engine, "lock/x")
        assert await asyncio.wait_for(anext(names), WAIT_S) == "lock/x"
    assert "grant this user &{incumbent}wake*" in caplog.text


@pytest.mark.parametrize("server", ["postgresql"], indirect=True)
@pytest.mark.parametrize("isolation", ["read committed", "serializable"])
async def test_a_waiter_that_joins_during_the_commit_of_a_release_is_woken(server, url, heard, isolation):
    schema = PostgresSettings.parse(url).schema
    server.ask(f"ALTER ROLE postgres SET default_transaction_isolation = '{isolation}'")
    async with opened(url) as holder, opened(url) as waiter:
        member = await stand(holder, SLOT)
        server.ask(f"""
            CREATE FUNCTION {schema}.stall() RETURNS trigger LANGUAGE plpgsql
            AS 'BEGIN PERFORM pg_advisory_xact_lock(7); RETURN NULL; END';
            CREATE CONSTRAINT TRIGGER stall AFTER UPDATE ON {schema}.member INITIALLY DEFERRED
            FOR EACH ROW WHEN (OLD.team = '{SLOT}') EXECUTE FUNCTION {schema}.stall()""")
        with psycopg.connect(server.url(), autocommit=True) as slow_disk:
            slow_disk.execute("SELECT pg_advisory_lock(7)")
            leaving = asyncio.create_task(holder.leave(member))
            await until(lambda: server.ask("SELECT 1 FROM pg_locks WHERE NOT granted"))
            await stand(waiter, QUEUE)
            assert (await waiter.roster(SLOT)).members
        assert await leaving
    server.ask("ALTER ROLE postgres RESET default_transaction_isolation")
    assert await heard() == [SLOT]


def cut_connections(server):
    if server.url().startswith("redis"):
        server.ask("CLIENT", "KILL", "TYPE", "normal")
        server.ask("CLIENT", "KILL", "TYPE", "pubsub")
    else:
        server.ask(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity "
            "WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()"
        )


@pytest.mark.parametrize(
    "rounds", [20, pytest.param(400, marks=[pytest.mark.long, pytest.mark.timeout(900)])]
)
async def test_random_faults_lose_no_wake_up_between_this_release_and_the_previous_one(server, url, rounds):
    """The workers have no routine checks, and each round waits for all of them. So a lost wake-up stops its round."""
    rng = Random(1)

    async def cut_later(delay_s):
        await asyncio.sleep(delay_s)
        await asyncio.to_thread(cut_connections, server)

    async with AsyncExitStack() as stack:
        envs = [None, None, released_env(PREVIOUS), None]
        calls = [await stack.enter_async_context(worker(env)) for env in envs]
        for call in calls:
            await call(turn_taker.connect, url)
        turns = 0
        for number in range(rounds):
            async with asyncio.timeout(WAIT_S), asyncio.TaskGroup() as tasks:
                if number % 2:  # a cut also wakes everybody, so it would hide an earlier loss
                    tasks.create_task(cut_later(rng.uniform(0, 0.1)))
                taking = [
                    tasks.create_task(call(turn_taker.take_turns, url, rng.random(), 2)) for call in calls
                ]
            turns += sum(task.result() for task in taking)
    assert turns > rounds * len(calls)
