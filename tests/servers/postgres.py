"""PostgreSQL: a primary, and optionally a standby that can be promoted.

INCUMBENT_TEST_POSTGRES selects it: 15 (Debian's), or a version on conda-forge, such as 18.6.
"""

import os
import pwd
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from itertools import count
from pathlib import Path
from typing import Any, Final

import psycopg

from tests.net.ports import free_addresses
from tests.servers import family, janitor
from tests.servers.packages import NotAvailable, chosen, conda, debian, has_debian_packages, libraries
from tests.servers.process import HAS_PROC, LINKS, ServerProcess
from tests.servers.unprivileged import NOBODY, Home, reachable

PACKAGES: Final = (
    *("postgresql-15", "postgresql-client-15", "libpq5", "libssl3", "libicu72", "libxml2", "libldap-2.5-0"),
    *("libgssapi-krb5-2", "libkrb5-3", "libk5crypto3", "libkrb5support0", "libkeyutils1", "libsasl2-2"),
)
"""The server, and the libraries that a small Debian does not have. jit is off, so LLVM is not needed."""
DEBIAN: Final = "15"
VERSION: Final = chosen("postgres", DEBIAN if has_debian_packages() else "15.18")
START_TIMEOUT_S: Final = 30.0
MAKE_TIMEOUT_S: Final = 60.0
USER: Final = "postgres"
PRIMARY: Final = "primary"
STANDBY: Final = "standby"
SETTINGS: Final = {
    "listen_addresses": "127.0.0.1",
    "unix_socket_directories": "",
    "jit": "off",
    "timezone": "GMT",
    "log_timezone": "GMT",
    "shared_buffers": "16MB",
    "dynamic_shared_memory_type": "mmap",  # a killed server would leave its segments in /dev/shm
    "max_connections": "100",
    "wal_keep_size": "64MB",
    "max_wal_size": "128MB",
}


_numbers: Final = count()


