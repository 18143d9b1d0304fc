"""Two PostgreSQL servers under Patroni, with etcd, behind an HAProxy that follows Patroni's health checks."""

import json
import time
import urllib.request
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path

import psycopg

from tests.net.ports import free_addresses
from tests.servers import postgres, reaper
from tests.servers.etcd import VERSION_DEBIAN, etcd
from tests.servers.haproxy import haproxy
from tests.servers.packages import conda
from tests.servers.unprivileged import Home, reachable
from tests.surroundings.programs import installed

PACKAGES = ("patroni[etcd3]==4.1.6", "psycopg[binary]==3.3.11")
PYTHON = "3.15"
"""From conda-forge. The interpreter of the tests may be where the servers' user can't run it."""
NODES = ("a", "b")
WAIT_S = 120.0
TIMING = {"ttl": 60, "loop_wait": 1, "retry_timeout": 20}
"""Long enough that a busy machine causes no failover."""
FRONT = """\
defaults
    mode tcp
    timeout connect 10s
    timeout check 10s
    timeout client 30m
    timeout server 30m
listen primary
    bind {front}
    option httpchk
    http-check expect status 200
    default-server inter 1s fall 3 rise 2 on-marked-down shutdown-sessions
"""


def packages():
    """They are compiled now, because the servers' user can't write there."""
    return installed(("--compile-bytecode", *PACKAGES), str(conda("python", PYTHON) / "python"))


class Patroni:
    """Nodes by name. `settings` are Patroni's dynamic configuration."""

    def __init__(self, store, **settings):
        self.addresses, self._apis = free_addresses(*NODES, "front"), free_addresses(*NODES)
        self.processes = {}
        self._store, self._settings = store, TIMING | settings
        self._programs, libraries = postgres._programs(postgres.VERSION, reachable)
        self._python = str(reachable(conda("python", PYTHON).parent) / "bin" / "python")
        self._environment = {"LD_LIBRARY_PATH": libraries, "PYTHONPATH": str(reachable(packages()))}
        self.home = Home("patroni")

    def url(self, name="front"):
        return f"postgresql://{postgres.USER}@{_host(self.addresses[name])}/postgres"

    def front_configuration(self):
        servers = (
            f"    server {name} {_host(self.addresses[name])} check port {self._apis[name][1]}\n"
            for name in NODES
        )
        return FRONT.format(front=_host(self.addresses["front"])) + "".join(servers)

    def start(self, name):
        sql, api = _host(self.addresses[name]), _host(self._apis[name])
        parameters = ("unix_socket_directories", "jit", "shared_buffers", "dynamic_shared_memory_type")
        configuration = {
            "scope": "database",
            "name": name,
            "watchdog": {"mode": "off"},
            "restapi": {"listen": api, "connect_address": api},
            "etcd3": {"hosts": list(map(_host, self._store.clients.values()))},
            "bootstrap": {
                "dcs": self._settings,
                "initdb": [{"encoding": "UTF8"}, {"locale": "C"}, {"auth": "trust"}, "no-sync"],
            },
            "postgresql": {
                "listen": sql,
                "connect_address": sql,
                "data_dir": str(self.home.path / name),
                "bin_dir": str(self._programs),
                "pgpass": str(self.home.path / f"{name}.pgpass"),
                "basebackup": [{"checkpoint": "fast"}, "no-sync"],
                "authentication": {
                    "superuser": {"username": postgres.USER},
                    "replication": {"username": "replicator"},
                },
                "parameters": {each: postgres.SETTINGS[each] for each in parameters},
            },
        }
        file = self.home.write(f"{name}.yml", json.dumps(configuration))
        # Patroni detaches PostgreSQL, which would then survive the test.
        adopting = [self._python, "-c", Path(reaper.__file__).read_text()]
        command = [*adopting, self._python, "-m", "patroni", str(file)]
        self.processes[name] = self.home.start(command, self._environment, f"{name}.log")

    def ask(self, statement, name="front"):
        with psycopg.connect(self.url(name), autocommit=True, connect_timeout=5) as connection:
            return connection.execute(statement).fetchall()

    def primary(self):
        """The node that Patroni has made the leader, once it accepts writes."""

        def found():
            leaders = [name for name, role in self._roles().items() if role == "leader"]
            return next((n for n in leaders if self.ask("SELECT 1 WHERE NOT pg_is_in_recovery()", n)), None)

        return self._until(found, "there is no primary")

    def standby(self):
        (name,) = set(NODES) - {self.primary()}
        return name

    def until_replicated(self):
        """Wait until the standby has replayed all that is committed now, and Patroni would switch over to it."""
        primary, standby = self.primary(), self.standby()
        ((position,),) = self.ask("SELECT pg_current_wal_flush_lsn()::text", primary)
        replayed = f"SELECT 1 FROM pg_stat_replication WHERE replay_lsn >= '{position}'"
        role = "sync_standby" if self._settings.get("synchronous_mode") else "replica"
        self._until(
            lambda: self.ask(replayed, primary) and self._roles().get(standby) == role,
            "the standby does not follow",
        )

    def until_routed(self):
        """Wait until HAProxy sends connections only to the primary. It takes turns among the nodes that seem healthy."""
        is_primary = f"SELECT 1 WHERE inet_server_port() = {self.addresses[self.primary()][1]}"
        self._until(lambda: all(self.ask(is_primary) for _ in range(4)), "HAProxy does not find the primary")

    def switch_over(self):
        self.until_replicated()
        primary, standby = self.primary(), self.standby()
        self._request(primary, "switchover", {"leader": primary, "candidate": standby})
        self._until(lambda: self.primary() == standby, "the standby was not promoted")
        self.until_routed()

    def stop_standby(self):
        name = self.standby()
        self.processes[name].terminate()
        self.processes[name].wait(WAIT_S)
        del self.processes[name]
        alone = "SELECT 1 WHERE current_setting('synchronous_standby_names') = ''"
        self._until(lambda: self.ask(alone), "the primary still waits for its standby")

    def close(self):
        while self.processes:
            self.processes.popitem()[1].kill_family()
        self.home.remove()

    def _roles(self):
        members = json.loads(self._request(next(iter(self.processes)), "cluster"))["members"]
        return {each["name"]: each["role"] for each in members if each["state"] in ("running", "streaming")}

    def _request(self, name, path, body=None):
        url = f"http://{_host(self._apis[name])}/{path}"
        with urllib.request.urlopen(url, body and json.dumps(body).encode(), WAIT_S) as response:
            return response.read()

    def _until(self, condition, problem):
        end = time.monotonic() + WAIT_S
        while time.monotonic() < end and all(each.poll() is None for each in self.processes.values()):
            with suppress(OSError, psycopg.OperationalError):
                if found := condition():
                    return found
            time.sleep(0.25)
        logs = (path.read_text()[-1500:] for path in self.home.path.glob("*.log"))
        raise TimeoutError("\n".join([problem, *logs]))


def _host(address):
    return "{}:{}".format(*address)


@contextmanager
def patroni(directory, **settings):
    """Running, with a standby; gone afterwards."""
    with ExitStack() as stack:
        store = stack.enter_context(etcd(directory, 1, version=VERSION_DEBIAN))
        servers = stack.enter_context(closing(Patroni(store, **settings)))
        for name in NODES:
            servers.start(name)
        servers.until_replicated()
        for process in servers.processes.values():
            process.check_listeners()
        stack.enter_context(haproxy(directory, servers.front_configuration()))
        servers.until_routed()
        yield servers
