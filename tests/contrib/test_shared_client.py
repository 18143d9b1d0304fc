"""APScheduler and Celery beat on the application's `Client`."""

import pickle
import threading
from contextlib import suppress
from pathlib import Path

import pytest
from celery import Celery

import incumbent
from incumbent.contrib import celery
from incumbent.contrib.apscheduler import AsyncIOScheduler, BackgroundScheduler, BlockingScheduler
from incumbent.leadership.blocking.connection import open_connections
from tests.contrib.differential import until
from tests.contrib.server import Server
from tests.servers.postgres import PRIMARY, USER, postgres
from tests.servers.redis import redis


def start_scheduler(where, **options):
    scheduler = BackgroundScheduler(where, "jobs", **options)
    scheduler.start()
    return scheduler._leader, scheduler.shutdown


def start_beat(where, **options):
    app = Celery("shop", broker="memory://", set_as_current=False)
    app.conf.update(
        incumbent_url=where, incumbent_election="jobs", incumbent_scheduler="celery.beat:Scheduler"
    )
    app.conf.update({f"incumbent_{name}": value for name, value in options.items()})
    beat = celery.Scheduler(pickle.loads(pickle.dumps(app)))  # as for `worker -B` without a fork
    return beat._leader, beat.close


both = pytest.mark.parametrize("start", [start_scheduler, start_beat])


@pytest.fixture
def client(tmp_path):
    with incumbent.Client(tmp_path / "engine", ttl=100) as client:
        yield client


@both
def test_scheduler_shares_the_connection_and_leaves_it_open(start, client):
    with client.lock("order") as held:
        before = set(open_connections())
        leader, stop = start(client)
        until(lambda: leader.leads)
        assert set(open_connections()) <= before
        stop()
        assert client.election("jobs").candidates() == ()
        assert held.is_valid
    leader, stop = start(client)
    until(lambda: leader.leads)
    stop()


@both
@pytest.mark.parametrize(
    ("is_url", "options", "ttl_s"),
    [(False, {}, 100), (False, {"ttl": "200s"}, 200), (False, {"ttl": 5.0}, 5), (True, {}, 30)],
)
def test_ttl_is_the_clients_unless_one_is_passed(start, client, tmp_path, is_url, options, ttl_s):
    leader, stop = start(tmp_path / "engine" if is_url else client, **options)
    until(lambda: leader.leads)
    assert ttl_s / 4 < leader.term.remaining() <= ttl_s
    assert leader.failover_s == pytest.approx(2 * ttl_s + 3, abs=1)
    stop()


@pytest.mark.parametrize("kind", [AsyncIOScheduler, BackgroundScheduler, BlockingScheduler])
def test_constructor_checks_the_ttl_without_connecting(kind, tmp_path):
    client = incumbent.Client(tmp_path / "engine")
    kind(client, "jobs")
    with pytest.raises(incumbent.InvalidInput, match="ttl"):
        kind(client, "jobs", ttl=0)
    assert not (tmp_path / "engine").exists()


def test_scheduler_counts_the_running_job_of_an_earlier_one_on_the_same_client(client):
    started, finish = threading.Event(), threading.Event()
    old = BackgroundScheduler(client, "jobs", handover_timeout=0)
    old.add_job(lambda: (started.set(), finish.wait(30)), id="report", misfire_grace_time=None)
    old.start()
    assert started.wait(30)
    old.shutdown(wait=False)
    leader, stop = start_scheduler(client)
    until(lambda: leader.leads)
    running = leader.running_elsewhere("report")
    finish.set()
    until(lambda: not leader.running_elsewhere("report"))
    stop()
    assert running == 1


def test_closing_the_client_first_ends_the_term_and_is_logged(client, caplog):
    leader, stop = start_scheduler(client)
    until(lambda: leader.leads)
    client.close()
    assert not leader.leads
    until(lambda: "cannot run jobs" in caplog.text and "closed" in caplog.text)
    stop()
    assert not leader._thread.is_alive()


@pytest.mark.slow
@both
def test_wrong_password_fails_the_start(start, tmp_path):
    with redis(tmp_path) as server:
        client = incumbent.Client(server.url().replace("redis://", "redis://nobody:wrong@"))
        with pytest.raises(incumbent.NotAllowed):
            start(client)
        client.close()


