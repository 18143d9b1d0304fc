"""On every engine, a frozen process that only waits doesn't block a free lock."""

import asyncio
import signal
import sys

import pytest

import incumbent
from incumbent.recipes import Lock
from tests.engines.fleet import roomy_server
from tests.servers.every import EVERY

pytestmark = [pytest.mark.slow, pytest.mark.timeout(180)]

TTL_S = 600
"""No session expires during a test."""
LONG = ("cluster", "etcd", "zookeeper")
WAITER = f"""
import asyncio, sys, incumbent
from incumbent.recipes import Lock

async def main():
    async def stand(*arguments):
        result = await original(*arguments)
        print("joined", flush=True)
        return result

    async with incumbent.connect(sys.argv[1], ttl={TTL_S}, guardian=False) as cluster:
        original, cluster.engine.stand = cluster.engine.stand, stand
        async with Lock(cluster, sys.argv[2]) as term:
            print(term.token)

asyncio.run(main())
"""


@pytest.fixture(
    scope="module", params=[pytest.param(name, marks=[pytest.mark.long] * (name in LONG)) for name in EVERY]
)
def url(request, tmp_path_factory):
    with roomy_server(request.param, tmp_path_factory.mktemp("server")) as url:
        yield url


@pytest.fixture
async def freeze_waiter(url):
    """Leaves a free lock whose only member is a frozen process."""
    processes = []

    async def freeze(cluster, name):
        async with Lock(cluster, name):
            command = (sys.executable, "-c", WAITER, url, name)
            processes.append(await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE))
            assert await processes[-1].stdout.readline() == b"joined\n"
            processes[-1].send_signal(signal.SIGSTOP)
        return processes[-1]

    yield freeze
    for process in processes:
        if process.returncode is None:
            process.kill()
        await process.communicate()


async def test_a_frozen_waiter_is_skipped_and_gets_the_lock_afterwards(url, freeze_waiter):
    async with incumbent.connect(url, ttl=TTL_S, guardian=False) as cluster:
        waiter = await freeze_waiter(cluster, "frozen")
        async with Lock(cluster, "frozen").hold(60) as term:
            waiter.send_signal(signal.SIGCONT)
        again, token = (await waiter.communicate())[0].split()
        assert (again, int(token) > term.token) == (b"joined", True)
        assert (await cluster.engine.roster("lock/frozen")).members == ()
