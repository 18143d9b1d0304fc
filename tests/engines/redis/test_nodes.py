"""The Redis engine when a node of a Redis Cluster is lost, and the servers that it must not use in its place."""

import asyncio
import secrets
from contextlib import ExitStack, aclosing, asynccontextmanager, closing, contextmanager, suppress

import pytest
import trustme

import incumbent
from incumbent.engines import registry
from incumbent.engines.examination import Severity
from incumbent.engines.redis.rights import needed
from incumbent.engines.redis.settings import RedisSettings
from incumbent.errors import EngineUnavailable, InvalidInput, OutcomeUnknown, WatchLost
from incumbent.guardian import session_ender
from incumbent.recipes import Lock
from tests.engines.leading import lead, opened, until_reached
from tests.engines.redis.relay import relay
from tests.engines.topologies.balancer import balancer
from tests.net.ports import free_port
from tests.servers.redis import DEBIAN, PRIMARY, REPLICA, VERSION, Redis, RedisError, redis
from tests.servers.rediscluster import SLOTS, redis_cluster
from tests.servers.sentinels import start_sentinel, until

pytestmark = pytest.mark.slow
NO_SYNC_DELAY = ("--repl-diskless-sync-delay", "0")
PATIENT = "?accept=advisory&timeout=600"
"""No test lasts long enough for a connection to time out."""


@pytest.fixture
def cluster(tmp_path):
    """`a` has all slots, and `c` is its replica. Nodes are never declared failed, so only a test promotes one."""
    with redis_cluster(tmp_path, *NO_SYNC_DELAY, "--cluster-node-timeout", "600000") as cluster:
        cluster.replicate("c", "a")
        yield cluster


def promote(cluster):
    cluster.nodes["c"].ask("CLUSTER", "FAILOVER", "TAKEOVER")


def take_down(node):
    """It reports CLUSTERDOWN while it knows no owner of some slot."""

    def is_down():
        with suppress(RedisError):  # repeated, because a message that is under way can bring the slot back
            node.ask("CLUSTER", "DELSLOTS", "0")
        return b"state:fail" in node.ask("CLUSTER", "INFO")

    until(is_down)


def lists_replica(cluster):
    """A replica is listed once the others know that it has received something."""
    primary = cluster.nodes["a"]
    primary.ask("SET", "traffic", "")
    for node in cluster.nodes.values():
        node.ask("PUBLISH", "gossip", "")
    return len(primary.ask("CLUSTER", "SLOTS")[0]) == 4


def restricted(url, *servers):
    """The URL of a user with only the permissions that the manual requires."""
    for server in servers:
        server.ask("ACL", "SETUSER", "app", "on", ">pw", *needed(RedisSettings.parse(url)).split(), "+info")
    return url.replace("://", "://app:pw@")


@contextmanager
def server_at(address, directory, *options, is_cluster, version=VERSION):
    """An unrelated server, or cluster of one node."""
    directory.mkdir()
    clustered = ("--cluster-enabled", "yes", "--cluster-port", str(free_port())) if is_cluster else ()
    with closing(Redis(directory, *clustered, *options, persistent=False, version=version)) as server:
        server.addresses[PRIMARY] = address or server.addresses[PRIMARY]
        server.start()
        if is_cluster:
            server.ask("CLUSTER", "ADDSLOTS", *map(str, range(SLOTS)))
            until(lambda: b"cluster_state:ok" in server.ask("CLUSTER", "INFO"))
        yield server


async def impatiently(call):
    """Like a renewal, each attempt gives up long before the connection does."""
    async with asyncio.timeout(30):
        while True:
            with suppress(TimeoutError, EngineUnavailable, OutcomeUnknown):
                return await asyncio.wait_for(call(), 0.5)
            await asyncio.sleep(0.05)


@asynccontextmanager
async def opened_ender():
    ender = registry.ender("redis")
    try:
        yield ender
    finally:
        await ender.close()


def url_of(*addresses):
    return "redis://" + ",".join(f"{host}:{port}" for host, port in addresses) + PATIENT


# --- lost nodes -------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("loss", ["kill", "stop"])
async def test_a_process_and_its_guardian_continue_after_the_loss_of_the_only_node_in_the_url(cluster, loss):
    until(lambda: lists_replica(cluster))
    async with opened(cluster.url("a") + "?timeout=2") as engine, opened_ender() as ender:
        session, _ = await lead(engine)
        await engine.renew(session)
        await engine._wakeups.prepare()
        await session_ender.prepare(ender, "redis", session.ref, release_delay_s=1.0)
        cluster.nodes["c"].catch_up(cluster.nodes["a"], PRIMARY)
        getattr(cluster.nodes["a"], loss)()
        promote(cluster)
        await impatiently(lambda: engine.renew(session))
        assert len((await until_reached(lambda: engine.roster("g"))).members) == 1
        async with aclosing(engine.watch_groups()) as changes, asyncio.timeout(30):
            await anext(changes)
            assert await ender.end(session.ref)
            assert await anext(changes) == "g"


