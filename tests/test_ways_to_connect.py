"""Every way to connect, without options: its TTL, a restart of the server, and a lasting outage.

All programs run side by side on one PostgreSQL, each in a schema of its own.
"""

import os
import subprocess
import sys
import time
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path

import pytest

import incumbent
from tests.net.ports import free_addresses
from tests.servers import family
from tests.servers.postgres import postgres

pytestmark = [pytest.mark.slow, pytest.mark.linux, pytest.mark.timeout(400)]

TTL_S = 30
RESTART_S = 8
START_S_MAX = 180
REPORT_S_MAX = 20
"""A report takes about 5 s. This only distinguishes that from a TTL, so that a busy machine passes too."""

HEAD = """
import asyncio, logging, os, time
import incumbent
from incumbent import recipes

logging.basicConfig()
URL, LISTEN = os.environ["INCUMBENT_URL"], os.environ["LISTEN"]

def wait_for_outage():
    while not os.path.exists("../outage"):
        time.sleep(0.05)

def report(attempt):
    wait_for_outage()
    try:
        with attempt() as term:
            print("the block ran with", term, flush=True)
    except incumbent.EngineUnavailable:
        print("raised EngineUnavailable", flush=True)

async def idle(*_):
    await asyncio.Event().wait()

async def enter(block):
    async with block:
        await idle()

async def serve(lifespan):
    await enter(lifespan(None))

class Machine:
    def apply(self, order, at_ms): return []
    def dump(self): return b""
    def load(self, saved): pass

NODE = {"node": "a", "listen": LISTEN, "directory": "data"}
"""
BLOCKING = """
with recipes.Lock(cluster, "a"):
    report(lambda: recipes.Lock(cluster, "b").try_hold(1))
    report(lambda: cluster.election("c").try_campaign(1))
"""
ASYNC = """
async def main():
    async with incumbent.connect(URL) as cluster, recipes.Lock(cluster, "a"):
        await asyncio.to_thread(wait_for_outage)
        for attempt in (recipes.Lock(cluster, "b").try_hold(1), cluster.election("c").try_campaign(1)):
            try:
                async with attempt as term:
                    print("the block ran with", term, flush=True)
            except incumbent.EngineUnavailable:
                print("raised EngineUnavailable", flush=True)

asyncio.run(main())
"""
DJANGO = """
import django
from django.db import transaction
from incumbent.contrib.django import client, lock_until_commit

django.setup()
with transaction.atomic():
    lock_until_commit("a")
    report(lambda: lock_until_commit("b", timeout=1))
    report(lambda: client.semaphore("c", 2).try_hold(1))  # a plain lock is rejected here
"""
SETTINGS = """
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "db"}}
INSTALLED_APPS = ["incumbent.contrib.django"]
"""
LIFESPANS = "from incumbent.contrib.fastapi import leader_lifespan, schedule_lifespan\n"
APSCHEDULER = """
from incumbent.contrib.apscheduler import BlockingScheduler
BlockingScheduler(URL, "a", timezone="UTC").start()
"""
CELERY = """
from celery import Celery
app = Celery("shop", broker="memory://")
app.conf.update(beat_scheduler="incumbent.contrib.celery:Scheduler", incumbent_url=URL)
app.Beat(loglevel="WARNING", quiet=True).run()
"""
RAISES = "raised EngineUnavailable"
LOGS = "(failing for"


@dataclass(frozen=True)
class Way:
    election: str
    arguments: tuple[str, ...]
    report: str = LOGS


def program(election, text, report=LOGS):
    return Way(election, ("-c", HEAD + text), report)


def node(election, coroutine):
    return program(election, f"client = incumbent.Client(URL)\nasyncio.run({coroutine})")


