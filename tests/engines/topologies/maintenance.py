"""Every engine's servers at one address with a plain URL, and what providers and administrators do to them."""

import shutil
import subprocess
from contextlib import ExitStack, closing, contextmanager
from functools import partial

from tests.engines.topologies.balancer import RoundRobin, balancer
from tests.engines.topologies.deployment import NAMESPACE
from tests.engines.topologies.kubernetes import SharedEtcd
from tests.engines.topologies.restarts import ALL, ENSEMBLES, SINGLE, VOTERS, Restarting
from tests.engines.topologies.topology import (
    CRASH,
    DROPPED,
    EMPTIED,
    NEW_IDENTITY,
    SWITCHOVER,
    Topology,
)
from tests.servers import mysql, postgres, redis
from tests.servers.apiservers import ApiServers
from tests.servers.etcd import VERSION_NEWEST, etcd, program
from tests.voter.processes import processes

SCHEMAS = ("incumbent", NAMESPACE)


class OnDisk(Restarting):
    """A host's crash is imitated by putting back an earlier copy of `directories`."""

    directories = ()

    @contextmanager
    def down(self):
        self.kill()
        yield
        self.start()

    def flush(self):
        with self.down():
            for each in self.directories:
                subprocess.run(["cp", "-a", each, each.with_suffix(".flushed")], check=True)

    def crash(self):
        with self.down():
            for each in self.directories:
                shutil.rmtree(each)
                each.with_suffix(".flushed").rename(each)

    def empty(self):
        with self.down():
            for each in self.directories:
                shutil.rmtree(each)


class Database(OnDisk):
    def __init__(self, stack, running):
        self.stack, self.server = stack, stack.enter_context(running)
        self.front = stack.enter_context(balancer(self.server.addresses["primary"]))
        self.directories = [self.server.data("primary")]
        url = self.server.url().replace("{}:{}".format(*self.front.server), self.front.host)
        super().__init__(url, self.server, ["primary"])

    def promote(self, name):
        self.server.promote()
        self.front.server = self.server.addresses[name]


class MysqlDatabase(Database):
    def __init__(self, stack, _, version=mysql.VERSION, **settings):
        super().__init__(
            stack, mysql.mysql(version, log_bin="binlog", sync_binlog=1, relay_log="relay", **settings)
        )

    def switch_over(self):
        self.server.add_replica()
        self.server.ask("SET GLOBAL read_only = ON")
        self.server.until_replicated()
        self.kill()
        self.promote(mysql.REPLICA)

    def change_identity(self):
        self.kill()
        (self.server.data() / "auto.cnf").unlink(missing_ok=True)
        self.server.start(mysql.PRIMARY, "--server-id=417")

    def empty(self):
        for table in self._tables():
            self.server.ask(f"TRUNCATE TABLE {table}")

    def drop(self):
        self.server.ask(f"DROP TABLE {', '.join(self._tables())}")

    def _tables(self):
        return {"incumbent_records", NAMESPACE} & {name for (name,) in self.server.ask("SHOW TABLES")}


class PostgresDatabase(Database):
    def __init__(self, stack, _):
        super().__init__(stack, postgres.postgres())

    def switch_over(self):
        self.server.add_standby(synchronous=False)
        self.server.shut_down()  # it sends the rest of its log first
        self.promote(postgres.STANDBY)

    def change_identity(self):
        successor, dump = self.stack.enter_context(postgres.postgres()), str(self.server.home.path / "dump")
        self.server.make_read_only()
        self.server.run("pg_dump", "--format=custom", "--file", dump, self.server.url())
        self.server.run("pg_restore", "--dbname", successor.url(), dump)
        self.kill()
        self.front.server = successor.addresses[postgres.PRIMARY]

    def empty(self):
        for schema in SCHEMAS:
            tables = self.server.ask("SELECT tablename FROM pg_tables WHERE schemaname = %s", schema)
            self._exclusively(f"TRUNCATE {', '.join(f'{schema}.{name}' for (name,) in tables)}")

    def drop(self):
        for schema in SCHEMAS:
            self._exclusively(f"DROP SCHEMA {schema} CASCADE")

    def _exclusively(self, statement):
        self.server.ask(f"SET deadlock_timeout = '1min'; {statement}")  # so a deadlock's victim is the client


class RedisDatabase(Database):
    def __init__(self, stack, directory):
        super().__init__(stack, redis.redis(directory, "--repl-diskless-sync-delay", "0"))

    def switch_over(self):
        self.server.add_replica()
        self.server.ask("CLIENT", "PAUSE", "60000", "WRITE")
        self.server.catch_up()
        self.kill()
        self.promote(redis.REPLICA)

    def change_identity(self):
        """Every start has a new run ID."""
        self.kill()
        self.start()

    def empty(self):
        self.server.ask("FLUSHALL")


