"""Sessions whose keys expire while Redis is down."""

import asyncio
import re

import pytest

import incumbent
from incumbent.engines.api import Claimed, Waiting
from incumbent.errors import IncarnationChanged, SessionGone
from incumbent.recipes import Lock
from tests.engines.leading import lead, opened
from tests.engines.retrying import enters_async
from tests.servers.redis import REPLICA, redis

pytestmark = pytest.mark.slow
META = "{incumbent}meta"


@pytest.fixture
def server(tmp_path):
    with redis(tmp_path, "--repl-diskless-sync-delay", "0", persistent=False) as server:
        yield server


@pytest.fixture
def url(server):
    return f"{server.url()}?accept=advisory"


def expire(server, *keys, left_s=0, **where):
    """As if these sessions, or all, had only that much time left. Deleting a key alone would imitate an eviction."""
    deadline = b"@%d" % ((int(server.ask("TIME", **where)[0]) + left_s) * 1000)
    for key in keys or [b"{incumbent}" + field for field in session_fields(server, **where)]:
        server.ask("EXPIRE", key, str(left_s), **where)
        prefix, _, field = (key.encode() if isinstance(key, str) else key).partition(b"}")
        if (value := server.ask("HGET", prefix + b"}meta", field, **where)) != b"-1":
            server.ask("HSET", prefix + b"}meta", field, re.sub(rb"@\d+", deadline, value), **where)


def session_fields(server, **where):
    return [field for field in server.ask("HKEYS", META, **where) if field.startswith(b"s:")]


async def restart(server, *, save=True):
    """As if the server had been down for longer than every TTL. `test_snapshots` covers the wait that this skips."""
    if save:
        server.save()
    server.kill()
    await asyncio.to_thread(server.start)
    server.ask("HSET", META, "examined", re.search(rb"master_replid:(\w+)", server.ask("INFO"))[1])
    expire(server)


def recorded_sessions(server):
    return len(session_fields(server))


@pytest.mark.parametrize("first", ["renew", "claim", "stand", "roster", "prune", "open"])
async def test_a_restart_keeps_the_queue_whichever_call_comes_first(server, engine, first):
    session, claimed = await lead(engine)
    heir = await engine.open_session(60, "heir")
    member = await engine.join(heir, "g", "r", b"")
    await restart(server)
    await {
        "renew": lambda: engine.renew(session),
        "claim": lambda: engine.claim(member),
        "stand": lambda: engine.stand(heir, "g", "r", b""),
        "roster": lambda: engine.roster("g"),
        "prune": lambda: engine.prune_group("g", {}),
        "open": lambda: engine.open_session(60, "newcomer"),
    }[first]()
    assert server.ask("KEYS", "*}s:*")
    assert isinstance(await engine.claim(member), Waiting)
    assert await engine.claim(claimed.member) == claimed
    assert await engine.end_session(session.ref)
    assert isinstance(await engine.claim(member), Claimed)


async def test_each_revived_session_gets_its_own_ttl_and_may_be_dead_until_it_renews(server, engine):
    session, _ = await lead(engine, ttl=600)
    await engine.join(await engine.open_session(60, "heir"), "g", "r", b"")
    await restart(server)
    assert [each.expires_in for each in (await engine.roster("g")).members] == pytest.approx(
        [600, 60], abs=20
    )
    await engine.renew(session)
    assert (await engine.roster("g")).members[0].expires_in is None
    expire(server)
    assert (await engine.roster("g")).members == ()


async def test_the_first_job_after_a_restart_gets_the_lock_of_a_dead_holder(server, engine, url):
    await lead(engine, "lock/job", ttl=3)
    await restart(server)
    async with incumbent.connect(url, guardian=False) as cluster:
        assert await enters_async(lambda: Lock(cluster, "job").try_hold(0))


async def test_a_session_that_was_about_to_expire_gets_a_whole_ttl(server, engine):
    await lead(engine, ttl=600)
    (key,) = server.ask("KEYS", "*}s:*")
    server.ask("PEXPIRE", key, "60000")
    server.save()
    server.kill()
    await asyncio.to_thread(server.start)
    await engine.open_session(60, "newcomer")
    assert int(server.ask("TTL", key)) > 500


@pytest.mark.parametrize("how", ["ended", "replaced", "rejected", "swept"])
async def test_a_session_that_was_removed_before_the_restart_stays_gone(server, engine, how):
    session, _ = await lead(engine)
    if how == "ended":
        await engine.end_session(session.ref)
    expire(server)
    if how == "rejected":
        with pytest.raises(SessionGone):
            await engine.renew(session)
    if how == "swept":
        server.ask("HINCRBY", META, "swept", "-61000")
    await lead(engine, "g" if how == "replaced" else "other")
    assert recorded_sessions(server) == 1
    await restart(server)
    with pytest.raises(SessionGone):
        await engine.renew(session)


async def test_a_session_from_an_outdated_snapshot_is_not_renewed(server, engine, url):
    """Its renewals would keep a member that has left, and so block the lock permanently."""
    session, claimed = await lead(engine)
    server.save()
    await engine.leave(claimed.member)
    await restart(server, save=False)
    async with opened(url) as newcomer:
        await lead(newcomer, "other")  # the revision passes the lost one
    with pytest.raises(IncarnationChanged, match="without its last writes"):
        await engine.renew(session)


async def test_a_holder_is_revived_although_memory_is_full(server, engine):
    session, claimed = await lead(engine)
    await restart(server)
    server.ask("CONFIG", "SET", "maxmemory", "1")
    await engine.renew(session)
    assert await engine.claim(claimed.member) == claimed


@pytest.mark.parametrize("denied", ["-@write", "-pexpire", "-info"])
async def test_an_observer_that_may_not_revive_sessions_still_reads(server, engine, url, denied):
    _, claimed = await lead(engine)
    await restart(server)
    server.ask("ACL", "SETUSER", "viewer", "on", "nopass", "~*", "+@all", denied)
    async with opened(f"{url}&username=viewer") as viewer:
        assert (await viewer.roster("g")).members == ()
    assert server.ask("KEYS", "*}s:*") == []
    assert await engine.claim(claimed.member) == claimed


async def test_nothing_is_revived_after_a_failover_that_release_0_4_0_noticed(server, engine):
    """The holder's term can still be valid, and must not be extended without its member."""
    server.add_replica()
    session, _ = await lead(engine)
    server.stop_replication()
    server.promote()
    expire(server, name=REPLICA)
    former = server.ask("HGET", META, "run").lstrip(b"0")
    server.ask("HSET", META, "replid", former, name=REPLICA)  # as that release does
    async with opened(server.url(REPLICA)) as moved:
        with pytest.raises(SessionGone):
            await moved.renew(session)
