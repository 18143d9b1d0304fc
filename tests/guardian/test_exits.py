"""However a process ends, its session is ended as quickly as after SIGKILL."""

import subprocess
import sys
import time

import pytest

import incumbent
from incumbent.guardian.session_ender import UNLINKED_S
from incumbent.recipes import Lock
from tests.contrib.test_shared_client import guardians_of
from tests.guardian.harness import PATIENCE_S, is_guardian, wait_until
from tests.servers.redis import redis

pytestmark = [pytest.mark.slow, pytest.mark.linux]

HEAD = """
import asyncio, sys, threading, time, incumbent
from incumbent.recipes import Lock
URL, TTL_S = sys.argv[1], 600
def inside():
    print(flush=True)
    time.sleep(TTL_S)
"""
IN_A_DAEMON_THREAD = """
cluster = incumbent.blocking.connect(URL, ttl=TTL_S)
def work():
    with Lock(cluster, "x"):
        inside()
threading.Thread(target=work, daemon=True).start()
input()
"""
WITH_A_LIMIT_FOR_CLOSING = """
import contextlib
async def main():
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(None) as limit, incumbent.connect(URL, ttl=TTL_S) as cluster:
            session = await cluster._context.sessions.live(0, cluster._context.lease_ttl)
            await cluster._context.sessions.start_guardian()
            await cluster.engine.stand(session.session, "lock/x", "r", b"")
            print(flush=True)
            await asyncio.to_thread(input)
            limit.reschedule(asyncio.get_running_loop().time() + 1)
asyncio.run(main())
"""
WITHOUT_RELEASING = """
cluster = incumbent.blocking.connect(URL, ttl=TTL_S)
Lock(cluster, "x").acquire()
print(flush=True)
input()
"""


@pytest.fixture
def server(tmp_path):
    with redis(tmp_path) as server:
        yield server


def start(server, program):
    command = [sys.executable, "-c", HEAD + program, server.url()]
    return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)


@pytest.mark.parametrize(
    ("program", "in_an_outage"),
    [(IN_A_DAEMON_THREAD, False), (WITH_A_LIMIT_FOR_CLOSING, True), (WITHOUT_RELEASING, True)],
    ids=["daemon thread", "cancelled close", "outage"],
)
def test_a_session_that_is_left_at_exit_is_ended(server, program, in_an_outage):
    with start(server, program) as process:
        try:
            process.stdout.readline()
            if in_an_outage:
                server.kill()
            process.communicate(b"\n", timeout=PATIENCE_S)
        finally:
            process.kill()
    if in_an_outage:
        server.start()
    with incumbent.blocking.connect(server.url(), guardian=False) as cluster:
        wait_until(lambda: not Lock(cluster, "x").locked(), "the end of the session")


def test_a_waiter_with_a_long_ttl_is_guarded_before_it_joins(server):
    with incumbent.blocking.connect(server.url(), guardian=False) as cluster, Lock(cluster, "x"):
        candidates = cluster.election("lock/x").candidates
        delay = "from incumbent.leadership.hosts import death_watches; death_watches.GUARDIAN_DELAY_S = TTL_S"
        with start(server, delay + IN_A_DAEMON_THREAD) as process:
            try:
                wait_until(lambda: len(candidates()) == 2, "the join")
            finally:
                process.kill()
        wait_until(lambda: len(candidates()) == 1, "the end of the session")


RESTARTS = """
import os
client = incumbent.Client(URL, guardian=True)
with client.lock("x"):
    print(flush=True)
    input()
os.execv(sys.executable, [sys.executable, "-c", "input()"])
"""


def test_a_guardian_leaves_after_its_process_has_become_another_program(server):
    with start(server, RESTARTS) as process:
        try:
            process.stdout.readline()
            (guardian,) = map(int, guardians_of(process.pid))
            process.stdin.write(b"\n")
            process.stdin.flush()
            time.sleep(UNLINKED_S)
            wait_until(lambda: not is_guardian(guardian), "the guardian's exit")
            assert process.poll() is None
        finally:
            process.kill()