class Members(OnDisk):
    def __init__(self, stack, directory, scheme, count):
        self.server = server = stack.enter_context(ENSEMBLES[scheme](directory, count))
        self.front = stack.enter_context(closing(RoundRobin(server.clients.values())))
        self.directories = [
            directory / name if scheme == "etcd" else server.data(name) for name in server.clients
        ]
        super().__init__(f"{scheme}://{self.front.host}/app", server, server.clients, server.wait)

    def switch_over(self):
        self.server.kill(self.server.wait())
        self.front.use([self.server.clients[name] for name in self.server.processes])
        self.server.wait()

    def change_identity(self):
        """Only etcd has one. Its tool for restores gives the cluster and the member new IDs."""
        (data,) = self.directories
        self.server.processes[data.name].terminate()
        self.server.processes[data.name].wait()
        with self.down():
            file = data.rename(data.with_suffix(".old")) / "member/snap/db"
            restore = ["snapshot", "restore", file, "--skip-hash-check", "--data-dir", data]
            subprocess.run([program("etcdutl"), *restore], check=True, capture_output=True)


class TwoApiServers(SharedEtcd):
    def __init__(self, stack, directory):
        super().__init__(stack, directory)
        self.new_url = self.old_url

    def switch_over(self):
        self.reunite()
        self.api[0].close()


class ControlPlane(OnDisk):
    def __init__(self, stack, directory):
        store = stack.enter_context(etcd(directory, 1, version=VERSION_NEWEST))
        self.api = stack.enter_context(ApiServers(directory, store).running())
        self.directories, self.empty = [directory / name for name in store.clients], self.api.empty
        url = f"kubernetes://default?kubeconfig={self.api.kubeconfig(directory / 'config')}"
        super().__init__(url, store, store.clients, self.api.restart)

    def kill(self):
        self.api.close()
        super().kill()


class Voters(OnDisk):
    def __init__(self, stack, directory):
        self.nodes = nodes = stack.enter_context(processes(directory, VOTERS))
        nodes.form(*VOTERS)
        self.directories = [directory / name for name in VOTERS]
        url = f"cluster://{','.join(map(nodes.endpoint, VOTERS))}"
        super().__init__(url, nodes, VOTERS, partial(nodes.leader, VOTERS))

    def switch_over(self):
        self.nodes.stop(self.nodes.leader(VOTERS))

    def empty(self):
        self.kill()
        for each in self.directories:
            shutil.rmtree(each)
        self.nodes.form(*VOTERS)


def maintained(name, kind, scenarios, declares, **expected):
    @contextmanager
    def start(directory):
        with ExitStack() as stack:
            yield kind(stack, directory)

    return Topology(name, start, scenarios, declares, **expected)


def on_mysql(name, scenarios, declares=SINGLE, **settings):
    kind = partial(MysqlDatabase, **settings)
    return maintained(name, kind, scenarios, declares, also_exclusive=scenarios)


LOSSLESS, LOSSES = SWITCHOVER + NEW_IDENTITY, CRASH + EMPTIED
TOPOLOGIES = (
    on_mysql("mysql-maintained", LOSSLESS + EMPTIED + DROPPED),
    on_mysql("mysql-maintained-mariadb", NEW_IDENTITY, version=mysql.MARIADB),
    on_mysql("mysql-maintained-relaxed", CRASH, SINGLE - {"fenced"}, innodb_flush_log_at_trx_commit=2),
    maintained(
        "postgresql-maintained",
        PostgresDatabase,
        LOSSLESS + LOSSES + DROPPED,
        SINGLE,
        needs_command=LOSSES + DROPPED[:1],
    ),
    maintained("redis-maintained", RedisDatabase, LOSSLESS + LOSSES, frozenset(), also_exclusive=LOSSES),
    maintained("etcd-maintained-three", partial(Members, scheme="etcd", count=3), SWITCHOVER, ALL),
    maintained(
        "etcd-maintained",
        partial(Members, scheme="etcd", count=1),
        NEW_IDENTITY + LOSSES,
        ALL,
        needs_command=NEW_IDENTITY[:1] + LOSSES,
    ),
    maintained("zookeeper-maintained-three", partial(Members, scheme="zookeeper", count=3), SWITCHOVER, ALL),
    maintained(
        "zookeeper-maintained",
        partial(Members, scheme="zookeeper", count=1),
        LOSSES,
        ALL,
        needs_command=LOSSES,
    ),
    maintained("kubernetes-maintained-two", TwoApiServers, SWITCHOVER, ALL, ttl_s=5.0),
    maintained("kubernetes-maintained", ControlPlane, LOSSES, ALL, needs_command=CRASH, ttl_s=5.0),
    maintained("cluster-maintained", Voters, SWITCHOVER + LOSSES, ALL, needs_command=LOSSES),
)
