"""The connections that a worker needs on PostgreSQL, MySQL and Redis, and servers that have none left."""

import asyncio
import json
import logging
import socket
import subprocess
import sys
import time
from contextlib import ExitStack, closing, contextmanager, suppress
from types import SimpleNamespace
from urllib.parse import urlsplit

import psycopg
import pytest
from redis import Redis

import incumbent
from incumbent.cli import main
from incumbent.errors import EngineUnavailable, NotAllowed
from incumbent.net.shared_connections import FULL_S
from incumbent.recipes import Lock
from tests.engines.fleet import fleet
from tests.engines.leading import opened
from tests.engines.topologies.balancer import Balancer
from tests.releases.processes import until
from tests.servers.mysql import USER, mysql
from tests.servers.postgres import postgres
from tests.servers.redis import redis

pytestmark = [pytest.mark.slow, pytest.mark.linux, pytest.mark.timeout(300)]

PROGRESS_S = 27
ROOM = 1500
WORKER = """
import sys, incumbent
with incumbent.blocking.connect(sys.argv[1]) as cluster, cluster.election("e").campaign():
    sys.stdin.read()
"""


@contextmanager
def on_postgresql(_):
    with postgres(max_connections=str(ROOM + 10), fsync="off") as server:
        server.ask("CREATE ROLE app LOGIN")
        server.ask("CREATE DATABASE app OWNER app")
        yield SimpleNamespace(
            url=f"postgresql://app@127.0.0.1:{server.addresses['primary'][1]}/app",
            limit=lambda count: server.ask(f"ALTER ROLE app CONNECTION LIMIT {count}"),
            count=lambda: server.ask("SELECT count(*) FROM pg_stat_activity WHERE usename = 'app'")[0][0],
            connect=lambda: psycopg.connect(server.url(database="app")),
            lock_row="SELECT FROM incumbent.team WHERE name = 'lock/{}' FOR UPDATE",
            process=server,
            stop=server.shut_down,
            start=server.start,
        )


@contextmanager
def on_mysql(_):
    count = f"SELECT COUNT(*) FROM information_schema.processlist WHERE user = '{USER}'"
    with mysql(max_connections=ROOM + 10) as server:
        server.ask(f"SET PERSIST max_user_connections = {ROOM}")  # it counts nothing without a limit
        yield SimpleNamespace(
            url=server.url(),
            limit=lambda count: server.ask(f"SET PERSIST max_user_connections = {count}"),
            count=lambda: server.ask(count)[0][0],
            connect=lambda: server.connect(autocommit=False),
            lock_row="SELECT 1 FROM incumbent_records WHERE record_key = 'g/lock/{}' FOR UPDATE",
            process=server,
            stop=server.kill,
            start=server.start,
        )


@contextmanager
def on_redis(directory):
    """The test's own connection takes one more place."""
    with redis(directory) as server, Redis.from_url(server.url(), single_connection_client=True) as own:
        limits = [ROOM]

        def limit(count):
            limits.append(count)
            own.config_set("maxclients", count + 1)

        def start():
            server.start()
            own.connection.disconnect()
            limit(limits[-1])

        yield SimpleNamespace(
            url=server.url(),
            limit=limit,
            count=lambda: own.info("clients")["connected_clients"] - 1,
            refusals=lambda: own.info("stats")["rejected_connections"],
            process=server,
            stop=server.kill,
            start=start,
        )


@pytest.fixture(
    params=[on_postgresql, pytest.param(on_mysql, marks=pytest.mark.long), on_redis],
    ids=["postgresql", "mysql", "redis"],
)
def server(request, tmp_path):
    with request.param(tmp_path) as server:
        yield server