@pytest.mark.parametrize(("loss", "user"), [("kill", "restricted"), ("stop", "default")])
async def test_a_new_process_skips_a_lost_node_in_the_url(cluster, loss, user):
    url = cluster.url("b", "c") + PATIENT
    if user == "restricted":
        url = restricted(url, *cluster.nodes.values())
    getattr(cluster.nodes["b"], loss)()
    async with asyncio.timeout(60), opened(url) as engine, opened_ender() as ender:
        session, _ = await lead(engine)
        await impatiently(lambda: engine.renew(session))
        await engine._wakeups.prepare()
        assert await ender.end(session.ref)
        assert await registry.bump(url) == 1
        examination = await registry.examine(url)
    assert examination.server.endswith("2 servers")
    assert Severity.FAULT not in {each.severity for each in examination.findings}


async def test_without_cluster_slots_a_process_returns_to_the_node_that_it_was_redirected_to(cluster):
    async with opened(restricted(cluster.url("b") + PATIENT, *cluster.nodes.values())) as engine:
        session, _ = await lead(engine)
        await engine.renew(session)
        cluster.nodes["b"].kill()
        engine._disconnect()
        await engine.renew(session)
        await engine._wakeups.prepare()
    assert cluster.nodes["a"].ask("ACL", "LOG") == []  # the first rejection was the only one


async def test_a_holder_keeps_its_connection_while_the_whole_cluster_is_down(cluster):
    async with opened(cluster.url("b") + PATIENT) as engine:
        session, _ = await lead(engine)
        await engine.renew(session)
        link = engine._renewals.open_link
        cluster.nodes["b"].kill()
        for name in "ac":
            take_down(cluster.nodes[name])
        with pytest.raises(EngineUnavailable, match="CLUSTERDOWN"):
            await engine.renew(session)
        cluster.nodes["a"].ask("CLUSTER", "ADDSLOTS", "0")
        until(lambda: b"state:ok" in cluster.nodes["a"].ask("CLUSTER", "INFO"))
        await engine.renew(session)
        assert engine._renewals.open_link is link


async def test_a_holder_leaves_a_node_that_alone_reports_the_cluster_as_down(cluster):
    until(lambda: lists_replica(cluster))
    async with opened(cluster.url("a") + PATIENT) as engine:
        session, _ = await lead(engine)
        await engine.renew(session)
        cluster.nodes["c"].catch_up(cluster.nodes["a"], PRIMARY)
        cluster.isolate("a")
        take_down(cluster.nodes["a"])
        promote(cluster)
        await until_reached(lambda: engine.renew(session))


@pytest.mark.long
@pytest.mark.parametrize("loss", ["kill", "stop"])
async def test_a_lock_stays_exclusive_while_the_named_node_of_another_shard_fails_over(tmp_path, loss):
    """P46."""
    options = (*NO_SYNC_DELAY, "--cluster-node-timeout", "2000")
    with redis_cluster(tmp_path, *options, names="abcd", shards="abc") as cluster:
        cluster.replicate("d", "b")
        until(lambda: all(b"slave" in node.ask("CLUSTER", "NODES") for node in cluster.nodes.values()))
        async with (
            incumbent.connect(cluster.url("b"), ttl=12, guardian=False) as holder,
            incumbent.connect(cluster.url("c"), ttl=12, guardian=False) as rival,
            Lock(holder, "backup").hold() as term,
        ):
            getattr(cluster.nodes["b"], loss)()
            async with Lock(rival, "backup").try_hold(20) as second:
                assert second is None
            assert cluster.nodes["d"].ask("ROLE")[0] == b"master"
            term.check()


# --- other servers ----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "kind", ["independent", "replica", "sentinels", "first-is-down", "clusters", "mixed"]
)
async def test_hosts_that_are_not_one_cluster_are_rejected(tmp_path, kind):
    """P46: each of them would grant the same lock."""
    with ExitStack() as stack:
        one, two = servers = [
            stack.enter_context(server_at(None, tmp_path / name, *NO_SYNC_DELAY, is_cluster=kind in kinds))
            for name, kinds in (("one", ("clusters", "mixed")), ("two", ("clusters",)))
        ]
        addresses = [server.addresses[PRIMARY] for server in servers]
        if kind == "replica":
            one.add_replica()
            addresses[1] = one.addresses[REPLICA]
        elif kind == "sentinels":
            for name in "st":
                start_sentinel(one, name)
            addresses = [one.addresses[name] for name in "st"]
        elif kind == "first-is-down":
            one.kill()
        for use in (registry.connect, registry.bump, registry.examine):
            with pytest.raises(
                InvalidInput, match="only for one Redis Cluster; specify one primary, or add master_name"
            ):
                await use(url_of(*addresses))
        assert two.ask("KEYS", "*") == []


