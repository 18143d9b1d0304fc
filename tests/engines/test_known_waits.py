"""A job that starts while an engine waits for earlier leases runs when that wait is over. One with a timeout is told when."""

import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager

import pytest
from redis import Redis

import incumbent.blocking
from incumbent.contrib.apscheduler import BackgroundScheduler
from incumbent.recipes import Lock, Semaphore, locked
from tests.engines.retrying import enters
from tests.servers.mysql import mysql
from tests.servers.postgres import postgres
from tests.servers.redis import redis

pytestmark = [pytest.mark.slow, pytest.mark.linux, pytest.mark.timeout(180)]


JOBS = {
    "skip": lambda cluster, name: locked(cluster, name, if_taken="skip")(lambda: True)(),
    "timeout": lambda cluster, name: enters(lambda: Lock(cluster, name).try_hold(4)),
    "campaign": lambda cluster, name: enters(lambda: cluster.election(name).try_campaign(0)),
    "slot": lambda cluster, name: enters(lambda: Semaphore(cluster, name, 2).try_hold(0)),
    "slot-timeout": lambda cluster, name: enters(lambda: Semaphore(cluster, name, 2).try_hold(4)),
}
COMMANDS = {"no-wait": "--wait=0", "short-wait": "--wait=8", "cron": "--once-per=1d"}
LEAVES_A_SESSION = """
import os, sys, incumbent.blocking
with incumbent.blocking.connect(sys.argv[1], ttl=sys.argv[2], guardian=False).election("other").campaign():
    os._exit(0)
"""


@contextmanager
def replicated(engine, directory):
    """The servers, the URLs of the primary and the replica, and a function that waits for the replica."""
    if engine == "redis":
        with redis(directory, "--repl-diskless-sync-delay", "0", replica=True) as servers:
            yield servers, servers.url(), servers.url("replica"), servers.catch_up
    elif engine == "postgresql":
        with postgres(standby="asynchronous") as servers:
            yield servers, servers.url(), servers.url("standby"), servers.until_replicated
    else:
        with mysql(replica=True) as servers:
            urls = (f"{servers.url(name)}?standby=asynchronous" for name in ("primary", "replica"))
            yield servers, *urls, servers.until_replicated


def runs(url, name, ttl):
    if name in COMMANDS:
        command = [sys.executable, "-m", "incumbent", "run", f"--ttl={ttl}", COMMANDS[name], url, name]
        return subprocess.call([*command, "--", "true"]) == 0
    if name == "scheduler":
        # Its own TTL would only excuse a shorter delay.
        scheduler, ran = BackgroundScheduler(url, name, ttl=3, handover_timeout=0), threading.Event()
        scheduler.add_job(ran.set, id="report", misfire_grace_time=2)
        scheduler.start()
        try:
            return ran.wait(ttl + 30)
        finally:
            scheduler.shutdown()
    with incumbent.blocking.connect(url, ttl=ttl, guardian=False) as cluster:
        return JOBS[name](cluster, name)


@pytest.mark.parametrize(
    ("engine", "ttl"),
    [
        pytest.param(engine, ttl, marks=[pytest.mark.long] * (ttl > 30))
        for engine in ("redis", "postgresql", "mysql")
        for ttl in (12, 35)  # longer than `--wait 0` and `--once-per` wait for an engine
    ],
)
def test_first_jobs_after_a_promotion_run_when_earlier_leases_have_expired(engine, ttl, tmp_path):
    names = [*JOBS, *COMMANDS, "scheduler"]
    with (
        replicated(engine, tmp_path) as (servers, old, new, catch_up),
        ThreadPoolExecutor(len(names)) as pool,
    ):
        subprocess.run([sys.executable, "-c", LEAVES_A_SESSION, old, str(ttl)], check=True)
        catch_up()
        servers.kill()
        servers.promote()
        expired = time.monotonic() + ttl
        results = pool.map(lambda name: (name, runs(new, name, ttl), time.monotonic() > expired), names)
        assert list(results) == [(name, True, True) for name in names]


def test_jobs_of_a_connected_process_run_after_redis_has_lost_its_data(tmp_path):
    with (
        redis(tmp_path) as server,
        closing(Redis.from_url(server.url())) as client,
        incumbent.blocking.connect(server.url(), ttl=5, guardian=False) as cluster,
        ThreadPoolExecutor(len(JOBS)) as pool,
    ):
        assert JOBS["skip"](cluster, "before")
        client.flushall()
        results = pool.map(lambda name: (name, JOBS[name](cluster, name)), JOBS)
        assert dict(results) == dict.fromkeys(JOBS, True)
