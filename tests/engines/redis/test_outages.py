"""Sessions whose keys expire while Redis rejects or delays writes. The waiter's clock is moved."""

import asyncio
import re
from contextlib import AsyncExitStack, contextmanager
from functools import partial
from types import SimpleNamespace

import pytest

from incumbent.engines import registry
from incumbent.engines.api import Claimed, Waiting
from incumbent.engines.expiry import OUTAGES_MAX
from incumbent.errors import EngineUnavailable, NotAllowed
from tests.engines.kubernetes.lab import Clock
from tests.engines.leading import lead, opened, until_reached
from tests.engines.redis.test_refusals import full_disk
from tests.engines.redis.test_restarts import expire, server, url  # noqa: F401 - fixtures
from tests.releases import holders
from tests.releases.processes import worker
from tests.releases.trees import PREVIOUS, released_env
from tests.servers.write_faults import redis_paused_writes, redis_revoked_writes, redis_without_its_replica

pytestmark = pytest.mark.slow
TTL_S = 600


@pytest.fixture
async def lab(server, url):  # noqa: F811
    async with opened(url) as holder, opened(url) as waiter:
        held, claimed = await lead(holder, ttl=TTL_S)
        (key,) = server.ask("KEYS", "*}s:*")
        clock = Clock()
        waiter._outages.now_ns = clock.now_ns
        session = await waiter.open_session(3600, "waiter")
        member = await waiter.join(session, "g", "r", b"")
        yield SimpleNamespace(
            server=server,
            url=url,
            key=key,
            clock=clock,
            holder=holder,
            held=held,
            claimed=claimed,
            waiter=waiter,
            session=session,
            member=member,
        )


async def outage(lab, fault=full_disk, *, seconds=TTL_S, left_s=0):
    """Afterwards the holder's key has `left_s`."""
    expire(lab.server, lab.key, left_s=left_s)
    with fault(lab.server):
        with pytest.raises((EngineUnavailable, NotAllowed, TimeoutError)):
            await asyncio.wait_for(lab.waiter.renew(lab.session), 1)
        lab.clock.move(seconds)
        if fault is not redis_paused_writes:
            await lab.waiter.roster("g")  # a read doesn't end the outage


async def holders_time_s(lab):
    assert isinstance(await lab.waiter.claim(lab.member), Waiting)
    return pytest.approx(int(lab.server.ask("TTL", lab.key)), abs=30)


@pytest.mark.parametrize(
    "fault", [redis_without_its_replica, full_disk, redis_paused_writes, redis_revoked_writes]
)
@pytest.mark.parametrize("left_s", [0, 60])
async def test_a_holder_has_its_own_ttl_after_an_outage_of_writes(lab, fault, left_s):
    if fault is redis_without_its_replica and lab.server.version < "Redis 7":
        pytest.skip("before 6.2.7, Redis ignores min-replicas-to-write in scripts")
    await outage(lab, fault, left_s=left_s)
    assert await holders_time_s(lab) == TTL_S
    await lab.holder.renew(lab.held)
    assert await lab.holder.claim(lab.claimed.member) == lab.claimed


async def test_a_short_timeout_revives_no_session(lab):
    await outage(lab, redis_paused_writes, seconds=TTL_S / 4)
    assert isinstance(await lab.waiter.claim(lab.member), Claimed)


async def test_a_holder_that_has_renewed_during_the_waiters_outage_gets_no_more_time(lab):
    await outage(lab, left_s=500)
    assert await holders_time_s(lab) == 500


async def test_a_dead_holder_is_extended_once_and_then_replaced(lab):
    await outage(lab, left_s=60)
    assert await holders_time_s(lab) == TTL_S
    await outage(lab, left_s=60)
    assert await holders_time_s(lab) == 60
    expire(lab.server, lab.key)
    assert isinstance(await lab.waiter.claim(lab.member), Claimed)


async def test_a_dead_holder_is_replaced_although_each_caller_has_noticed_an_outage(lab):
    for _ in range(OUTAGES_MAX):
        await outage(lab)
        assert await holders_time_s(lab) == TTL_S
    await outage(lab)
    assert isinstance(await lab.waiter.claim(lab.member), Claimed)


async def test_a_live_holder_is_revived_after_any_number_of_outages(lab):
    for _ in range(OUTAGES_MAX + 2):
        await outage(lab)
        assert await holders_time_s(lab) == TTL_S
        await lab.holder.renew(lab.held)


@pytest.mark.parametrize("seen_by", ["a waiter", "a revival"])
async def test_a_renewal_that_only_clears_the_flag_resets_the_count_once_it_is_seen(lab, seen_by):
    for _ in range(OUTAGES_MAX + 2):
        await outage(lab, left_s=60 if seen_by == "a revival" else 0)
        assert await holders_time_s(lab) == TTL_S
        lab.server.ask("HDEL", lab.key, "revived")  # as a renewal up to release 0.7.0 does
        if seen_by == "a waiter":
            await lab.waiter.claim(lab.member)


async def test_a_live_holder_of_the_previous_release_keeps_its_lock_through_separate_outages(lab):
    async with worker(released_env(PREVIOUS)) as old:
        await lab.holder.end_session(lab.held.ref)
        await lab.waiter.leave(lab.member)
        others = set(lab.server.ask("KEYS", "*}s:*"))
        await old(holders.hold, lab.url, "g", TTL_S)
        (lab.key,) = set(lab.server.ask("KEYS", "*}s:*")) - others
        lab.member = await lab.waiter.join(lab.session, "g", "r2", b"")
        for _ in range(2 * OUTAGES_MAX):
            await outage(lab)
            assert await holders_time_s(lab) == TTL_S
            await old(holders.renew)


