"""Real processes that hold a lock with a long TTL on every engine, and are busy or killed."""

import asyncio
import subprocess
import sys
import time
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

import incumbent
from incumbent.recipes import Lock
from tests.servers.every import EVERY
from tests.servers.zookeeper import zookeeper

pytestmark = [pytest.mark.slow, pytest.mark.linux, pytest.mark.timeout(180)]

BUSY = """
import asyncio, ctypes, sys, time, incumbent
from incumbent.recipes import Lock
url, mode, step_s = sys.argv[1], sys.argv[2], float(sys.argv[3])
steps = range(round(30 / step_s))
library = ctypes.PyDLL(None) if mode.endswith("gil") else ctypes.CDLL(None)  # PyDLL keeps the GIL

async def main():
    async with incumbent.connect(url) as cluster, Lock(cluster, mode, ttl=20).hold():
        for _ in steps:
            library.usleep(round(step_s * 1e6))
            await asyncio.sleep(0)

if mode.startswith("blocking"):
    with Lock(incumbent.blocking.connect(url), mode, ttl=20).hold():
        for _ in steps:
            library.usleep(round(step_s * 1e6))
else:
    asyncio.run(main())
"""
# The limits that are below a second, for async and for blocking code. docs/guides/failover.md has the latter.
GIL_STEPS_S = {
    **dict.fromkeys(("etcd", "kubernetes", "postgresql"), ("1", "0.25")),
    **dict.fromkeys(("mysql", "zookeeper"), ("0.25", "0.25")),
    "local": ("0.1", "0.1"),
}
KILLED = """
import os, sys, incumbent
from incumbent.recipes import Lock
cluster = incumbent.blocking.connect(sys.argv[1])
with Lock(cluster, "killed", ttl=30).hold() if sys.argv[2] == "lock" else cluster.election("e").campaign():
    os.kill(os.getpid(), 9)
"""


@pytest.fixture(
    scope="module",
    params=[
        each if each in ("redis", "zookeeper") else pytest.param(each, marks=pytest.mark.long)
        for each in EVERY
    ],
)
def url(request, tmp_path_factory):
    directory = tmp_path_factory.mktemp(request.param)
    if request.param == "zookeeper":
        with zookeeper(directory, 1, "tickTime=2000") as server:  # as in its sample configuration
            yield f"zookeeper://{server.hosts}"
    else:
        with EVERY[request.param](directory) as url:
            yield url


@pytest.mark.long
def test_a_holder_that_is_busy_in_steps_from_its_first_line_keeps_its_lock(url):
    async_s, blocking_s = GIL_STEPS_S.get(url.partition(":")[0], ("1", "1"))
    steps_s = {"async": "1", "blocking": "1", "async-gil": async_s, "blocking-gil": blocking_s}
    with ExitStack() as stack:
        holders = {
            mode: stack.enter_context(subprocess.Popen([sys.executable, "-c", BUSY, url, mode, step_s]))
            for mode, step_s in steps_s.items()
        }
    assert {mode: holder.returncode for mode, holder in holders.items()} == dict.fromkeys(holders, 0)


def test_a_holder_that_is_killed_in_its_first_line_is_replaced_before_its_ttl(url):
    assert subprocess.run([sys.executable, "-c", KILLED, url, "lock"], check=False).returncode == -9
    began_s = time.monotonic()
    with incumbent.blocking.connect(url, guardian=False) as cluster, Lock(cluster, "killed").hold():
        assert time.monotonic() - began_s < 20


def test_a_leader_that_is_killed_in_its_first_line_is_in_the_history(url):
    assert subprocess.run([sys.executable, "-c", KILLED, url, "election"], check=False).returncode == -9
    with incumbent.blocking.connect(url, guardian=False) as cluster:
        assert len(cluster.election("e").operations.history()) == 1


def sockets():
    count = 0
    for each in Path("/proc/self/fd").iterdir():
        with suppress(OSError):
            count += each.readlink().name.startswith("socket:")
    return count


async def test_further_ttls_add_no_connections_except_on_zookeeper(url):
    async with incumbent.connect(url, ttl=19, guardian=False) as cluster:

        async def take(ttls):
            for ttl in ttls:
                async with Lock(cluster, "shared", ttl=ttl).hold():
                    pass
            await asyncio.sleep(0.1)
            return sockets()

        ttls = range(12, 19)
        before = await take([19] * len(ttls))
        added = await take(ttls) - before
    # A pool can open one more at any time, as for the first renewal.
    assert added - url.startswith("zookeeper") * len(ttls) <= 2