@pytest.mark.parametrize(
    ("is_cluster", "user", "named"),
    [
        (False, "default", "lost"),
        (True, "default", "lost"),
        (True, "restricted", "lost"),
        (True, "default", "redirects"),
    ],
)
async def test_a_learned_address_that_another_server_has_taken_is_not_used(
    cluster, tmp_path, is_cluster, user, named
):
    """P46: that server would look like a loss of data, and then grant the lock again."""
    url = cluster.url("b") + PATIENT
    async with opened(restricted(url, *cluster.nodes.values()) if user == "restricted" else url) as engine:
        session, _ = await lead(engine)
        await engine.renew(session)
        for name in "abc" if named == "lost" else "a":
            cluster.nodes[name].kill()
        with server_at(
            cluster.nodes["a"].addresses[PRIMARY], tmp_path / "other", is_cluster=is_cluster
        ) as other:
            restricted(url, other)
            other.ask("HSET", "{incumbent}meta", "uuid", "other", "format", "1")
            engine._disconnect()
            for call in (lambda: engine.renew(session), lambda: engine.open_session(60.0, "request")):
                with pytest.raises(EngineUnavailable, match="Redis Cluster"):
                    await call()
            with suppress(WatchLost):
                await engine._wakeups.prepare()
            assert other.ask("PUBSUB", "CHANNELS") == []
            assert other.ask("KEYS", "*") == [b"{incumbent}meta"]


@pytest.mark.parametrize("hosts", [1, 2])
async def test_names_that_all_move_to_a_new_cluster_are_followed(tmp_path, hosts):
    with (
        server_at(None, tmp_path / "old", is_cluster=True) as old,
        server_at(None, tmp_path / "new", is_cluster=True) as new,
        ExitStack() as stack,
    ):
        names = [stack.enter_context(balancer(old.addresses[PRIMARY])) for _ in range(hosts)]
        async with opened(url_of(*(name.address for name in names))) as engine:
            for name in names:
                name.server = new.addresses[PRIMARY]
            if hosts > 1:
                old.kill()
            async with asyncio.timeout(30):
                while not new.ask("KEYS", "*"):
                    engine._disconnect()
                    await until_reached(lambda: engine.open_session(60.0, secrets.token_hex(16)))


async def test_a_plain_server_is_asked_once_whether_it_is_in_a_cluster(tmp_path):
    with redis(tmp_path, persistent=False) as server, relay(server.addresses[PRIMARY]) as front:
        async with opened(front.url) as engine:
            session, _ = await lead(engine)
            engine._disconnect()
            await engine.renew(session)
            await engine._wakeups.prepare()
    assert (front.commands.count("HELLO"), front.commands.count("CLUSTER")) == (1, 0)


async def test_a_learned_address_needs_a_certificate_for_itself_or_a_host_in_the_url(tmp_path):
    authority, port = trustme.CA(), free_port()
    ca, right, wrong = (str(tmp_path / name) for name in ("ca", "localhost", "other.test"))
    authority.cert_pem.write_to_path(ca)
    for file in (right, wrong):
        authority.issue_cert(file.rpartition("/")[2]).private_key_and_cert_chain_pem.write_to_path(file)
    options = (
        *("--tls-port", str(port), "--tls-cluster", "yes", "--cluster-announce-ip", "127.0.0.1"),
        *(
            "--tls-cert-file",
            right,
            "--tls-key-file",
            right,
            "--tls-ca-cert-file",
            ca,
            "--tls-auth-clients",
            "no",
        ),
    )
    with (
        server_at(None, tmp_path / "node", *options, is_cluster=True, version=DEBIAN) as node,
        balancer(("127.0.0.1", port)) as name,
    ):
        async with opened(f"rediss://localhost:{name.address[1]}?timeout=30&tls_ca={ca}") as engine:
            name.server = ("127.0.0.1", free_port())
            engine._disconnect()
            await engine.roster("g")
            node.ask("CONFIG", "SET", "tls-cert-file", wrong, "tls-key-file", wrong)
            engine._disconnect()
            with pytest.raises(EngineUnavailable, match="certificate verify failed"):
                await engine.roster("g")
