"""Clients that have just connected get past a dead holder, and never past a live one."""

import asyncio
import json
import sqlite3
import subprocess
import sys
import time
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import replace

import pytest

import incumbent
from incumbent.engines.kubernetes import leases
from incumbent.leadership.campaign.election_wait import BehindAnother
from incumbent.recipes.lock import Lock
from incumbent.recipes.membership import Membership
from incumbent.recipes.semaphore import Semaphore
from tests.engines.leading import opened
from tests.engines.retrying import enters_async
from tests.releases.trees import PREVIOUS, released_env
from tests.servers.every import EVERY
from tests.servers.postgres import postgres

pytestmark = pytest.mark.slow

TTL_S = 4.0
SHORT_S = TTL_S / 2
OBSERVERS = ["postgresql", "mysql", "kubernetes"]
IN_OLD_RELEASES = ["postgresql", "kubernetes"]
HOLDER = """
import asyncio, contextlib, sys, incumbent

async def main(url, ttl, *groups):
    async with contextlib.AsyncExitStack() as stack:
        for group in groups:  # a session each, so that every client has to find out for itself
            cluster = await stack.enter_async_context(incumbent.connect(url, ttl=float(ttl), guardian=False))
            await stack.enter_async_context(cluster.election(group, fenced=True).campaign())
        print("holding", flush=True)
        await asyncio.to_thread(sys.stdin.read)

asyncio.run(main(*sys.argv[1:]))
"""


@contextmanager
def holder(url, name, ttl=TTL_S, release=None):
    """A process that holds everything that `finds_free` asks for. It is killed at the end."""
    groups = [f"lock/{name}", f"semaphore/{name}/0", f"membership/{name}"]
    groups += [f"{name}-{what}" for what in ("first", "leader", "why")]
    with subprocess.Popen(
        [sys.executable, "-c", HOLDER, url, str(ttl), *groups],
        env=release and released_env(release),
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    ) as process:
        try:
            assert process.stdout is not None
            assert process.stdout.readline() == b"holding\n"
            yield
        finally:
            process.kill()


async def finds_free(url, name):
    """For each kind of short-lived client, whether it finds that nobody holds what it asks for."""

    async def lock(cluster):
        return await enters_async(lambda: Lock(cluster, name).try_hold(SHORT_S))

    async def semaphore(cluster):
        return await enters_async(lambda: Semaphore(cluster, name, 1).try_hold(SHORT_S))

    async def members(cluster):
        return await Membership(cluster, name).members() == ()

    async def first(cluster):  # as `run --wait 0` does
        campaign = cluster.election(f"{name}-first").campaign()
        campaign.only_as_first()
        with suppress(BehindAnother):
            async with campaign:
                return True
        return False

    async def leader(cluster):
        return await cluster.election(f"{name}-leader").leader() is None

    async def why(cluster):
        return "leads" not in [s.code for s in await cluster.election(f"{name}-why").operations.why()]

    async def ask(client):
        async with incumbent.connect(url, ttl=20, guardian=False) as cluster:
            return client.__name__, await client(cluster)

    async with asyncio.timeout(40):
        return dict(await asyncio.gather(*map(ask, (lock, semaphore, members, first, leader, why))))


@pytest.fixture(scope="module", params=OBSERVERS)
def url(request, tmp_path_factory):
    with EVERY[request.param](tmp_path_factory.mktemp("server")) as url:
        yield url


@pytest.mark.parametrize(
    ("url", "release"),
    [
        pytest.param(engine, release, marks=[pytest.mark.long] * bool(release))
        for engine in OBSERVERS
        for release in (None, *("0.1.0", "0.2.0") * (engine in IN_OLD_RELEASES))
    ],
    indirect=["url"],
)
def test_a_dead_holder_is_recognised(url, release):
    with holder(url, f"dead-{release}", release=release):
        pass
    time.sleep(TTL_S)
    free = asyncio.run(finds_free(url, f"dead-{release}"))
    assert all(free.values()), free


def test_a_live_holder_does_not_delay_anybody(url):
    """The holder's next renewal is 15 minutes away, so a client that waited for it would time out."""
    with holder(url, "live", ttl=3600):
        free = asyncio.run(finds_free(url, "live"))
    assert not any(free.values()), free


@pytest.mark.long
@pytest.mark.parametrize("url", OBSERVERS, indirect=True)
def test_a_live_holder_of_the_previous_release_keeps_what_it_holds(url):
    with holder(url, "old", ttl=10, release=PREVIOUS):
        free = asyncio.run(finds_free(url, "old"))
    assert not any(free.values()), free


