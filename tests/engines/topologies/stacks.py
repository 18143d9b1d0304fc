"""Real failover software with the URL that a user would write, and what its operators do on an ordinary day."""

import asyncio
from functools import partial

from incumbent.engines import registry
from tests.engines.topologies.application import SHORT_TTL_S
from tests.engines.topologies.balancer import balancer
from tests.engines.topologies.deployment import own_url
from tests.engines.topologies.maintenance import maintained
from tests.engines.topologies.redis import NO_SYNC_DELAY, until_following
from tests.engines.topologies.restarts import ALL, SINGLE
from tests.engines.topologies.topology import LINK_FAILURE, PLANNED, STANDBY_STOPPED, Servers
from tests.net.ports import free_addresses
from tests.servers import sentinels
from tests.servers.haproxy import haproxy
from tests.servers.mysql import MARIADB, PRIMARY, REPLICA, mysql
from tests.servers.patroni import patroni
from tests.servers.rediscluster import redis_cluster

WITH_BACKUP = """\
defaults
    mode tcp
    timeout connect 10s
    timeout check 10s
    timeout client 30m
    timeout server 30m
listen database
    bind {front}
    server a {primary} check inter 500
    server b {replica} backup
"""


class UnderPatroni(Servers):
    def __init__(self, stack, directory, options="", **settings):
        self.nodes = stack.enter_context(patroni(directory, **settings))
        self.old_url = self.new_url = self.nodes.url() + options
        self.switch_over, self.stop_standby = self.nodes.switch_over, self.nodes.stop_standby

    def until_replicated(self):
        if len(self.nodes.processes) == 1:
            self.nodes.start(self.nodes.standby())
        self.nodes.until_replicated()


class MariadbBehindHaproxy(Servers):
    def __init__(self, stack, directory):
        self.server = server = stack.enter_context(mysql(MARIADB, replica=True))
        server.addresses |= free_addresses("front")
        hosts = {name: server.host(name) for name in server.addresses}
        stack.enter_context(haproxy(directory, WITH_BACKUP.format(**hosts)))
        self.old_url = self.new_url = server.url("front")

    def switch_over(self):
        self.server.ask("SET GLOBAL read_only = ON")
        self.server.until_replicated()
        self.server.shut_down()
        self._position = self.server.log_position(REPLICA)
        self.server.promote()

    def until_replicated(self):
        """The old primary returns as a replica, on a port that HAProxy doesn't prefer."""
        self.server.addresses |= free_addresses(PRIMARY)
        self.server.start(PRIMARY, "--read-only")
        self.server.follow(PRIMARY, self.server.addresses[REPLICA], self._position)
        self.server.until_replicated(REPLICA, PRIMARY)


class MariadbPair(Servers):
    """Two writable servers at two sites replicate both ways. Each site prefers the first, and falls back to the second."""

    def __init__(self, stack, _):
        self.server = server = stack.enter_context(mysql(MARIADB, replica=True))
        self.old, self.new = (stack.enter_context(balancer(server.addresses[PRIMARY])) for _ in range(2))
        self.old_url, self.new_url = (
            server.url().replace(server.host(), b.host) for b in (self.old, self.new)
        )
        self.links = {
            name: stack.enter_context(balancer(server.addresses[name])) for name in (PRIMARY, REPLICA)
        }
        server.promote()
        for name, source in ((PRIMARY, REPLICA), (REPLICA, PRIMARY)):
            server.follow(name, self.links[source].address, server.log_position(source))
        for url in (self.old_url, own_url(self.old_url)):  # an operator chooses the server of a pair
            asyncio.run(registry.bump(url))
        self.until_replicated()

    def cut_link(self):
        for link in self.links.values():
            link.server = free_addresses("closed")["closed"]
            link.forget()
        self._route(REPLICA)

    def reunite(self):
        for name, link in self.links.items():
            link.server = self.server.addresses[name]
            link.disconnect()
        self._route(PRIMARY)

    def until_replicated(self):
        self.server.until_replicated(PRIMARY, REPLICA)
        self.server.until_replicated(REPLICA, PRIMARY)

    def _route(self, name):
        self.new.server = self.server.addresses[name]
        self.new.disconnect()


class UnderSentinels(Servers):
    switchover_loses_writes = True

    def __init__(self, stack, directory):
        self.server = server = stack.enter_context(sentinels.monitored(directory))
        hosts = ",".join("{}:{}".format(*server.addresses[name]) for name in sentinels.SENTINELS)
        self.old_url = self.new_url = f"redis://{hosts}/0?master_name={sentinels.NAME}"

    def switch_over(self):
        """The old primary accepts writes until a Sentinel makes it a replica."""
        sentinels.until(lambda: self.server.ask("SENTINEL", "FAILOVER", sentinels.NAME, name="s1"))
        sentinels.until(lambda: self.server.ask("ROLE")[0] == b"slave")

    def until_replicated(self):
        until_following([(self.server, PRIMARY), (self.server, REPLICA)])


class RedisShard(Servers):
    """`a` has all slots, `c` is its replica, and the URL names `b`."""

    def __init__(self, stack, directory):
        self.cluster = stack.enter_context(redis_cluster(directory, *NO_SYNC_DELAY))
        self.cluster.replicate("c", "a")
        self.old_url = self.new_url = self.cluster.url()

    def switch_over(self):
        def has_switched():
            return self.cluster.nodes["a"].ask("ROLE")[0] == b"slave"

        # The replica needs the votes of primaries that already know its role.
        sentinels.until(lambda: b"slave" in self.cluster.nodes["a"].ask("CLUSTER", "NODES"))
        self.cluster.nodes["c"].ask("CLUSTER", "FAILOVER")
        sentinels.until(has_switched)

    def until_replicated(self):
        until_following([(node, PRIMARY) for node in self.cluster.nodes.values()])


stack_of = partial(maintained, ttl_s=SHORT_TTL_S)
SYNCHRONOUS = partial(UnderPatroni, synchronous_mode=True)
TOPOLOGIES = (
    stack_of("postgresql-patroni", UnderPatroni, PLANNED + STANDBY_STOPPED, SINGLE),
    stack_of("postgresql-patroni-synchronous-plain", SYNCHRONOUS, PLANNED, SINGLE),
    stack_of(
        "postgresql-patroni-synchronous",
        partial(SYNCHRONOUS, options="?standby=synchronous"),
        PLANNED + STANDBY_STOPPED,
        ALL,
    ),
    stack_of("mysql-mariadb-haproxy", MariadbBehindHaproxy, PLANNED, SINGLE),
    stack_of("mysql-mariadb-pair", MariadbPair, LINK_FAILURE, SINGLE),
    stack_of("redis-sentinel-plain", UnderSentinels, PLANNED, frozenset()),
    stack_of("redis-cluster-plain", RedisShard, PLANNED, frozenset()),
)