async def test_a_holder_that_another_client_has_removed_stays_gone(lab):
    await outage(lab)
    async with opened(lab.url) as other:
        claimed = await other.claim(lab.member)
    assert isinstance(claimed, Claimed)
    assert await lab.waiter.claim(lab.member) == claimed
    assert not int(lab.server.ask("EXISTS", lab.key))


async def test_a_client_that_may_only_read_sees_no_dead_holder_after_an_outage(lab):
    lab.server.ask("ACL", "SETUSER", "viewer", "on", "nopass", "~*", "+@all", "-@write")
    expire(lab.server, lab.key)
    async with opened(f"{lab.url}&username=viewer&timeout=2") as viewer:
        viewer._outages.now_ns = lab.clock.now_ns
        with redis_paused_writes(lab.server), pytest.raises(EngineUnavailable):
            await viewer.roster("g")
        lab.clock.move(TTL_S)
        assert [each.id for each in (await viewer.roster("g")).members] == [lab.member.id]
    if lab.server.version > "Redis 7":
        assert lab.server.ask("ACL", "LOG") == []


@pytest.fixture
def app_url(lab):
    lab.server.ask("ACL", "SETUSER", "app", "on", ">secret", "~*", "+@all")
    return lab.url.replace("//", "//app:secret@")


@contextmanager
def changed_password(lab):
    """The holder's key expires meanwhile."""
    lab.server.ask("ACL", "SETUSER", "app", "resetpass", ">another")
    lab.server.ask("CLIENT", "KILL", "USER", "app")
    expire(lab.server, lab.key)
    yield
    lab.server.ask("ACL", "SETUSER", "app", ">secret")


async def test_a_client_whose_password_was_rejected_revives_a_holder(lab, app_url):
    async with opened(app_url) as engine:
        with changed_password(lab), pytest.raises(NotAllowed):
            await until_reached(partial(engine.roster, "g"))
        await engine.roster("g")
    assert await holders_time_s(lab) == TTL_S


async def test_a_process_whose_first_login_was_rejected_revives_a_holder(lab, app_url):
    with changed_password(lab), pytest.raises(NotAllowed):
        await registry.connect(app_url)
    async with opened(app_url):
        assert await holders_time_s(lab) == TTL_S


async def test_a_client_that_was_denied_a_session_revives_a_holder(lab):
    expire(lab.server, lab.key)
    with redis_revoked_writes(lab.server), pytest.raises(NotAllowed):
        await lab.waiter.open_session(60, "denied")
    assert await holders_time_s(lab) == TTL_S


async def test_a_client_that_may_not_list_elections_revives_no_session(lab):
    expire(lab.server, lab.key)
    lab.server.ask("ACL", "SETUSER", "default", "-scan")
    with pytest.raises(NotAllowed):
        await anext(lab.waiter.list_groups())
    assert isinstance(await lab.waiter.claim(lab.member), Claimed)


async def test_a_client_that_noticed_only_the_last_rejection_revives_a_holder(lab):
    expire(lab.server, lab.key)
    with full_disk(lab.server), pytest.raises(EngineUnavailable):
        await lab.waiter.renew(lab.session)
    assert await holders_time_s(lab) == TTL_S


async def test_a_process_that_failed_to_connect_during_the_outage_revives_a_holder(server, url):  # noqa: F811
    impatient = f"{url}&timeout=2"
    async with opened(url) as holder:
        session, _ = await lead(holder, ttl=5)
        expire(server)
        with redis_paused_writes(server), pytest.raises(EngineUnavailable):
            await registry.connect(impatient)
        async with opened(impatient):
            await holder.renew(session)


async def test_only_the_first_of_many_clients_revives_sessions_after_one_outage(lab):
    async with AsyncExitStack() as stack:
        first, *others = [await stack.enter_async_context(opened(lab.url)) for _ in range(10)]
        expire(lab.server, lab.key)
        with full_disk(lab.server):
            for engine in (first, *others):
                with pytest.raises(EngineUnavailable):
                    await engine.open_session(60, "rejected")
        await asyncio.sleep(1)  # more than a request takes, which makes a failure look later
        lab.server.ask("CONFIG", "RESETSTAT")
        assert len((await first.roster("g")).members) == 2
        expire(lab.server, lab.key)
        for engine in others:
            assert len((await engine.roster("g")).members) == 1
    assert re.search(rb"cmdstat_hgetall:calls=(\d+)", lab.server.ask("INFO", "commandstats"))[1] == b"1"


@pytest.mark.parametrize("call", ["renew", "join", "stand", "claim", "update"])
async def test_no_call_tells_a_holder_during_the_outage_that_it_has_expired(lab, call):
    """It would stop renewing, although its block may still be running."""
    arguments = {
        "renew": [lab.held],
        "join": [lab.held, "other", "r", b""],
        "stand": [lab.held, "other", "r", b""],
        "claim": [lab.claimed.member],
        "update": [lab.claimed.member, b"value"],
    }
    expire(lab.server, lab.key)
    with full_disk(lab.server), pytest.raises(EngineUnavailable):
        await getattr(lab.holder, call)(*arguments[call])
    assert await lab.holder.claim(lab.claimed.member) == lab.claimed
