"""Every engine's servers with a plain URL, killed and started again, or unable to write."""

from contextlib import contextmanager, suppress
from functools import partial

from tests.engines.topologies.application import SHORT_TTL_S
from tests.engines.topologies.topology import (
    RESTART,
    SLEEPING,
    TIME_LIMIT,
    WRITES_HANG,
    WRITES_REJECTED,
    Servers,
    Topology,
)
from tests.servers import write_faults
from tests.servers.apiservers import ADMIN, LEASES, api_servers
from tests.servers.etcd import etcd
from tests.servers.mysql import MARIADB, mysql
from tests.servers.postgres import postgres
from tests.servers.redis import redis
from tests.servers.zookeeper import LONG_SESSIONS, zookeeper
from tests.voter.processes import processes, until

VOTERS = "abc"
ENSEMBLES = {"etcd": etcd, "zookeeper": lambda directory, count: zookeeper(directory, count, LONG_SESSIONS)}


class Restarting(Servers):
    def __init__(self, url, server, names, wait=lambda: None):
        self.old_url = self.new_url = url
        self._server, self._names, self._wait = server, list(names), wait

    def kill(self):
        for name in self._names:
            self._server.kill(name)

    def start(self):
        for name in self._names:
            self._server.start(name)
        self._wait()


@contextmanager
def single(running, reject_writes, delay_writes):
    with running as server:
        servers = Restarting(server.url(), server, server.processes)
        servers.rejecting_writes = partial(reject_writes, server)
        servers.delaying_writes = partial(delay_writes, server)
        yield servers


def plain_redis(directory):
    return single(redis(directory), write_faults.redis_without_its_replica, write_faults.redis_paused_writes)


def redis_with_revoked_writes(directory):
    return single(redis(directory), write_faults.redis_revoked_writes, write_faults.redis_paused_writes)


def plain_mysql(_):
    return single(mysql(), write_faults.mysql_read_only, write_faults.mysql_backup_lock)


def plain_mariadb(_):
    return single(mysql(MARIADB), write_faults.mysql_read_only, write_faults.mariadb_blocked_commits)


def plain_postgres(_):
    running = postgres(max_connections="200")  # each hung write of the application keeps its connection
    return single(running, write_faults.postgres_read_only, write_faults.postgres_without_its_standby)


@contextmanager
def one_member(scheme, directory):
    with ENSEMBLES[scheme](directory, 1) as server:
        ((host, port),) = server.clients.values()
        servers = Restarting(f"{scheme}://{host}:{port}/app", server, server.clients, server.wait)
        if scheme == "etcd":
            servers.rejecting_writes = partial(write_faults.etcd_out_of_space, server)
        servers.delaying_writes = partial(write_faults.stalled_disks, server.processes)
        yield servers


@contextmanager
def three_members(scheme, directory, *, stalls_only_leader=False):
    def delaying_writes():
        names = [server.wait()] if stalls_only_leader else server.clients
        return write_faults.stalled_disks({name: server.processes[name] for name in names})

    with ENSEMBLES[scheme](directory, 3) as server:
        hosts = ",".join(f"{host}:{port}" for host, port in server.clients.values())
        servers = Restarting(f"{scheme}://{hosts}/app", server, server.clients, server.wait)
        servers.delaying_writes = delaying_writes
        yield servers


@contextmanager
def control_plane(directory, *, only_etcd=False):
    def serves():
        """/readyz can report this several seconds late."""
        with suppress(OSError):
            return api.ask("GET", LEASES.format("default"), token=ADMIN)

    with api_servers(directory) as api:
        url = f"kubernetes://default?kubeconfig={api.kubeconfig(directory / 'config')}"
        server = api.etcd if only_etcd else api
        servers = Restarting(url, server, server.clients, partial(until, serves, api.start_timeout_s))
        servers.rejecting_writes = partial(write_faults.etcd_out_of_space, api.etcd)
        servers.delaying_writes = partial(write_faults.stalled_disks, api.etcd.processes)
        yield servers


@contextmanager
def voters(directory, *, only_followers=False):
    with processes(directory, VOTERS) as nodes:
        nodes.form(*VOTERS)
        leader = nodes.leader(VOTERS)
        names = VOTERS.replace(leader, "") if only_followers else VOTERS
        url = f"cluster://{','.join(map(nodes.endpoint, VOTERS))}"
        servers = Restarting(url, nodes, names, partial(nodes.leader, VOTERS))
        servers.delaying_writes = partial(write_faults.stalled_disks, nodes.running)
        yield servers


class Recovering(Servers):
    """PostgreSQL restarts itself after the death of a backend. Its first process, and so its start time, remain."""

    def __init__(self, server):
        self.old_url = self.new_url = server.url()
        self._server, self.kill = server, server.crash_backend

    def start(self):
        self._server.go_on()
        self._server.wait()


@contextmanager
def recovering(_):
    with postgres() as server:
        yield Recovering(server)


def restarting(name, start, declares, also=(), **expected):
    return Topology(name, start, RESTART + TIME_LIMIT + also, declares, ttl_s=SHORT_TTL_S, **expected)


SINGLE = frozenset({"fenced", "survives_partition"})
ALL = SINGLE | {"survives_failover"}
WRITE_OUTAGES = WRITES_REJECTED + WRITES_HANG
HALF_FAILED = WRITE_OUTAGES + SLEEPING
TOPOLOGIES = (
    restarting("redis-plain", plain_redis, frozenset(), also=WRITE_OUTAGES, known_limits=SLEEPING),
    Topology("redis-permissions", redis_with_revoked_writes, WRITES_REJECTED, frozenset(), ttl_s=SHORT_TTL_S),
    restarting("mysql-plain", plain_mysql, SINGLE, also=HALF_FAILED),
    Topology("mysql-mariadb-plain", plain_mariadb, WRITES_HANG, SINGLE, ttl_s=SHORT_TTL_S),
    restarting("postgresql-plain", plain_postgres, SINGLE, also=HALF_FAILED),
    restarting("postgresql-crash-recovery", recovering, SINGLE),
    restarting(
        "etcd-plain",
        partial(one_member, "etcd"),
        ALL,
        also=WRITES_REJECTED + SLEEPING,
        known_limits=WRITES_HANG,
    ),
    Topology(
        "etcd-leaders-disk",
        partial(three_members, "etcd", stalls_only_leader=True),
        WRITES_HANG,
        ALL,
        ttl_s=SHORT_TTL_S,
    ),
    restarting(
        "zookeeper-plain", partial(one_member, "zookeeper"), ALL, also=SLEEPING, known_limits=WRITES_HANG
    ),
    Topology("zookeeper-all-disks", partial(three_members, "zookeeper"), WRITES_HANG, ALL, ttl_s=SHORT_TTL_S),
    restarting("kubernetes-api-server", control_plane, ALL, also=SLEEPING),
    restarting("kubernetes-store", partial(control_plane, only_etcd=True), ALL, also=WRITE_OUTAGES),
    restarting("cluster-all-voters", voters, ALL, also=WRITES_HANG + SLEEPING),
    restarting("cluster-followers", partial(voters, only_followers=True), ALL),
)