def test_workers_with_guardians_need_three_connections_each(server):
    with ExitStack() as stack:
        for _ in range(3):
            worker = stack.enter_context(
                subprocess.Popen([sys.executable, "-c", WORKER, server.url], stdin=subprocess.PIPE)
            )
            stack.callback(worker.kill)
        with incumbent.blocking.connect(server.url, guardian=False) as cluster:
            while len(cluster.election("e").candidates()) < 3:
                time.sleep(0.1)
        # Guardians test their connection, and a busy machine opens spare ones. Both are closed again.
        deadline_s, counts = time.monotonic() + 45, []
        while len(counts) < 50 or not 6 <= min(counts[-50:]) <= max(counts[-50:]) <= 9:
            assert time.monotonic() < deadline_s, counts[-50:]
            counts.append(server.count())
            time.sleep(0.1)


async def test_a_holder_with_one_connection_keeps_its_lock_through_a_burst(server, caplog):
    """The server fills up before the first renewal. Callers that give up must not cost the only connection."""

    async def take(name, timeout_s):
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s), Lock(cluster, name).hold():
                taken.append(name)

    taken = []
    async with incumbent.connect(server.url, guardian=False) as cluster:
        server.limit(1)
        async with Lock(cluster, "held").hold() as term:
            if not server.url.startswith("mysql"):  # where 0 means no limit
                server.limit(0)
            reading = asyncio.create_task(cluster.engine.roster("held"))
            for _ in range(3):
                await asyncio.sleep(0)
            reading.cancel()
            await asyncio.gather(*(take(f"burst-{number}", None) for number in range(300)))
            await until(lambda: "renewals share one with other calls" in caplog.text)
            until_s = time.monotonic() + 7
            while time.monotonic() < until_s:
                await asyncio.gather(*(take(f"hasty-{number}", number / 500) for number in range(20)))
                with suppress(TimeoutError):
                    await asyncio.wait_for(cluster.engine.roster("held"), 0.0001)
            assert term.is_valid
        assert await Lock(cluster, "held").holder() is None
    assert sum(name.startswith("burst") for name in taken) == 300


@pytest.mark.parametrize(
    "server", [on_postgresql, pytest.param(on_mysql, marks=pytest.mark.long)], indirect=True
)
async def test_a_holder_with_one_connection_keeps_its_lock_while_another_call_meets_a_locked_row(
    server, caplog
):
    async def take_others():
        await asyncio.gather(*map(take, names))

    async def take(name):
        async with Lock(cluster, name).hold():
            pass

    names = ("other-1", "other-2", "other-3")
    async with incumbent.connect(server.url, guardian=False) as cluster:
        server.limit(1)
        async with Lock(cluster, "held").hold() as term:
            if not server.url.startswith("mysql"):
                server.limit(0)
            await until(lambda: "renewals share one with other calls" in caplog.text)
            await take_others()
            with server.connect() as other, other.cursor() as cursor:
                for name in names:
                    cursor.execute(server.lock_row.format(name))
                    assert cursor.rowcount == 1
                taking = asyncio.create_task(take_others())
                await asyncio.sleep(10)
                assert not taking.done()
                other.rollback()
            await taking
            assert term.is_valid


@contextmanager
def proxy_that_fills_up(url):
    """Its URL, and a function after which it accepts new connections and lets them wait."""
    port = urlsplit(url).port
    with closing(Balancer(("127.0.0.1", port))) as proxy, socket.create_server(("127.0.0.1", 0)) as queue:
        yield (
            url.replace(f"127.0.0.1:{port}", proxy.host),
            lambda: setattr(proxy, "server", queue.getsockname()),
        )


async def test_calls_during_a_stall_leave_the_connection_for_renewals_open(server):
    with proxy_that_fills_up(server.url) as (url, fill):
        async with opened(f"{url}{'&' if '?' in url else '?'}timeout=2") as engine:
            session = await engine.open_session(600, "a long lease")
            await engine.renew(session)
            fill()
            server.process.stop()
            try:
                for _ in range(3):  # one loses its connection, one can't connect, and one could borrow
                    with pytest.raises(EngineUnavailable):
                        await engine.roster("g")
            finally:
                server.process.go_on()
            await engine.renew(session)


