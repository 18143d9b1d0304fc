"""The servers of `bench.locks.suite`, and the CPU time that they and their clients use."""

import os
import tempfile
import time
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final, NamedTuple

from tests.releases.trees import ROOT
from tests.servers.every import EVERY
from tests.servers.family import family
from tests.servers.mysql import mysql
from tests.servers.postgres import postgres
from tests.servers.redis import redis
from tests.servers.zookeeper import zookeeper

from bench.locks.support.client import importing

CONNECTIONS: Final = 400
"""The one setting that is raised: the baseline of `overload` needs a connection for each thread."""
PROCESS_CLOCK: Final = 2
"""The low bits of the id of a process's CPU clock on Linux. The clock is finer than the ticks in /proc."""


class Server(NamedTuple):
    url: str
    pids: set[int]
    """Its processes when it was ready. `local` has none."""

    def cpu_ms(self) -> float:
        """Includes the processes that it has started since, such as PostgreSQL's backends."""
        return cpu_ms({member for pid in self.pids for member in family(pid)})


def cpu_ms(pids: Iterable[int]) -> float:
    """What these processes, and those of their children that have ended, have used so far. Needs Linux."""
    total_s = 0.0
    for pid in pids:
        with suppress(OSError):  # it has ended, and counts for its parent
            fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
            children_s = (int(fields[13]) + int(fields[14])) / os.sysconf("SC_CLK_TCK")
            total_s += children_s + time.clock_gettime(~pid << 3 | PROCESS_CLOCK)
    return 1e3 * total_s


@contextmanager
def default_server(engine: str, connections: int = CONNECTIONS, tree: Path = ROOT) -> Iterator[Server]:
    """The built-in cluster's voters run the library in `tree`."""
    before = set(family(os.getpid()))
    with ExitStack() as stack:
        with importing(tree):
            url = _start(engine, connections, stack)
        yield Server(url, set(family(os.getpid())) - before)


def _start(engine: str, connections: int, stack: ExitStack) -> str:
    directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="incumbent-bench-")))
    match engine:
        case "redis":
            return stack.enter_context(redis(directory, persistent=False)).url() + "?accept=advisory"
        case "postgresql":
            return stack.enter_context(postgres(max_connections=str(connections))).url()
        case "mysql":
            return stack.enter_context(mysql(max_connections=connections)).url()
        case "zookeeper":  # the tests' shorter tick doesn't allow this TTL
            return f"zookeeper://{stack.enter_context(zookeeper(directory, 3, 'tickTime=2000')).hosts}"
        case _:
            return stack.enter_context(EVERY[engine](directory))