WAYS = {
    "Client": program("lock/a", "cluster = incumbent.Client(URL)" + BLOCKING, RAISES),
    "blocking.connect": program("lock/a", "cluster = incumbent.blocking.connect(URL)" + BLOCKING, RAISES),
    "connect": program("lock/a", ASYNC, RAISES),
    "lock_until_commit": program("lock/a", DJANGO, RAISES),
    "leader_lifespan": program("a", LIFESPANS + "asyncio.run(serve(leader_lifespan(URL, 'a', idle)))"),
    "schedule_lifespan": program(
        "schedule/a", LIFESPANS + "asyncio.run(serve(schedule_lifespan(URL, 'a', idle, every='1d')))"
    ),
    "APScheduler": program("a", APSCHEDULER),
    "Celery": program("celery-beat", CELERY),
    "run": Way("a", ("-m", "incumbent", "run", "a", "--", "sleep", "600")),
    "run --once-per": Way("a", ("-m", "incumbent", "run", "--once-per", "1d", "a", "--", "sleep", "600")),
    "manage.py lead": Way("a", ("-m", "django", "lead", "a", "shell", "-c", "import time; time.sleep(600)")),
    "Ring": node("a", "recipes.Ring(client, 'a', node='a').serve()"),
    "CacheRing": node("a", "enter(recipes.CacheRing(client, 'a', node='a').join())"),
    "Partitions": node("a", "enter(recipes.Partitions(client, 'a', node='a', partitions=1).join())"),
    "PartitionLogs": node("a", "recipes.PartitionLogs(client, 'a', partitions=1, **NODE).serve(print)"),
    "Standby": node(
        "standby/a", "recipes.Standby(client, 'a', machine=Machine(), minimum=1, **NODE).serve()"
    ),
    "ShardedStandby": node(
        "standby/a/0-of-1",
        "recipes.ShardedStandby(client, 'a', nodes='a', shards=1, machine=Machine, minimum=1, **NODE).serve()",
    ),
}


@dataclass
class Run:
    """One way's process, and what was seen of it."""

    way: Way
    url: str
    log: Path
    ttls_s: set[float] = field(default_factory=set)
    tokens: list[int | None] = field(default_factory=list)  # before and after the restart
    output_in_outage: str = ""

    def token(self):
        with incumbent.Client(self.url, guardian=False) as client:
            leader = client.election(self.way.election).leader()
        return leader.token if leader else None


@contextmanager
def started(way, url, directory):
    directory.mkdir()
    (directory / "settings.py").write_text(SETTINGS)
    listen = "{}:{}".format(*free_addresses("a")["a"])
    env = os.environ | {"INCUMBENT_URL": url, "LISTEN": listen, "DJANGO_SETTINGS_MODULE": "settings"}
    with (
        (directory / "log").open("w") as log,
        subprocess.Popen(
            [sys.executable, *way.arguments],
            cwd=directory,
            env=env,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
        ) as process,
    ):
        try:
            yield Run(way, url, directory / "log")
        finally:
            family.kill(process.pid)


def wait_until_leading(run, deadline_s):
    while (token := run.token()) is None:
        assert time.monotonic() < deadline_s, run.log.read_text()
        time.sleep(0.2)
    return token


def watch_outage(runs):
    """Collect what each process writes from now on, until all have reported or the time is up."""
    before = [len(run.log.read_text()) for run in runs]
    deadline_s = time.monotonic() + REPORT_S_MAX
    while time.monotonic() < deadline_s and not all(map(has_reported, runs)):
        time.sleep(0.1)
        for run, length in zip(runs, before, strict=True):
            run.output_in_outage = run.log.read_text()[length:]


def has_reported(run):
    return run.output_in_outage.count(run.way.report) >= (2 if run.way.report == RAISES else 1)


@pytest.fixture(scope="module")
def runs(tmp_path_factory):
    directory = tmp_path_factory.mktemp("ways")
    runs = {}
    with postgres(fsync="off", max_connections="200") as server, ExitStack() as stack:
        deadline_s = time.monotonic() + START_S_MAX
        for number, (name, way) in enumerate(WAYS.items()):
            url = f"{server.url()}?schema=way{number}"
            run = runs[name] = stack.enter_context(started(way, url, directory / str(number)))
            run.tokens.append(wait_until_leading(run, deadline_s))
            sessions = server.ask(f"SELECT ttl_ns FROM way{number}.session")
            run.ttls_s = {ttl_ns / 1e9 for (ttl_ns,) in sessions}
        time.sleep(3)  # an outage in the first moment of a term has a shorter limit
        server.shut_down()
        time.sleep(RESTART_S)
        server.start()
        time.sleep(TTL_S - RESTART_S)  # a lease that wasn't renewed has ended by now
        for run in runs.values():
            run.tokens.append(run.token())
        server.shut_down()
        (directory / "outage").touch()
        watch_outage(runs.values())
    return runs


@pytest.mark.parametrize("name", WAYS)
def test_it_has_a_ttl_of_30_s_keeps_its_term_through_a_restart_and_reports_an_outage(runs, name):
    run = runs[name]
    assert run.ttls_s == {TTL_S}
    before, after = run.tokens
    assert after == before, run.log.read_text()
    assert has_reported(run), run.output_in_outage
    assert "the block ran" not in run.output_in_outage
