"""One server of each engine, with the outages that a test can cause on it.

- `stall`: the server accepts writes, but only applies them afterwards.
- `stop`: its processes are frozen.
- `restart`: it is killed, and started again afterwards with its data.
"""

import asyncio
import signal
from contextlib import contextmanager
from functools import partial

from bench.support.nodes import CLUSTER, Nodes

from tests.engines.topologies.local import LocalDirectory
from tests.servers.etcd import etcd
from tests.servers.kubernetes import fake_api_server
from tests.servers.mysql import mysql
from tests.servers.postgres import postgres
from tests.servers.redis import redis
from tests.servers.stalls import stalled_disk
from tests.servers.zookeeper import LONG_SESSIONS, zookeeper

ALL = ("stall", "stop", "restart")


@contextmanager
def between(begin, end):
    begin()
    try:
        yield
    finally:
        end()


def _of_server(server, stall):
    return {
        "stall": stall,
        "stop": between(server.stop, server.go_on),
        "restart": between(server.kill, server.start),
    }


def _of_member(servers):
    ((name, process),) = servers.processes.items()
    send = partial(servers.signal, name)
    return {
        "stall": stalled_disk(process.pid),
        "stop": between(partial(send, signal.SIGSTOP), partial(send, signal.SIGCONT)),
        "restart": between(partial(servers.kill, name), partial(servers.start, name)),
    }


@contextmanager
def _local(directory):
    server = LocalDirectory(directory)
    yield server.old_url, {"stall": server.delaying_writes()}


@contextmanager
def _cluster(directory):
    nodes = Nodes(directory, "a")
    try:
        nodes.start("a")
        asyncio.run(nodes.formed())
        yield f"{nodes.url}?cluster={CLUSTER}", _of_member(nodes)
    finally:
        nodes.stop()


@contextmanager
def _etcd(directory):
    with etcd(directory, 1) as server:
        ((host, port),) = server.clients.values()
        yield f"etcd://{host}:{port}", _of_member(server)


@contextmanager
def _zookeeper(directory):
    with zookeeper(directory, 1, LONG_SESSIONS) as server:
        yield f"zookeeper://{server.hosts}", _of_member(server)


@contextmanager
def _postgresql(_):
    with postgres() as server:

        def wait_for(standby):
            server.ask(f"ALTER SYSTEM SET synchronous_standby_names = '{standby}'")
            server.ask("SELECT pg_reload_conf()")

        yield server.url(), _of_server(server, between(partial(wait_for, "absent"), partial(wait_for, "")))


@contextmanager
def _mysql(_):
    with mysql() as server:

        @contextmanager
        def locked():
            with server.connect() as connection, connection.cursor() as cursor:
                cursor.execute("FLUSH TABLES WITH READ LOCK")
                yield

        yield server.url(), _of_server(server, locked())


@contextmanager
def _redis(directory):
    with redis(directory) as server:
        pause = partial(server.ask, "CLIENT", "PAUSE", "600000", "WRITE")
        stall = between(pause, partial(server.ask, "CLIENT", "UNPAUSE"))
        yield f"{server.url()}?accept=advisory", _of_server(server, stall)


@contextmanager
def _kubernetes(directory):
    with fake_api_server(directory) as server:
        outages = {
            "stop": between(server.stop, server.go_on),
            "restart": between(partial(server.tell, "away"), partial(server.tell, "back")),
        }
        yield f"kubernetes://default?kubeconfig={server.config}", outages


ENGINES = {
    "local": (_local, ("stall",)),  # it has no server
    "cluster": (_cluster, ALL),
    "etcd": (_etcd, ALL),
    "zookeeper": (_zookeeper, ALL),
    "postgresql": (_postgresql, ALL),
    "mysql": (_mysql, ALL),
    "redis": (_redis, ALL),
    "kubernetes": (_kubernetes, ("stop", "restart")),  # the fake has no disk
}
"""For each scheme, a context manager that yields a URL and a context manager for each outage, and those outages' names."""
