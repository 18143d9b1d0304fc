"""A starved process can take longer than the TTL to open a session. It then opens another one."""

import asyncio

import pytest

import incumbent
from incumbent.engines.zookeeper import session_connection
from incumbent.kv.api import LeaseRevoke
from incumbent.recipes import Lock, Membership
from tests.engines.etcd.service import serving
from tests.servers.every import EVERY
from tests.servers.zookeeper import zookeeper

pytestmark = [pytest.mark.slow, pytest.mark.timeout(120)]

TTL_S = 30
"""Too long to wait for, so most tests end the session on the server, which has the same effect as its expiry."""


@pytest.fixture(scope="module")
def etcd_url(tmp_path_factory):
    with serving(tmp_path_factory.mktemp("etcd")) as service:
        yield service.url()


def before_first_call(owner, method, interrupt):
    """Await `interrupt` with the arguments of the method's next call. The returned event is set afterwards."""
    original = getattr(owner, method)
    interrupted = asyncio.Event()

    async def call(*arguments, **keywords):
        setattr(owner, method, original)
        await interrupt(*arguments, **keywords)
        interrupted.set()
        return await original(*arguments, **keywords)

    setattr(owner, method, call)
    return interrupted


async def check_joins(cluster):
    membership = Membership(cluster, "workers")
    async with membership.join("here"):
        assert [peer.metadata for peer in await membership.members()] == [b"here"]


async def test_a_lock_is_acquired_if_an_etcd_lease_expires_after_a_repeated_grant(etcd_url):
    async with incumbent.connect(etcd_url, ttl=3, guardian=False) as cluster:
        store = cluster.engine._store

        async def starve(lease, timeout):
            while await store.granted(lease, timeout=timeout):
                await asyncio.sleep(0.1)

        before_first_call(store, "grant", store.grant)  # as if the first response was lost
        expired = before_first_call(store, "granted", starve)
        async with Lock(cluster, "starved", fenced=True):
            assert expired.is_set()


@pytest.mark.parametrize("step", ["_take", "_extend"])
async def test_a_member_joins_if_its_etcd_lease_ends_during_the_opening(etcd_url, step):
    async with incumbent.connect(etcd_url, ttl=TTL_S, guardian=False) as cluster:
        ended = before_first_call(cluster.engine, step, lambda lease, _: cluster.engine._revoke(lease))
        await check_joins(cluster)
        assert ended.is_set()


async def test_a_lock_is_acquired_if_its_etcd_lease_ends_before_the_first_renewal(etcd_url):
    async with incumbent.connect(etcd_url, ttl=TTL_S, guardian=False) as cluster:
        ended = before_first_call(cluster.engine, "_extend", lambda lease, _: cluster.engine._revoke(lease))
        async with Lock(cluster, "ended"):
            assert ended.is_set()


def test_a_member_joins_if_its_cluster_lease_ends_during_the_opening(tmp_path):
    async def scenario(url):
        async with incumbent.connect(url, ttl=TTL_S, guardian=False) as cluster:
            engine = cluster.engine
            ended = before_first_call(engine, "_renew", lambda lease: engine._apply(LeaseRevoke(lease)))
            await check_joins(cluster)
            assert ended.is_set()

    with EVERY["cluster"](tmp_path) as url:
        asyncio.run(scenario(url))


@pytest.mark.long
@pytest.mark.parametrize("step", ["create", "renew"])
async def test_a_member_joins_if_its_zookeeper_session_ends_during_the_opening(tmp_path, step):
    with zookeeper(tmp_path, 1, "maxSessionTimeout=60000") as server:
        async with incumbent.connect(f"zookeeper://{server.hosts}", ttl=TTL_S, guardian=False) as cluster:
            sessions = cluster.engine._sessions
            connect = sessions._first_connection

            async def connect_and_end(timeout_ms, deadline_s):
                sessions._first_connection = connect
                first = await connect(timeout_ms, deadline_s)
                grant = first.attached
                other = await session_connection.attach(
                    cluster.engine.store.settings, first.address, timeout_ms, grant.session, grant.password
                )
                other.end()
                ended.set()
                return first

            if step == "create":
                ended = asyncio.Event()
                sessions._first_connection = connect_and_end
            else:
                ended = before_first_call(sessions, "renew", sessions.end)
            await check_joins(cluster)
            assert ended.is_set()
