"""A Redis primary and its replica, monitored by Sentinel processes that start no failover until a test asks for one."""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from tests.net.ports import free_addresses
from tests.servers.process import ServerProcess
from tests.servers.redis import PRIMARY, REPLICA, Redis, RedisError, program, redis

NAME: Final = "jobs"
SENTINELS: Final = ("s1", "s2", "s3")
WAIT_S: Final = 90.0
"""A Sentinel that was stalled does nothing for the next 30 s."""


def until(condition: Callable[[], object]) -> None:
    end = time.monotonic() + WAIT_S
    while time.monotonic() < end:
        with suppress(OSError, RedisError):
            if condition():
                return
        time.sleep(0.05)
    raise TimeoutError("the servers did not reach the expected state")


def start_sentinel(server: Redis, name: str, monitors: tuple[str, int] | None = None) -> None:
    """Afterwards `server` asks and kills it by that name. By default it monitors the primary's own address."""
    binary, libraries = program()
    server.addresses |= free_addresses(name)
    (host, port), (primary, primary_port) = server.addresses[name], monitors or server.addresses[PRIMARY]
    config = server.data(name).with_suffix(".conf")
    config.write_text(
        f"bind {host}\nport {port}\nsentinel monitor {NAME} {primary} {primary_port} 1\n"
        f"sentinel down-after-milliseconds {NAME} 600000\nsentinel failover-timeout {NAME} 10000\n"
    )
    with config.with_suffix(".log").open("ab") as log:
        server.processes[name] = ServerProcess(
            [binary, config, "--sentinel"], stdout=log, stderr=log, env={"LD_LIBRARY_PATH": libraries}
        )
    server.wait(name)


def sentinel_url(server: Redis, *names: str) -> str:
    """In Celery's form."""
    hosts = ";".join("sentinel://{}:{}".format(*server.addresses[name]) for name in names)
    return f"{hosts}?master_name={NAME}&accept=advisory&timeout=30"


def kill_primary(server: Redis) -> None:
    """Only one Sentinel notices, so the vote is never split."""
    # A replica that was disconnected for ten times this long before is never promoted.
    server.ask("SENTINEL", "SET", NAME, "down-after-milliseconds", "3000", name=SENTINELS[-1])
    server.kill()


def replace_primary(server: Redis, sentinel: str) -> None:
    """Promote the replica while the primary keeps running."""
    until(lambda: server.ask("SENTINEL", "FAILOVER", NAME, name=sentinel))
    until(lambda: server.ask("ROLE", name=REPLICA)[0] == b"master")
    server.ask("ACL", "SETUSER", "default", "-replicaof", "-slaveof", name=REPLICA)  # no Sentinel may undo it


@contextmanager
def monitored(directory: Path, names: tuple[str, ...] = SENTINELS) -> Iterator[Redis]:
    with redis(directory, "--repl-diskless-sync-delay", "0", persistent=False, replica=True) as server:
        for name in names:
            start_sentinel(server, name)

        def is_ready(name: str) -> bool:
            others = server.ask("SENTINEL", "SENTINELS", NAME, name=name)
            return len(others) == len(names) - 1 and server.ask("SENTINEL", "REPLICAS", NAME, name=name)

        until(lambda: all(map(is_ready, names)))
        yield server
