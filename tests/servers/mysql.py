"""MySQL and MariaDB: a single server, a primary with a replica, or a Galera cluster.

INCUMBENT_TEST_MYSQL selects a MySQL version on conda-forge, or `mariadb` for Debian's MariaDB.
"""

import getpass
import os
import shutil
import socket
import subprocess
import tempfile
import time
import uuid
from contextlib import closing, contextmanager, suppress
from itertools import count
from pathlib import Path

import pymysql

from tests.net.ports import free_addresses, free_port
from tests.servers import family, janitor, lazy_imports
from tests.servers.packages import FetchFailed, _once, chosen, conda, debian, libraries
from tests.servers.process import ServerProcess

NEWEST, OLDEST, MARIADB = "9.6.0", "8.0.19", "mariadb"
VERSION = chosen("mysql", NEWEST)
PACKAGES = (
    *("mariadb-server-core", "mariadb-server", "mariadb-client-core", "galera-4", "libssl3", "libpcre2-8-0"),
    *("libaio1", "liburing2", "libpmem1", "libnuma1", "libndctl6", "libdaxctl1", "libkmod2"),
)
CONNECTOR = ("mysql-connector-python==26.10.0",)
PRIMARY, REPLICA = "primary", "replica"
USER, PASSWORD, DATABASE = "app", "secret-of-the-app", "app"
START_TIMEOUT_S = 60.0
SETTINGS = {
    "bind_address": "127.0.0.1",
    "skip_name_resolve": "ON",
    "performance_schema": "OFF",
    "innodb_buffer_pool_size": "32M",
    "innodb_use_native_aio": "OFF",  # containers often forbid it
    "innodb_doublewrite": "OFF",
}
_numbers = count()


def _command(version):
    """The start of the server's command line, and its environment."""
    if version == MARIADB:
        tree = debian(*PACKAGES)
        program, environment = tree / "usr/sbin/mariadbd", {"LD_LIBRARY_PATH": libraries(tree)}
        own = [f"--basedir={tree / 'usr'}", "--innodb-log-file-size=16M"]
    else:
        program, environment = conda("mysql-server", version) / "mysqld", {}
        log = "log-file-size=16M" if version == OLDEST else "redo-log-capacity=32M"
        own = [f"--innodb-{log}", "--loose-mysqlx=OFF"]
    return [str(program), "--no-defaults", f"--user={getpass.getuser()}", *own], environment


def template(version=VERSION):
    """An initialised data directory. Copying it is much faster than creating one."""
    command, environment = _command(version)

    def create(directory):
        arguments, script = ["--initialize-insecure"], ""
        if version == MARIADB:
            share = debian(*PACKAGES) / "usr/share/mysql"
            parts = ("mysql_system_tables", "mysql_performance_tables", "mysql_system_tables_data")
            arguments = ["--bootstrap"]
            script = "CREATE DATABASE mysql;\nUSE mysql;\nSET @auth_root_socket = NULL;\n"
            script += "".join((share / f"{part}.sql").read_text() for part in parts)
        arguments += [f"--datadir={directory}", "--innodb-use-native-aio=OFF"]
        done = subprocess.run(
            command + arguments, input=script, env=environment, capture_output=True, text=True, check=False
        )
        if done.returncode:
            raise FetchFailed(f"the data directory could not be created: {done.stderr[-1000:]}")
        for file in (*directory.glob("auto.cnf"), *directory.glob("binlog.*")):  # each copy gets its own UUID
            file.unlink()

    return _once(f"mysql-data-{version}", create)


def mysqlclient():
    """A Python with that driver, which PyPI only has as source. conda-forge has no build for 3.15."""
    folder = conda("mysqlclient", "2.2", python="3.14")
    lazy_imports.install(folder.parent / "lib/python3.14/site-packages")
    return folder / "python"


