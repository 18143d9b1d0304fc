"""The guard works for web servers, Celery and Django, whose code doesn't mention it."""

import os
import shutil
import sys

import pytest

from tests.guardian.sidecar.pod import TTL_S, until
from tests.hosts.hosts import gevent_if
from tests.servers.packages import ROOT

pytestmark = [pytest.mark.slow, pytest.mark.long, pytest.mark.linux]

GUARDING = "guarding a session"
LEADING = f"""
import os, sys, threading, time, incumbent

cluster = incumbent.blocking.connect(os.environ["INCUMBENT_URL"], ttl={TTL_S})

def work(term):
    print("leading", flush=True)
    time.sleep(99)

def start(*_, **__):
    threading.Thread(target=lambda: cluster.election("jobs").run(work), daemon=True).start()

if "gevent" in sys.argv:
    post_worker_init = lambda worker: start()
else:
    post_fork = lambda server, worker: start()
app = lambda environ, start_response: []
"""
TASKS = f"""
from celery import Celery
from celery.signals import worker_process_init
from leading import start

app = Celery("tasks", broker="memory://")
app.conf.update(
    beat_scheduler="incumbent.contrib.celery:Scheduler", incumbent_election="jobs", incumbent_ttl={TTL_S}
)
worker_process_init.connect(start)
"""
SHOP = f"""
import asyncio, os
from fastapi import FastAPI
from incumbent.contrib.fastapi import leader_lifespan

url = os.environ["INCUMBENT_URL"]
app = FastAPI(lifespan=leader_lifespan(url, "jobs", lambda term: asyncio.sleep(99), ttl={TTL_S}))
"""
GUNICORN = "gunicorn --bind 127.0.0.1:0 --no-control-socket --workers 2"
HOOK = "--config python:leading leading:app"
SERVERS = {
    "gunicorn": (f"{GUNICORN} {HOOK}", 2),
    "gunicorn-preload": (f"{GUNICORN} --preload {HOOK}", 2),
    "gunicorn-gevent": (f"{GUNICORN} --worker-class gevent {HOOK}", 2),
    "gunicorn-gevent-preload": (f"{GUNICORN} --worker-class gevent --preload {HOOK}", 2),
    "celery-prefork-with-beat": ("celery --app tasks worker --concurrency 2 --beat", 3),
    "celery-beat": ("celery --app tasks beat", 1),
    "fastapi": ("uvicorn --port 0 --workers 2 --timeout-worker-healthcheck 15 shop:app", 2),
}
"""Each command, and the number of its processes that campaign."""


def assert_guarded(pod, guard, container, count):
    """The sessions last while the container runs, and end long before their TTL once it is killed."""
    until(lambda: len(pod.candidates()) == count, lambda: container.output)
    guard.says(GUARDING, times=count)
    pod.stays(pod.candidates())
    container.kill()
    pod.empties(guard)
    guard.says("ended a session", times=count)
    assert "WARNING" not in guard.output


@pytest.mark.parametrize(("command", "count"), SERVERS.values(), ids=SERVERS)
def test_every_process_of_a_server_is_guarded(command, count, pod, tmp_path):
    for name, source in {"leading": LEADING, "tasks": TASKS, "shop": SHOP}.items():
        (tmp_path / f"{name}.py").write_text(source)
    words = command.split()
    path = os.pathsep.join(map(str, [tmp_path, *gevent_if("gevent" if "gevent" in words else None)]))
    guard = pod.guard()
    server = pod.start([sys.executable, "-m", *words], outside=("env", "-C", tmp_path), PYTHONPATH=path)
    assert_guarded(pod, guard, server, count)
    until(lambda: not pod.files(), pod.files)


def test_the_lead_command_of_django_is_guarded(pod, tmp_path):
    project = shutil.copytree(ROOT / "examples/django/shop", tmp_path / "shop")
    command = [sys.executable, project / "manage.py", "lead", f"--ttl={TTL_S}", "jobs", "shell", "-c"]
    guard = pod.guard()
    server = pod.start([*command, "import time; print('LED', flush=True); time.sleep(99)"]).says("LED")
    assert_guarded(pod, guard, server, 1)
    until(lambda: not pod.files(), pod.files)
