"""A Redis or Valkey server, if asked with a replica; and a cluster of three.

INCUMBENT_TEST_REDIS selects it: 7 (Debian's), or a version on conda-forge, such as 8.8.0 or valkey-9.1.0.
"""

import shutil
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import count
from pathlib import Path
from typing import Any, BinaryIO, Final

from tests.net.ports import free_addresses
from tests.servers.packages import chosen, conda, debian, has_debian_packages, libraries
from tests.servers.process import ServerProcess

DEBIAN: Final = "7"
PACKAGES: Final = ("redis-server", "redis-tools", "libjemalloc2", "liblzf1", "libatomic1", "libssl3")
VALKEY: Final = "valkey-"
VERSION: Final = chosen("redis", DEBIAN if has_debian_packages() else "7.0")
START_TIMEOUT_S: Final = 30.0
ASK_TIMEOUT_S: Final = 10.0
POLL_S: Final = 0.01
PRIMARY: Final = "primary"
REPLICA: Final = "replica"


_numbers: Final = count()


class RedisError(Exception):
    """The server answered with an error."""


def program(version: str = VERSION) -> tuple[Path, str]:
    """The server's program, and what LD_LIBRARY_PATH has to say for it."""
    if version == DEBIAN:
        tree = debian(*PACKAGES)
        return tree / "usr" / "bin" / "redis-server", libraries(tree)
    name = "valkey-server" if version.startswith(VALKEY) else "redis-server"
    return conda(name, version.removeprefix(VALKEY)) / name, ""