class Mysql:
    """Servers by name. Each keeps its port and directory. USER has only the documented privileges, in DATABASE."""

    def __init__(self, version=VERSION, **settings):
        self.version, self.is_mariadb = version, version == MARIADB
        self.settings = SETTINGS | settings
        self.addresses, self.processes, self.environment = {}, {}, {}
        self._own = {}  # each server's own settings
        self._template = template(version)
        self.home = Path(tempfile.mkdtemp(prefix="incumbent-mysql-"))  # a socket's path must be short
        self._cancel_removal = janitor.run_at_exit("rm", "-rf", self.home)

    def make(self, name=PRIMARY, origin=None, **settings):
        """Create a server's directory as a copy of the template, or of a server that is down."""
        self.addresses |= free_addresses(name)
        self._own[name] = {"server_id": len(self.addresses)} | settings
        source = self._template if origin is None else self.data(origin)
        shutil.copytree(source, self.data(name), ignore=shutil.ignore_patterns("auto.cnf"))

    def start(self, name=PRIMARY, *arguments, wait=True):
        command, environment = _command(self.version)
        settings = self.settings | self._own[name] | {"port": self.addresses[name][1]}
        settings |= {"datadir": self.data(name), "socket": self.socket(name), "tmpdir": self.home}
        for stale in self.home.glob(f"{name}.sock*"):
            stale.unlink()
        with (self.home / f"{name}.log").open("ab") as log:
            self.processes[name] = ServerProcess(
                [*command, *(f"--{key}={value}" for key, value in settings.items()), *arguments],
                env=environment | self.environment,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )
        if wait:
            self.until("SELECT 1", name)
            self.processes[name].check_listeners()

    def add_user(self, name=PRIMARY):
        self.ask(f"CREATE DATABASE {DATABASE}", name=name, database=None)
        self.grant(USER, "SELECT, INSERT, UPDATE, DELETE, CREATE", name=name)

    def grant(self, user, privileges, on=f"{DATABASE}.*", name=PRIMARY):
        self.ask(f"CREATE USER IF NOT EXISTS {user} IDENTIFIED BY '{PASSWORD}'", name=name)
        self.ask(f"GRANT {privileges} ON {on} TO {user}", name=name)

    def host(self, name=PRIMARY):
        return "{}:{}".format(*self.addresses[name])

    def url(self, *names, user=USER):
        return f"mysql://{user}:{PASSWORD}@{','.join(map(self.host, names or [PRIMARY]))}/{DATABASE}"

    def new_url(self, **arguments):
        """The URL of a table that no other test uses."""
        return f"{self.url(**arguments)}?table=t{next(_numbers)}"

    def connect(self, name=PRIMARY, database=DATABASE, **arguments):
        """A connection of the administrator."""
        with socket.socket(socket.AF_UNIX) as own:  # PyMySQL would leak its own if the server is down
            own.connect(str(self.socket(name)))
            connection = pymysql.connect(
                user="root", database=database, ssl_disabled=True, defer_connect=True, **arguments
            )
            connection.connect(own.dup())
        return connection

    def ask(self, statement, *values, name=PRIMARY, database=DATABASE):
        with closing(self.connect(name, database, autocommit=True, read_timeout=30)) as connection:
            cursor = connection.cursor()
            cursor.execute(statement, values or None)
            return list(cursor.fetchall())

    def until(self, statement, name=PRIMARY):
        """Wait until the statement returns a row."""
        end = time.monotonic() + START_TIMEOUT_S
        while time.monotonic() < end and self.processes[name].poll() is None:
            with suppress(pymysql.Error, OSError):
                if self.ask(statement, name=name, database=None):
                    return
            time.sleep(0.05)
        raise TimeoutError(f"{statement}: {(self.home / f'{name}.log').read_text()[-2000:]}")

    def dump(self, table="incumbent_records", name=PRIMARY):
        """The table's definition and rows."""
        ((_, definition),) = self.ask(f"SHOW CREATE TABLE {table}", name=name)
        return table, definition, self.ask(f"SELECT * FROM {table}", name=name)

    def restore(self, dump, name=PRIMARY):
        """Replace the table in one step, so that clients can't notice it by its absence."""
        table, definition, rows = dump
        self.ask(definition.replace(f"`{table}`", "restored", 1), name=name)
        for row in rows:
            self.ask("INSERT INTO restored VALUES (%s, %s, %s)", *row, name=name)
        self.ask(f"CREATE TABLE IF NOT EXISTS {table} LIKE restored", name=name)
        self.ask(f"RENAME TABLE {table} TO replaced, restored TO {table}", name=name)
        self.ask("DROP TABLE replaced", name=name)

    # --- replication ----------------------------------------------------------------------------------------------

    def add_replica(self, *, read_only=True):
        """Start an asynchronous replica, which replays the primary's whole binary log."""
        self.make(REPLICA, read_only="ON" if read_only else "OFF")
        self.start(REPLICA)
        self.grant("replicator", "REPLICATION SLAVE", "*.*")
        host, port = self.addresses[PRIMARY]
        source = f"CHANGE MASTER TO MASTER_HOST='{host}', MASTER_PORT={port}, MASTER_USER='replicator'"
        source += f", MASTER_PASSWORD='{PASSWORD}'" + ("" if self.is_mariadb else ", MASTER_SSL=1")
        self._on_replica(source)
        self._on_replica("START SLAVE")
        self.until_replicated()

    def replicate_back(self):
        """Make a MariaDB primary follow its own replica."""
        source = (
            "CHANGE MASTER TO MASTER_HOST=%s, MASTER_PORT=%s, MASTER_USER='replicator', MASTER_PASSWORD=%s"
        )
        self.ask(f"{source}, MASTER_USE_GTID=no", *self.addresses[REPLICA], PASSWORD)
        self.ask("START SLAVE")
        self.until("SHOW STATUS WHERE Variable_name = 'Slaves_connected' AND Value = 1", REPLICA)

    def log_position(self, name):
        """The end of a MariaDB server's binary log."""
        return self.ask("SHOW MASTER STATUS", name=name)[0][:2]

    def follow(self, name, address, position):
        """Make a MariaDB server replicate from that address and `log_position`."""
        source = (
            "MASTER_HOST=%s, MASTER_PORT=%s, MASTER_LOG_FILE=%s, MASTER_LOG_POS=%s, MASTER_CONNECT_RETRY=1"
        )
        account = "MASTER_USER='replicator', MASTER_PASSWORD=%s"
        self.ask(f"CHANGE MASTER TO {source}, {account}", *address, *position, PASSWORD, name=name)
        self.ask("START SLAVE", name=name)

    def until_replicated(self, source=PRIMARY, replica=REPLICA):
        """If the replica has stopped, the error ends with its log."""
        mark = f"mark{next(_numbers)}"
        self.ask(f"CREATE DATABASE {mark}", name=source)
        self.until(f"SHOW DATABASES LIKE '{mark}'", replica)

    def stop_replicating(self):
        self.until_replicated()
        self._on_replica("STOP SLAVE")

    def promote(self):
        """Make the replica a primary, whatever the old one does."""
        self._on_replica("STOP SLAVE")
        self._on_replica("SET GLOBAL read_only = OFF")

    def _on_replica(self, statement):
        if self.version not in (MARIADB, OLDEST):
            statement = statement.replace("MASTER TO", "REPLICATION SOURCE TO").replace("MASTER_", "SOURCE_")
            statement = statement.replace("SLAVE", "REPLICA")
        self.ask(statement, name=REPLICA, database=None)

    # --- processes ------------------------------------------------------------------------------------------------

    def data(self, name=PRIMARY):
        return self.home / name

    def socket(self, name=PRIMARY):
        return self.home / f"{name}.sock"

    def kill(self, name=PRIMARY):
        self.processes.pop(name).kill_family()

    def shut_down(self, name=PRIMARY):
        self.processes[name].terminate()
        self.processes.pop(name).wait(START_TIMEOUT_S)

    def stop(self, name=PRIMARY):
        family.stop(self.processes[name].pid)

    def go_on(self, name=PRIMARY):
        family.go_on(self.processes[name].pid)

    def close(self):
        for name in list(self.processes):
            self.kill(name)
        shutil.rmtree(self.home, ignore_errors=True)
        self._cancel_removal()