JOBS = """
import os, time
from incumbent.contrib.apscheduler import BackgroundScheduler

def job(name):
    with client.lock(name):
        print(f"{name} runs in {os.getpid()}\\n", end="", flush=True)
        time.sleep(600)

def schedule(*names):
    for name in names:
        scheduler = BackgroundScheduler(client, name)
        scheduler.add_job(job, args=[name], misfire_grace_time=None)
        scheduler.start()
"""
CLIENT = 'import incumbent, os\nclient = incumbent.Client(os.environ["INCUMBENT_URL"])\n'
BEAT = """
from celery import Celery
app = Celery("shop", broker="memory://")
app.conf.update(beat_scheduler="incumbent.contrib.celery:Scheduler", incumbent_url=client)
"""
WORKERS = {
    "apscheduler": CLIENT + JOBS + "schedule('a', 'b', 'c')\ntime.sleep(600)",
    "celery": CLIENT + JOBS + BEAT + "schedule('a', 'b', 'c')\napp.Beat(loglevel='INFO').run()",
    "django": "from incumbent.contrib.django import client, lock_until_commit\nfrom django.db import transaction"
    + JOBS
    + """
with transaction.atomic():
    lock_until_commit("account")
    schedule('a', 'b', 'c')
    time.sleep(600)
""",
}


def guardians_of(pid):
    found = set()
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            is_child = f"PPid:\t{pid}\n" in (process / "status").read_text()
            if is_child and b"guardian" in (process / "cmdline").read_bytes():
                found.add(process.name)
    return found


@pytest.mark.slow
@pytest.mark.linux
@pytest.mark.parametrize("name", WORKERS)
def test_worker_with_several_jobs_and_locks_has_three_connections_and_one_guardian(name, tmp_path):
    (tmp_path / "worker.py").write_text(WORKERS[name])
    query = "select count(*) from pg_stat_activity where application_name = 'incumbent'"
    with postgres(fsync="off") as database:
        host, port = database.addresses[PRIMARY]
        default = {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres", "USER": USER}
        default |= {"HOST": host, "PORT": port}
        (tmp_path / "settings.py").write_text(f"DATABASES = {{'default': {default}}}")
        django = {"DJANGO_SETTINGS_MODULE": "settings", "INCUMBENT_URL": ""}
        server = Server(tmp_path, **(django if name == "django" else {"INCUMBENT_URL": database.url()}))
        with server.running("worker") as process:
            server.wait(lambda _: server.log.count("runs in") == 3)
            if name == "celery":
                server.wait(lambda _: "celery-beat: this process is the leader" in server.log)
            # A burst can open further connections, which are closed when they are idle.
            server.wait(lambda _: database.ask(query)[0][0] <= 3 and len(guardians_of(process.pid)))
            assert database.ask(query)[0][0] > 0
            assert len(guardians_of(process.pid)) == 1


FORKING = """
import os, threading, time
from incumbent.contrib.apscheduler import BackgroundScheduler

def tick():
    print("tick in", role, flush=True)
    if role == "parent":
        ticked.set()

ticked = threading.Event()
scheduler = BackgroundScheduler(client, "jobs")
scheduler.add_job(tick, "interval", seconds=2, id="tick")
role = "parent"
with client.lock("order"):
    scheduler.start()
    if os.fork() == 0:
        role = "child"
        time.sleep(600)
    while len(client.election("jobs").candidates()) < 2:
        time.sleep(0.05)
    # Exit between two ticks. Python rejects a job that is due during the exit, which is logged.
    ticked.clear()
    ticked.wait()
"""


@pytest.mark.slow
def test_forked_child_takes_over_when_its_parent_exits_without_a_shutdown(tmp_path):
    (tmp_path / "worker.py").write_text(CLIENT + FORKING)
    server = Server(tmp_path)
    with server.running("worker") as parent:
        assert parent.wait(30) == 0
        server.wait(lambda _: "tick in child" in server.log)
    assert "tick in parent" in server.log
    assert "tick in parent" not in server.log.partition("tick in child")[2]
    assert "Traceback" not in server.log
    assert "cannot run jobs" not in server.log


EMBEDDED = """
with client.lock("start-up"):  # so that the beat and the pool are forked from a connected process
    app.conf.beat_schedule = {"report": {"task": "shop.report", "schedule": 0.2}}

@app.task
@client.locked("report", if_taken="skip")
def report():
    print("reporting", flush=True)
"""


@pytest.mark.slow
@pytest.mark.timeout(120)
def test_beat_inside_a_connected_worker_sends_tasks_and_leaves_at_shutdown(tmp_path):
    with redis(tmp_path, persistent=False) as broker:
        beat = BEAT.replace("memory://", broker.url().partition("?")[0])
        (tmp_path / "shop.py").write_text(CLIENT + beat + EMBEDDED)
        server = Server(tmp_path, INCUMBENT_URL=broker.url(), C_FORCE_ROOT="1")
        with server.running("celery", "--app=shop", "worker", "-B", "--concurrency=1") as worker:
            server.wait(lambda _: server.log.count("reporting") > 2)
            worker.terminate()
            # Celery's pool can wait 30 s for its parent to read the result of a task that ends just now.
            assert worker.wait(60) == 0
            with incumbent.Client(broker.url()) as client:
                until(lambda: client.election("celery-beat").candidates() == ())
    assert "Traceback" not in server.log