async def test_a_holder_keeps_its_lock_behind_a_proxy_that_lets_new_connections_wait(server):
    with proxy_that_fills_up(server.url) as (url, fill):
        async with incumbent.connect(url, guardian=False) as cluster:
            fill()
            async with Lock(cluster, "held").hold() as term:
                await asyncio.sleep(7)
                assert term.is_valid


@pytest.mark.parametrize("server", [on_redis], indirect=True)
async def test_a_full_server_is_not_asked_for_a_connection_by_every_call(server):
    async with opened(server.url) as engine:
        session = await engine.open_session(600, "a long lease")
        server.limit(0)
        began_s = time.monotonic()
        for _ in range(100):
            await engine.renew(session)
        assert 0 < server.refusals() <= 1 + (time.monotonic() - began_s) / FULL_S


@pytest.mark.parametrize("server", [on_postgresql], indirect=True)
async def test_a_rejected_call_leaves_the_last_connection_open(server):
    async with opened(server.url) as engine:
        session = await engine.open_session(600, "a long lease")
        server.limit(0)
        await engine.renew(session)
        with server.connect() as other:
            other.execute("REVOKE ALL ON incumbent.team FROM app")
        with pytest.raises(NotAllowed):
            await engine.roster("g")
        await engine.renew(session)


async def test_a_full_server_gets_a_stable_leader_after_a_restart(server):
    async with fleet() as workers:
        for _ in range(12):
            await workers.add(server.url, "e", lock=False)
        server.limit(10)
        server.stop()
        await workers.until(lambda: not workers.leaders)
        server.start()
        await workers.until(lambda: workers.leaders, within_s=PROGRESS_S)
        for _ in range(2):
            term = workers.terms[-1]
            await asyncio.sleep(7)
            assert term.is_valid
            async with asyncio.timeout(PROGRESS_S):
                await workers.hand_over()


@pytest.mark.long
@pytest.mark.timing
@pytest.mark.timeout(600)
async def test_300_workers_return_within_the_progress_bound_after_a_restart(server, caplog):
    """One process does the work of 300, so it is spared their logs and full garbage collections."""

    async def all_have_returned():
        members = await election.candidates()
        return len(members) == 300 and all(not cluster.last_error for cluster in workers.clusters)

    caplog.set_level(logging.CRITICAL, "incumbent")
    ttl = (
        15 if server.url.startswith("mysql") else 5
    )  # with PyMySQL, one process can only renew about 200 in time
    async with fleet() as workers:
        for _ in range(300):
            await workers.add(server.url, "e", lock=False, ttl=ttl)
        workers.freeze()
        election = workers.clusters[0].election("e")
        await asyncio.to_thread(server.stop)
        await asyncio.sleep(ttl + 5)
        assert not workers.leaders
        await asyncio.to_thread(server.start)
        began_s = time.monotonic()
        async with asyncio.timeout(PROGRESS_S):
            await workers.until(lambda: workers.leaders)
            led_s = time.monotonic()
            while not await all_have_returned():
                await asyncio.sleep(0.5)
        print(
            f"a leader after {led_s - began_s:.1f} s, and all workers after {time.monotonic() - began_s:.1f} s"
        )
        term = workers.terms[-1]
        await asyncio.sleep(15)
        assert term.is_valid
        assert await all_have_returned()


def test_doctor_reports_how_many_workers_the_limit_allows(server, capsys):
    server.limit(31)
    main(["doctor", server.url, "--json"])
    limit = json.loads(capsys.readouterr().out)["connection_limit"]
    assert (limit["per_worker"], limit["workers"]) == (3, 10)
    main(["doctor", server.url])
    assert (
        f"{limit['setting']} allows {limit['connections']} connections: enough for 10 workers"
        in capsys.readouterr().out
    )