@contextmanager
def mysql(version=VERSION, *, replica=False, **settings):
    """A running server with the default durability. `settings` are server options."""
    if replica:
        settings = {"log_bin": "binlog", "sync_binlog": 1, "relay_log": "relay"} | settings
    with closing(Mysql(version, **settings)) as server:
        server.make()
        server.start()
        server.add_user()
        if replica:
            server.add_replica()
        yield server


@contextmanager
def replication_group(*, single_primary):
    """PRIMARY and REPLICA as the two members of a group."""
    of_group = {
        "group_name": uuid.uuid4(),
        "start_on_boot": "OFF",
        "single_primary_mode": int(single_primary),
        "communication_stack": "MYSQL",  # XCom's own port can't be limited to loopback
        "ssl_mode": "REQUIRED",
        "recovery_use_ssl": "ON",
    }
    settings = {"plugin_load_add": "group_replication.so", "report_host": "127.0.0.1"}
    settings |= dict.fromkeys(("performance_schema", "gtid_mode", "enforce_gtid_consistency"), "ON")
    settings |= {f"group_replication_{name}": value for name, value in of_group.items()}
    online = "SELECT 1 FROM performance_schema.replication_group_members WHERE member_state = 'ONLINE'"
    with closing(Mysql(NEWEST, **settings)) as servers:
        for name in (PRIMARY, REPLICA):
            servers.make(name)
            servers.start(name, f"--group-replication-local-address={servers.host(name)}")
            with closing(servers.connect(name, None, autocommit=True)) as connection:
                run = connection.cursor().execute
                run("CREATE USER replicator IDENTIFIED BY %s", [PASSWORD])
                run("GRANT ALL ON *.* TO replicator")
                run("RESET BINARY LOGS AND GTIDS")
                run("SET GLOBAL group_replication_group_seeds = %s", [servers.host()])
                run("SET GLOBAL group_replication_bootstrap_group = %s", [name == PRIMARY])
                run("START GROUP_REPLICATION USER='replicator', PASSWORD=%s", [PASSWORD])
            servers.until(f"{online} AND member_id = @@server_uuid", name)
        servers.add_user()
        servers.until_replicated()
        yield servers