@pytest.mark.parametrize("year", [2001, 2201])
async def test_a_wrong_timestamp_never_ends_a_session(url, year, monkeypatch):
    """P17: the client keeps waiting past its timeout, and gives up at the holder's next renewal."""
    right = leases.micro_time
    monkeypatch.setattr(leases, "micro_time", lambda **later: f"{year}-01-01{right(**later)[10:]}")
    name = f"clock-{year}"
    async with opened(url) as engine:
        if url.startswith("mysql"):
            engine.store.host = replace(engine.store.host, wall_ms=lambda: (year - 1970) * 365 * 86_400_000)
        session = await engine.open_session(20, name * 4)
        member, _ = await engine.stand(session, name, name * 4, b"")
        if url.startswith("postgres"):
            import psycopg

            with psycopg.connect(url) as connection:
                stamp = b"%d" % ((year - 1970) * 365 * 86400)
                connection.execute("UPDATE incumbent.member SET value = %s WHERE team = ''", [stamp])
        async with incumbent.connect(url, guardian=False) as cluster:
            (entry,) = (await cluster.engine.roster(name)).members
            assert entry.expires_in is not None
            assert entry.expires_in > 10
            campaign = cluster.election(name).campaign()
            campaign.only_as_first()
            entering = asyncio.create_task(campaign.__aenter__())
            await asyncio.wait([entering], timeout=0.5)
            assert not entering.done()
            await engine.renew(session)
            with pytest.raises(BehindAnother):
                await entering
        assert (await engine.roster(name)).members[0].id == member.id


async def test_postgres_timestamps_follow_renewals_and_go_with_their_session():
    with postgres(fsync="off") as server:
        async with opened(server.url()) as engine:
            session = await engine.open_session(60, "a" * 32)
            (before,) = server.ask("SELECT value FROM incumbent.member")
            await engine.renew(session)
            (after,) = server.ask("SELECT value FROM incumbent.member")
            assert after != before
            await engine.end_session(session.ref)
            assert server.ask("SELECT value FROM incumbent.member") == []


@pytest.mark.long
def test_status_with_a_read_only_role_leaves_out_a_dead_holder():
    with postgres(fsync="off") as server:
        with holder(server.url(), "x", ttl=2):
            server.ask("CREATE ROLE reader LOGIN")
            server.ask("GRANT USAGE ON SCHEMA incumbent TO reader")
            server.ask("GRANT SELECT ON ALL TABLES IN SCHEMA incumbent TO reader")
        time.sleep(2)
        url = "postgresql://reader@" + server.url().partition("@")[2]
        command = [sys.executable, "-m", "incumbent", "status", "--json", url, "x-leader"]
        status = json.loads(subprocess.check_output(command))
        assert (status["leader"], status["candidates"]) == (None, [])
        assert server.ask("SELECT 1 FROM incumbent.member WHERE team = 'x-leader'")


@pytest.mark.long
@pytest.mark.timeout(180)
@pytest.mark.parametrize("engine", sorted(set(EVERY) - {"local"}))
def test_a_wait_reports_the_error_of_a_stopped_server(engine, tmp_path, caplog):
    """The wait is shorter than the time for which some engines retry internally."""

    async def wait(url, stop):
        async with incumbent.connect(url, ttl=20, guardian=False) as cluster:
            await asyncio.to_thread(stop)
            async with Lock(cluster, "x").try_hold(1.5, raise_on_outage=False) as term:
                assert term is None
            return cluster.last_error

    with ExitStack() as server:
        error = asyncio.run(wait(server.enter_context(EVERY[engine](tmp_path)), server.close))
    assert isinstance(error, incumbent.IncumbentError)
    assert "no response for" not in str(error)
    assert "lock/x: stopped waiting for the engine; last error: " in caplog.text


async def test_a_wait_reports_a_locked_local_database(tmp_path, caplog):
    async with incumbent.connect(f"local://{tmp_path}/x?busy_timeout=0.2", ttl=20) as cluster:
        with closing(sqlite3.connect(tmp_path / "x" / "incumbent.db", isolation_level=None)) as other:
            other.execute("BEGIN IMMEDIATE")
            async with Lock(cluster, "x").try_hold(2, raise_on_outage=False) as term:
                assert term is None
            assert "was locked by another process" in str(cluster.last_error)
    assert "lock/x: stopped waiting for the engine; last error: " in caplog.text
