"""Every engine's servers with a plain URL, killed and started again."""

from contextlib import contextmanager, suppress
from functools import partial

from tests.engines.topologies.topology import RESTART, TIME_LIMIT, Servers, Topology
from tests.servers.apiservers import ADMIN, LEASES, api_servers
from tests.servers.etcd import etcd
from tests.servers.mysql import mysql
from tests.servers.postgres import postgres
from tests.servers.redis import redis
from tests.servers.zookeeper import LONG_SESSIONS, zookeeper
from tests.voter.processes import processes, until

DEFAULT_TTL_S = 5.0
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
def single(running):
    with running as server:
        yield Restarting(server.url(), server, server.processes)


@contextmanager
def one_member(scheme, directory):
    with ENSEMBLES[scheme](directory, 1) as server:
        ((host, port),) = server.clients.values()
        yield Restarting(f"{scheme}://{host}:{port}/app", server, server.clients, server.wait)


@contextmanager
def control_plane(directory, *, only_etcd=False):
    def serves():
        """/readyz can report this several seconds late."""
        with suppress(OSError):
            return api.ask("GET", LEASES.format("default"), token=ADMIN)

    with api_servers(directory) as api:
        url = f"kubernetes://default?kubeconfig={api.kubeconfig(directory / 'config')}"
        server = api.etcd if only_etcd else api
        yield Restarting(url, server, server.clients, partial(until, serves, api.start_timeout_s))


@contextmanager
def voters(directory, *, only_followers=False):
    with processes(directory, VOTERS) as nodes:
        nodes.form(*VOTERS)
        leader = nodes.leader(VOTERS)
        names = VOTERS.replace(leader, "") if only_followers else VOTERS
        url = f"cluster://{','.join(map(nodes.endpoint, VOTERS))}"
        yield Restarting(url, nodes, names, partial(nodes.leader, VOTERS))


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


def restarting(name, start, declares, fails_on_0_4_0=(), **expected):
    return Topology(
        name,
        start,
        RESTART + TIME_LIMIT,
        declares,
        fails_on_0_4_0=fails_on_0_4_0,
        ttl_s=DEFAULT_TTL_S,
        **expected,
    )


SINGLE = frozenset({"fenced", "survives_partition"})
ALL = SINGLE | {"survives_failover"}
TOPOLOGIES = (
    restarting("redis-plain", lambda directory: single(redis(directory)), frozenset(), RESTART),
    restarting("mysql-plain", lambda _: single(mysql()), SINGLE, RESTART, fails_on_0_5_0=TIME_LIMIT),
    restarting("postgresql-plain", lambda _: single(postgres()), SINGLE, fails_on_0_5_0=RESTART),
    restarting("postgresql-crash-recovery", recovering, SINGLE, fails_on_0_5_0=RESTART),
    restarting("etcd-plain", partial(one_member, "etcd"), ALL),
    restarting("zookeeper-plain", partial(one_member, "zookeeper"), ALL),
    restarting("kubernetes-api-server", control_plane, ALL, RESTART),
    restarting("kubernetes-store", partial(control_plane, only_etcd=True), ALL, RESTART),
    restarting("cluster-all-voters", voters, ALL),
    restarting("cluster-followers", partial(voters, only_followers=True), ALL),
)