GALERA_NODES = (PRIMARY, "second", "third")
NO_COPY = """#!/bin/sh
# Galera's hook for copying a node. This one only passes on the position, after which the missing writes are replayed.
position="$(dirname "$0")/position"
while [ $# -gt 0 ]; do case $1 in --role) role=$2 ;; --gtid) gtid=$2 ;; esac; shift; done
if [ "$role" = donor ]; then
    echo "$gtid 0" > "$position.new" && mv "$position.new" "$position"
    echo "done $gtid"
else
    echo "ready nowhere"
    until [ -e "$position" ]; do sleep 0.1; done
    cat "$position" && rm "$position"
fi
"""


@contextmanager
def galera():
    """Three MariaDB nodes. They start from copies of one directory, so that none needs a full copy."""
    ports = {name: free_port() for name in GALERA_NODES}
    shared = {
        "wsrep_on": "ON",
        "wsrep_provider": debian(*PACKAGES) / "usr/lib/galera/libgalera_smm.so",
        "wsrep_cluster_address": "gcomm://" + ",".join(f"127.0.0.1:{port}" for port in ports.values()),
        "wsrep_sst_method": "replay",
        "binlog_format": "ROW",
        "innodb_autoinc_lock_mode": 2,
    }

    def own(name):
        options = (
            f"gmcast.listen_addr=tcp://127.0.0.1:{ports[name]};ist.recv_addr=127.0.0.1:{free_port()};"
            "gcache.size=8M;evs.suspect_timeout=PT2S;evs.keepalive_period=PT0.5S;evs.join_retrans_period=PT0.5S;evs.inactive_check_period=PT0.5S"
        )
        return {"wsrep_node_address": f"127.0.0.1:{ports[name]}", "wsrep_provider_options": options}

    with closing(Mysql(MARIADB, **shared)) as servers:
        (hook := servers.home / "wsrep_sst_replay").write_text(NO_COPY)
        hook.chmod(0o755)
        servers.environment = {"PATH": f"{servers.home}:{os.defpath}"}
        servers.make(**own(PRIMARY))
        servers.start(PRIMARY, "--wsrep-new-cluster")
        servers.add_user()
        servers.shut_down()
        for name in GALERA_NODES[1:]:
            servers.make(name, PRIMARY, **own(name))
        servers.start(PRIMARY, "--wsrep-new-cluster")
        for name in GALERA_NODES[1:]:
            servers.start(name)
            servers.until("SHOW STATUS WHERE Variable_name = 'wsrep_ready' AND Value = 'ON'", name)
        yield servers
