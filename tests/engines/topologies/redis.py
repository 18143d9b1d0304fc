"""Redis with a replica: behind one name, with Sentinel, and in a Redis Cluster."""

from contextlib import ExitStack, contextmanager
from functools import partial

from tests.engines.topologies.balancer import balancer
from tests.engines.topologies.topology import (
    EVERY_SCENARIO,
    FORGETTING,
    LOST_WRITES,
    RETIREMENT,
    SLOW,
    TAKEOVER,
    Servers,
    Topology,
)
from tests.servers.redis import PRIMARY, REPLICA, redis
from tests.servers.rediscluster import redis_cluster
from tests.servers.sentinels import NAME, monitored, replace_primary, start_sentinel, until

NO_SYNC_DELAY = ("--repl-diskless-sync-delay", "0")


def until_following(nodes):
    """Wait until each replica is connected to its primary. `nodes` are pairs of a `Redis` and a name in it."""
    running = [(server, name) for server, name in nodes if name in server.processes]
    until(lambda: not any(b"link_status:down" in s.ask("INFO", "replication", name=n) for s, n in running))


class BehindNames(Servers):
    """Each URL has a name of its own, so that the two can move at different times."""

    def __init__(self, stack, addresses, options=""):
        self.old, self.new = self.balancers = [stack.enter_context(balancer(each)) for each in addresses]
        self.old_url, self.new_url = (f"redis://{b.host}?accept=advisory{options}" for b in self.balancers)

    def reunite(self):
        self.old.server = self.new.server


class WithReplica(BehindNames):
    def __init__(self, stack, server, names=(PRIMARY, PRIMARY), options=""):
        super().__init__(stack, [server.addresses[name] for name in names], options)
        self.server = server

    def take_over(self):
        self.server.catch_up()
        self._promote()

    def retire(self):
        self.take_over()
        host, port = self.server.addresses[REPLICA]
        self.server.ask("ACL", "SETUSER", "default", "+replicaof")
        self.server.ask("REPLICAOF", host, str(port))

    def stop_replicating(self):
        self.server.stop_replication()

    def fail_over(self):
        self.server.kill()
        self._promote()

    def until_replicated(self):
        until_following([(self.server, PRIMARY), (self.server, REPLICA)])

    def _promote(self):
        self.server.promote()
        self.new.server = self.server.addresses[REPLICA]  # open connections stay on the old primary


@contextmanager
def behind_a_name(directory, replicas_to_write="0"):
    with ExitStack() as stack:
        server = stack.enter_context(redis(directory, *NO_SYNC_DELAY, persistent=False, replica=True))
        server.ask("CONFIG", "SET", "min-replicas-to-write", replicas_to_write)
        yield WithReplica(stack, server)


class WithSentinels(WithReplica):
    """The first leader's Sentinel never hears of the failover."""

    def reunite(self):
        super().reunite()
        self.old.disconnect()  # in place of that Sentinel catching up

    def retire(self):
        super().retire()
        self.server.kill("outdated")  # it would promote the old primary again

    def _promote(self):
        replace_primary(self.server, "current")
        # Until the Sentinel reports the new primary, a late client's connect() fails as in any outage.
        port = b"%d" % self.server.addresses[REPLICA][1]
        until(lambda: self.server.ask("SENTINEL", "GET-MASTER-ADDR-BY-NAME", NAME, name="current")[1] == port)


@contextmanager
def with_sentinels(directory, *rules):
    """`rules` restrict the candidates' user."""
    with ExitStack() as stack:
        server = stack.enter_context(monitored(directory, ("current",)))
        for name in (PRIMARY, REPLICA):
            server.ask("ACL", "SETUSER", "app", "on", "nopass", "~*", "&*", "+@all", *rules, name=name)
            server.ask("ACL", "SETUSER", "default", "-publish", name=name)  # the Sentinels can't meet
        server.ask("ACL", "SETUSER", "default", "-replicaof", "-slaveof")  # nor demote the old primary
        start_sentinel(server, "outdated")
        yield WithSentinels(stack, server, ("outdated", "current"), f"&master_name={NAME}&username=app")


@contextmanager
def with_balanced_sentinel(directory):
    """The Sentinel reports a balancer's address, so that every connection passes one."""
    with ExitStack() as stack:
        server = stack.enter_context(redis(directory, persistent=False))
        front = stack.enter_context(balancer(server.addresses[PRIMARY]))
        start_sentinel(server, "s", front.address)
        servers = BehindNames(stack, [server.addresses["s"]] * 2, f"&master_name={NAME}")
        servers.balancers.append(front)
        yield servers


class InCluster(BehindNames):
    """`a` has all slots, and `c` is its replica. The rival is redirected by `b`."""

    def __init__(self, stack, cluster):
        super().__init__(stack, [cluster.nodes[name].addresses[PRIMARY] for name in "ab"])
        self.cluster, self.primary, self.replica = cluster, cluster.nodes["a"], cluster.nodes["c"]

    def take_over(self):
        self.replica.catch_up(self.primary, PRIMARY)
        self.cluster.isolate("a")
        self.replica.ask("CLUSTER", "FAILOVER", "TAKEOVER")

    def stop_replicating(self):
        self.replica.catch_up(self.primary, PRIMARY)
        self.primary.drop_replicas()

    def fail_over(self):
        self.primary.kill()
        self.replica.ask("CLUSTER", "FAILOVER", "TAKEOVER")

    def until_replicated(self):
        until_following([(node, PRIMARY) for node in self.cluster.nodes.values()])


@contextmanager
def in_cluster(directory):
    with ExitStack() as stack:
        cluster = stack.enter_context(redis_cluster(directory, *NO_SYNC_DELAY))
        cluster.replicate("c", "a")
        for node in cluster.nodes.values():  # otherwise `old_url` would lead to the new primary too
            node.ask("ACL", "SETUSER", "default", "-cluster|slots")
        yield InCluster(stack, cluster)


FENCED = frozenset({"fenced"})
TTL_S = 4.0
"""A lease outlasts a failover by Sentinel, and a forgotten subscription is replaced before the next round of forgetting."""
TOPOLOGIES = (
    Topology(
        "redis-one-name",
        behind_a_name,
        EVERY_SCENARIO + SLOW,
        FENCED,
        also_exclusive=RETIREMENT + LOST_WRITES,
        ttl_s=TTL_S,
    ),
    Topology(
        "redis-one-name-min-replicas",
        partial(behind_a_name, replicas_to_write="1"),
        TAKEOVER,
        FENCED,
        also_exclusive=TAKEOVER,
    ),
    Topology(
        "redis-sentinel",
        with_sentinels,
        TAKEOVER + RETIREMENT + LOST_WRITES,
        FENCED,
        also_exclusive=RETIREMENT + LOST_WRITES,
        ttl_s=TTL_S,
    ),
    Topology(
        "redis-sentinel-without-info",
        lambda directory: with_sentinels(directory, "-info"),
        LOST_WRITES,
        FENCED,
        also_exclusive=LOST_WRITES,
    ),
    Topology("redis-sentinel-balanced", with_balanced_sentinel, FORGETTING, FENCED),
    Topology(
        "redis-cluster",
        in_cluster,
        TAKEOVER + LOST_WRITES + FORGETTING,
        FENCED,
        also_exclusive=LOST_WRITES,
        ttl_s=TTL_S,
    ),
)
