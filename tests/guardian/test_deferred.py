"""By default, the guardian starts in the background, and only for a process that needs it."""

import asyncio
import os
import signal
import subprocess
import sys
import threading
import time

import pytest

import incumbent
from incumbent.guardian import helper
from incumbent.guardian.wire import WatchSession
from incumbent.leadership.hosts import death_watches
from incumbent.recipes import Lock, Membership, Semaphore
from incumbent.system import native
from tests.guardian.harness import PATIENCE_S, is_guardian

pytestmark = [pytest.mark.slow, pytest.mark.linux]

TTL_S = 60
"""Longer than a test waits, so only the guardian can have ended a session."""
LONG_TTL_S = 2 * TTL_S
"""With the real value, a lock with our TTL would start its guardian at once."""


@pytest.fixture
def url(tmp_path):
    return f"local://{tmp_path}/e?detect_death=no"


@pytest.fixture
def helpers(monkeypatch):
    """The helper processes that were started. Locks alone never start one."""
    spawn, started = helper.spawn_module, []

    def spawn_and_record(*arguments, **options):
        started.append(spawn(*arguments, **options))
        return started[-1]

    monkeypatch.setattr(helper, "spawn_module", spawn_and_record)
    monkeypatch.setattr(helper.siblings, "surroundings", bytes)  # so that no other test's helper is shared
    monkeypatch.setattr(death_watches, "GUARDIAN_DELAY_S", 3600)
    monkeypatch.setattr("incumbent.leadership.campaign.campaign.LONG_TTL_S", LONG_TTL_S)
    return started


async def test_observers_and_short_locks_start_no_guardian(url, helpers):
    async with incumbent.connect(url) as cluster:
        await cluster.election("e").leader()
        async with Lock(cluster, "l").hold(), Semaphore(cluster, "s", 2).hold():
            pass
    assert helpers == []


@pytest.mark.parametrize(
    "role",
    [lambda cluster: cluster.election("e").campaign(), lambda cluster: Membership(cluster, "m").join()],
)
async def test_a_lasting_role_starts_one_at_once_and_closing_ends_it(url, helpers, role, caplog):
    async with incumbent.connect(url) as cluster, role(cluster):
        (process,) = helpers
    assert not is_guardian(process.pid)
    assert not caplog.records


@pytest.mark.parametrize(
    ("hold", "work"),
    [
        pytest.param('cluster.election("e", fenced=True).campaign()', "pass", id="leader, at once"),
        pytest.param('Lock(cluster, "e", fenced=True).hold()', "time.sleep(1.5)", id="lock, later"),
    ],
)
def test_a_crash_is_reported(url, hold, work):
    program = f"""
import os, time, incumbent
from incumbent.leadership.campaign import campaign
from incumbent.recipes.blocking import Lock
campaign.LONG_TTL_S = {LONG_TTL_S}
cluster = incumbent.blocking.connect({url!r}, ttl={TTL_S})
with {hold}:
    {work}
    os.kill(os.getpid(), 9)
"""
    for _ in ("first holder", "successor"):
        done = subprocess.run([sys.executable, "-c", program], timeout=PATIENCE_S, check=False)
        assert done.returncode == -signal.SIGKILL


async def test_a_late_guardian_gets_the_release_delay_of_each_earlier_session(url, helpers, monkeypatch):
    sent, send = [], helper.HelperProcess.send
    monkeypatch.setattr(
        helper.HelperProcess, "send", lambda one, command: (sent.append(command), send(one, command))
    )
    async with (
        incumbent.connect(url, ttl=TTL_S) as cluster,
        Lock(cluster, "l").hold(),
        cluster.election("e", fenced=True).campaign(),
    ):
        delays = [command.release_delay_s for command in sent if isinstance(command, WatchSession)]
        assert sorted(delays) == [0, 1]


def test_a_forked_child_that_runs_the_inherited_loop_starts_no_guardian(url):
    """It would watch the child, and end the parent's session when the child exits."""
    program = f"""
import asyncio, os, sys, incumbent
from incumbent.leadership.campaign import campaign
from incumbent.leadership.hosts import death_watches
from incumbent.recipes import Lock
async def hold():
    async with incumbent.connect({url!r}, ttl={TTL_S}) as cluster, Lock(cluster, "l", fenced=True).hold():
        held.set_result(cluster)
        await asyncio.sleep({TTL_S})
async def is_free():
    async with incumbent.connect({url!r}, guardian=False) as cluster:
        async with Lock(cluster, "l").try_hold(1.5) as term:
            return term is not None
death_watches.GUARDIAN_DELAY_S, campaign.LONG_TTL_S = 0.5, {LONG_TTL_S}
loop = asyncio.new_event_loop()
held, task = loop.create_future(), loop.create_task(hold())
loop.run_until_complete(held)
if (child := os.fork()) == 0:
    imported = set(sys.modules)
    loop.create_task(held.result().election("e").campaign().__aenter__())
    loop.run_until_complete(asyncio.sleep(0.7))
    os._exit("incumbent.guardian.supervisor" in sys.modules.keys() - imported)
assert os.waitpid(child, 0)[1] == 0
print(asyncio.run(is_free()), flush=True)
os._exit(0)
"""
    done = subprocess.run(
        [sys.executable, "-c", program], timeout=PATIENCE_S, capture_output=True, check=True
    )
    assert done.stdout.strip() == b"False"


async def test_a_guardian_is_started_and_replaced_while_the_loop_is_blocked(url, helpers, monkeypatch):
    def blocked_until(condition):
        end_s = time.monotonic() + PATIENCE_S
        while not condition():
            assert time.monotonic() < end_s
            time.sleep(0.01)

    ready, until_ready = [], helper.HelperProcess._until_ready

    async def record(one):
        await until_ready(one)
        ready.append(one.pid)

    monkeypatch.setattr(helper.HelperProcess, "_until_ready", record)
    monkeypatch.setattr(death_watches, "GUARDIAN_DELAY_S", 0.25)
    threads = set(threading.enumerate())
    async with incumbent.connect(url, ttl=TTL_S) as cluster, Lock(cluster, "l").hold():
        blocked_until(lambda: ready)
        helpers[0].kill()
        blocked_until(lambda: len(ready) == 2)
        assert is_guardian(ready[1])
    blocked_until(lambda: threads.issuperset(threading.enumerate()))


async def test_a_helper_that_fails_to_start_is_logged(url, helpers, tmp_path, monkeypatch, caplog):
    broken = tmp_path / "python"
    broken.write_text("#!/bin/sh\nexit 3\n")
    broken.chmod(0o700)
    monkeypatch.setattr(sys, "executable", str(broken))
    async with incumbent.connect(url) as cluster, cluster.election("e").campaign() as term:
        async with asyncio.timeout(PATIENCE_S):
            while "no guardian" not in caplog.text:
                await asyncio.sleep(0.01)
        assert term.is_valid


def test_a_fork_waits_while_a_helper_is_spawned(monkeypatch):
    """The child would inherit the pipe whose end Popen waits for, and block the renewals for as long as it lives."""
    spawning, spawned = threading.Event(), threading.Event()

    def popen(*_, **__):
        spawning.set()
        time.sleep(0.2)
        spawned.set()

    monkeypatch.setattr(native, "popen", popen)
    thread = threading.Thread(target=helper.spawn_module, args=["incumbent.guardian"])
    thread.start()
    assert spawning.wait(PATIENCE_S)
    if (pid := os.fork()) == 0:
        os._exit(0 if spawned.is_set() else 1)
    thread.join()
    assert os.waitpid(pid, 0)[1] == 0