class Redis:
    """Servers by name, `primary` and `replica`; each keeps its port and its directory."""

    def __init__(
        self, directory: Path, *options: str, persistent: bool = True, version: str = VERSION
    ) -> None:
        self.addresses = free_addresses(PRIMARY, REPLICA)
        self.processes: dict[str, ServerProcess] = {}
        self.environment: dict[str, str] = {}  # of what is started from now on: a changed clock, for instance
        self._directory = directory
        self._options = options
        self._persistence = (
            ["--appendonly", "yes", "--appendfsync", "always"] if persistent else ["--appendonly", "no"]
        )
        self._program, self._libraries = program(version)

    def start(self, name: str = PRIMARY, *options: str) -> None:
        """And wait until it answers and, if it follows another, has caught up."""
        data = self.data(name)
        data.mkdir(exist_ok=True)
        host, port = self.addresses[name]
        with (self._directory / f"{name}.log").open("ab") as log:
            self.processes[name] = ServerProcess(
                [
                    str(self._program), "--bind", host, "--port", str(port),
                    "--dir", str(data), "--save", "", *self._persistence, *self._options, *options,
                ],
                stdin=subprocess.DEVNULL, stdout=log, stderr=log,
                env={"LD_LIBRARY_PATH": self._libraries, **self.environment},
            )  # fmt: skip
        self.wait(name)

    def add_replica(self) -> None:
        host, port = self.addresses[PRIMARY]
        self.start(REPLICA, "--replicaof", host, str(port), "--repl-diskless-sync-delay", "0")
        _wait_until(lambda: b"master_link_status:up" in self._info(REPLICA), "the replica does not follow")

    @property
    def version(self) -> str:
        """As it says it itself: "Redis 7.0.15"."""
        said = dict(line.partition(":")[::2] for line in self.ask("INFO", "server").decode().splitlines())
        if "valkey_version" in said:
            return f"Valkey {said['valkey_version']}"
        return f"Redis {said['redis_version']}"

    def promote(self) -> None:
        """Make the replica a primary, whatever the old one does."""
        self.ask("REPLICAOF", "NO", "ONE", name=REPLICA)

    def catch_up(self, primary: Redis | None = None, name: str = REPLICA) -> None:
        """Wait until the replica `name` has everything that the primary has acknowledged. By default that is this object's."""
        primary = primary or self
        wanted = _offset(primary._info(PRIMARY))

        def has_caught_up() -> bool:
            info = self._info(name)
            if b"master_link_status:up" not in info or _offset(info) < wanted:
                return False
            # The primary notices the end of the transfer later. Until then, clients miss a replica and reconnect.
            return b"state=wait_bgsave" not in primary._info(PRIMARY)

        _wait_until(has_caught_up, "the replica does not catch up")

    def drop_replicas(self) -> None:
        """Disconnect the primary's replicas, and reject their attempts to connect again."""
        self.ask("ACL", "SETUSER", "default", "-psync", "-sync")
        self.ask("CLIENT", "KILL", "TYPE", "replica")

    def save(self) -> None:
        """Redis rejects SAVE until it has noticed the end of the background save for a new replica."""
        _wait_until(
            lambda: b"rdb_bgsave_in_progress:1" not in self.ask("INFO", "persistence"),
            "the background save does not end",
        )
        self.ask("SAVE")

    def stop_replication(self) -> None:
        """The replica has all writes until now, and gets no later one."""
        self.catch_up()
        self.drop_replicas()

    def url(self, name: str = PRIMARY) -> str:
        host, port = self.addresses[name]
        return f"redis://{host}:{port}/0"

    def new_url(self) -> str:
        """Of a namespace that no other test uses."""
        return f"{self.url()}?namespace=t{next(_numbers)}&timeout=1&accept=advisory"

    def ask(self, *words: str | bytes, name: str = PRIMARY) -> Any:
        """One command over a connection of its own; the answer as it stands on the wire, a nested one as a list.

        Raises OSError, RedisError.
        """
        parts = [word.encode() if isinstance(word, str) else word for word in words]
        with (
            socket.create_connection(self.addresses[name], timeout=ASK_TIMEOUT_S) as link,
            link.makefile("rb") as answer,
        ):
            link.sendall(b"*%d\r\n" % len(parts) + b"".join(b"$%d\r\n%s\r\n" % (len(p), p) for p in parts))
            return _read(answer)

    def wait(self, name: str = PRIMARY) -> None:
        end = time.monotonic() + START_TIMEOUT_S
        while True:
            try:
                self.ask("PING", name=name)
                break
            except (OSError, RedisError) as error:  # not up yet, or loading
                if time.monotonic() > end or self.processes[name].poll() is not None:
                    said = (self._directory / f"{name}.log").read_text()[-2000:]
                    raise TimeoutError(f"Redis does not start: {said}") from error
                time.sleep(0.02)
        self.processes[name].check_listeners()

    def data(self, name: str = PRIMARY) -> Path:
        return self._directory / name

    def backup(self) -> Path:
        """A copy of the primary's files, as they are now."""
        return Path(shutil.copytree(self.data(), self._directory / "backup"))

    def restore(self, copy: Path) -> None:
        """Put a backup in the place of the primary's files. It has to be down."""
        shutil.rmtree(self.data())
        shutil.copytree(copy, self.data())

    def kill(self, name: str = PRIMARY) -> None:
        process = self.processes.pop(name)
        process.kill()
        process.wait()

    def signal(self, number: signal.Signals, name: str = PRIMARY) -> None:
        self.processes[name].send_signal(number)

    def stop(self, name: str = PRIMARY) -> None:
        self.signal(signal.SIGSTOP, name)

    def go_on(self, name: str = PRIMARY) -> None:
        self.signal(signal.SIGCONT, name)

    def close(self) -> None:
        for name in list(self.processes):
            self.kill(name)

    def _info(self, name: str) -> bytes:
        return self.ask("INFO", "replication", name=name)


def _wait_until(condition: Callable[[], bool], failure: str) -> None:
    end = time.monotonic() + START_TIMEOUT_S
    while not condition():
        if time.monotonic() > end:
            raise TimeoutError(failure)
        time.sleep(POLL_S)


def _offset(info: bytes) -> int:
    return int(info.partition(b"master_repl_offset:")[2].split()[0])


def _read(answer: BinaryIO) -> Any:
    line = answer.readline()
    if not line:
        raise ConnectionResetError("no answer")
    kind, rest = line[:1], line[1:].strip()
    if kind == b"-":
        raise RedisError(rest.decode())
    if kind == b"*":
        return [_read(answer) for _ in range(int(rest))]
    return answer.read(int(rest) + 2)[:-2] if kind == b"$" and rest != b"-1" else rest


@contextmanager
def redis(
    directory: Path,
    *options: str,
    persistent: bool = True,
    replica: bool = False,
    version: str = VERSION,
) -> Iterator[Redis]:
    """Running; gone afterwards. `persistent`: every write is on disk before its answer. Options are the server's."""
    server = Redis(directory, *options, persistent=persistent, version=version)
    try:
        server.start()
        if replica:
            server.add_replica()
        yield server
    finally:
        server.close()