class Postgres:
    """Servers by name, `primary` and `standby`; each keeps its port and its directory. Any password will do."""

    def __init__(self, **settings: str) -> None:
        try:
            pwd.getpwuid(os.geteuid() or NOBODY)
        except KeyError:
            raise NotAvailable("PostgreSQL needs a non-root user that is listed in /etc/passwd") from None
        self.addresses = free_addresses(PRIMARY, STANDBY)
        self.processes: dict[str, ServerProcess] = {}
        self.environment: dict[str, str] = {}  # of what is started from now on: a changed clock, for instance
        self.settings = {**SETTINGS, **settings}
        self._mounted = ""
        self._cancel_unmount: janitor.Cancel = lambda: None
        self.version = VERSION
        self._programs, library = _programs(self.version, reachable)
        self._libraries = {"LD_LIBRARY_PATH": library}
        self.home = Home("postgres")

    def make(self) -> None:
        """The primary's directory, empty."""
        self.run(
            "initdb", "--pgdata", str(self.data(PRIMARY)), "--username", USER, "--auth", "trust",
            "--encoding", "UTF8", "--locale", "C", "--no-sync",
        )  # fmt: skip
        # initdb trusts only loopback. Add the clients in the test's own network namespaces.
        rules = self.data(PRIMARY) / "pg_hba.conf"
        rules.write_text(rules.read_text() + "".join(f"host all all {link} trust\n" for link in LINKS))

    def make_on_a_small_disk(self, size_mb: int) -> None:
        """`make`, on a file system of its own. Raises NotAvailable where this process may not mount one."""
        data = str(self.data(PRIMARY))
        self.home.run(["mkdir", data], os.environ, MAKE_TIMEOUT_S)
        options = f"size={size_mb}m,mode=700,uid={NOBODY},gid={NOBODY}"
        mounted = subprocess.run(
            ["mount", "-t", "tmpfs", "-o", options, "none", data], capture_output=True, check=False
        )
        if mounted.returncode:
            raise NotAvailable("no file system can be mounted here")
        self._mounted = data
        self._cancel_unmount = janitor.run_at_exit("umount", "--lazy", data)
        self.make()

    def start(self, name: str = PRIMARY) -> None:
        """And wait until it answers."""
        settings = {**self.settings, "port": str(self.addresses[name][1])}
        given = [word for key, value in settings.items() for word in ("-c", f"{key}={value}")]
        self.processes[name] = self.home.start(
            [self.program("postgres"), "-D", str(self.data(name)), *given],
            {**self._libraries, **self.environment},
            f"{name}.log",
        )
        self.wait(name)

    def url(self, name: str = PRIMARY, database: str = "postgres") -> str:
        host, port = self.addresses[name]
        return f"postgresql://{USER}@{host}:{port}/{database}"

    def new_url(self) -> str:
        """Of a schema that no other test uses."""
        return f"{self.url()}?schema=t{next(_numbers)}&timeout=1"

    def ask(self, statement: str, *values: object, name: str = PRIMARY) -> list[tuple[Any, ...]]:
        """One statement in a connection of its own. Raises psycopg.Error."""
        with psycopg.connect(self.url(name), autocommit=True, connect_timeout=5) as connection:
            cursor = connection.execute(statement.encode(), values or None)
            return cursor.fetchall() if cursor.description else []

    def wait(self, name: str = PRIMARY) -> None:
        end = time.monotonic() + START_TIMEOUT_S
        while True:
            try:
                self.ask("SELECT 1", name=name)
                break
            except psycopg.OperationalError:
                if time.monotonic() > end or self.processes[name].poll() is not None:
                    raise TimeoutError(f"PostgreSQL does not start: {self.log(name)}") from None
                time.sleep(0.05)
        self.processes[name].check_listeners()

    def add_standby(self, *, synchronous: bool, name: str = STANDBY, of: str = PRIMARY) -> None:
        """A copy that follows the primary `of`. Synchronous: a commit waits until both have it on disk. What was at the place of
        the copy is removed; it has to be down."""
        self._copy(of, name)
        host, port = self.addresses[of]
        follow = f"primary_conninfo = 'host={host} port={port} user={USER} application_name={name}'"
        self.home.write(f"{name}/standby.signal", "")
        settings = self.data(name) / "postgresql.auto.conf"
        self.home.write(f"{name}/postgresql.auto.conf", f"{settings.read_text()}{follow}\n")
        self.start(name)
        self.until(
            f"SELECT 1 FROM pg_stat_replication WHERE application_name = '{name}' AND state = 'streaming'", of
        )
        if synchronous:
            self.wait_for_standbys(name, of)

    def wait_for_standbys(self, names: str, of: str = PRIMARY) -> None:
        """Set synchronous_standby_names."""
        self.ask(f"ALTER SYSTEM SET synchronous_standby_names = '{names}'", name=of)
        self.ask("SELECT pg_reload_conf()", name=of)
        self.until("SELECT 1 FROM pg_stat_replication WHERE sync_state IN ('sync', 'quorum')", of)

    def make_read_only(self) -> None:
        """Retire the primary. Open connections stay."""
        self.ask("ALTER SYSTEM SET default_transaction_read_only = on")
        self.ask("SELECT pg_reload_conf()")
        self.until("SELECT 1 WHERE current_setting('default_transaction_read_only') = 'on'")

    def until_replicated(self, name: str = STANDBY, of: str = PRIMARY) -> None:
        """Wait until the standby has received everything that is committed now."""
        ((position,),) = self.ask("SELECT pg_current_wal_flush_lsn()::text", name=of)
        self.until(
            f"SELECT 1 FROM pg_stat_replication WHERE application_name = '{name}' AND flush_lsn >= '{position}'",
            of,
        )

    def part(self, name: str = STANDBY) -> None:
        """Stop replicating to the standby, although both servers run."""
        self.until_replicated(name)
        self.ask("ALTER SYSTEM SET primary_conninfo = ''", name=name)
        self.ask("SELECT pg_reload_conf()", name=name)
        self.until(
            f"SELECT 1 WHERE NOT EXISTS (SELECT FROM pg_stat_replication WHERE application_name = '{name}')"
        )

    def promote(self, name: str = STANDBY) -> None:
        """Make the standby a primary, whatever the old one does."""
        self.ask("SELECT pg_promote(true, 30)", name=name)
        # What the copy brought along: it would wait for a standby of its own.
        self.ask("ALTER SYSTEM RESET synchronous_standby_names", name=name)
        self.ask("SELECT pg_reload_conf()", name=name)

    def backup(self) -> Path:
        """A copy of the primary's directory. It has to be down."""
        copy = self.home.path / "backup"
        self.home.run(["cp", "-a", str(self.data(PRIMARY)), str(copy)], os.environ, MAKE_TIMEOUT_S)
        return copy

    def restore(self, copy: Path) -> None:
        """Put a backup in the place of the primary's directory. It has to be down."""
        data = str(self.data(PRIMARY))
        self.home.run(["rm", "-rf", data], os.environ, MAKE_TIMEOUT_S)
        self.home.run(["cp", "-a", str(copy), data], os.environ, MAKE_TIMEOUT_S)

    def data(self, name: str) -> Path:
        return self.home.path / name

    def log(self, name: str = PRIMARY) -> str:
        return (self.home.path / f"{name}.log").read_text()[-2000:]

    def kill(self, name: str = PRIMARY) -> None:
        """SIGKILL to all of its processes at one moment."""
        self.processes.pop(name).kill_family()
        if not HAS_PROC:  # the janitor can't find its System V segment, and macOS allows only a few
            with suppress(FileNotFoundError, IndexError):
                key_and_id = (self.data(name) / "postmaster.pid").read_text().splitlines()[6]
                subprocess.run(["ipcrm", "-m", key_and_id.split()[1]], capture_output=True, check=False)

    def shut_down(self, name: str = PRIMARY) -> None:
        """In order: what is committed is in the data files."""
        self.run("pg_ctl", "stop", "--pgdata", str(self.data(name)), "--mode", "fast")
        self.processes.pop(name).wait()

    def stop(self, name: str = PRIMARY) -> None:
        """SIGSTOP to all of its processes."""
        family.stop(self.processes[name].pid)

    def go_on(self, name: str = PRIMARY) -> None:
        family.go_on(self.processes[name].pid)

    def crash_backend(self) -> None:
        """Kill one backend, as the OOM killer does. The server closes all connections, and recovers after `go_on`."""
        postmaster = self.processes[PRIMARY].pid
        with psycopg.connect(self.url(), autocommit=True) as victim:
            pids = dict(victim.execute("SELECT backend_type, pid FROM pg_stat_activity").fetchall())
            # The recovery only begins once this process has ended, and the server waits 5 s before it kills it.
            os.kill(pids["walwriter"], signal.SIGSTOP)
            others = set(family.family(postmaster)) - {postmaster, pids["walwriter"]}
            os.kill(victim.info.backend_pid, signal.SIGKILL)
        while others & set(family.family(postmaster)):
            time.sleep(0.01)
        self.stop()

    def close(self) -> None:
        for name in list(self.processes):
            self.kill(name)
        if self._mounted:
            subprocess.run(["umount", "--lazy", self._mounted], check=True)
            self._cancel_unmount()
        self.home.remove()

    def _copy(self, of: str, name: str) -> None:
        """A backup of a server that runs, without its log."""
        begin, end = "pg_backup_start('copy', true)", "pg_backup_stop(false)"
        if float(self.version) < 15:
            begin, end = "pg_start_backup('copy', true, false)", "pg_stop_backup(false, false)"
        origin, copy = self.data(of), self.data(name)
        others = (
            "--exclude=./pg_wal/* --exclude=./pg_replslot/* --exclude=./postmaster.* --ignore-failed-read"
        )
        script = f"rm -rf {copy}; mkdir -m 700 {copy}; tar -C {origin} {others} -cf - . | tar -C {copy} -xf -"
        with psycopg.connect(self.url(of), autocommit=True) as connection:
            connection.execute(f"SELECT {begin}".encode())
            self.home.run(["sh", "-c", script], os.environ, MAKE_TIMEOUT_S)
            ((label,),) = connection.execute(f"SELECT labelfile FROM {end}".encode()).fetchall()
        self.home.write(f"{name}/backup_label", label)

    def until(self, statement: str, name: str = PRIMARY) -> None:
        end = time.monotonic() + START_TIMEOUT_S
        while not self.ask(statement, name=name):
            if time.monotonic() > end:
                raise TimeoutError(f"the standby does not follow: {self.log(name)}")
            time.sleep(0.05)

    def run(self, program: str, *arguments: str) -> None:
        self.home.run([self.program(program), *arguments], self._libraries, MAKE_TIMEOUT_S)

    def program(self, name: str) -> str:
        return str(self._programs / name)


def _programs(version: str, place: Callable[[Path], Path] = Path) -> tuple[Path, str]:
    """The directory of the programs, and their LD_LIBRARY_PATH. `place` may substitute a copy of the installation."""
    if version == DEBIAN:
        tree = place(debian(*PACKAGES))
        return tree / "usr" / "lib" / "postgresql" / DEBIAN / "bin", libraries(tree)
    return place(conda("postgresql", version).parent) / "bin", ""


@contextmanager
def postgres(*, standby: str | None = None, **settings: str) -> Iterator[Postgres]:
    """Running; gone afterwards. `standby`: None, "synchronous" or "asynchronous". Settings are postgresql.conf's."""
    server = Postgres(**settings)
    try:
        server.make()
        server.start()
        if standby is not None:
            server.add_standby(synchronous=standby == "synchronous")
        yield server
    finally:
        server.close()
