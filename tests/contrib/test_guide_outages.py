"""A job in each guide's application survives the database restart that its guide promises, and then a deployment."""

import re
import time
from contextlib import ExitStack

import pytest

from tests.contrib.server import Server
from tests.examples import ROOT, blocks, programs
from tests.servers.postgres import PRIMARY, USER, postgres
from tests.servers.redis import redis

GUIDES = ROOT / "docs/frameworks"
TTL_S = 30
JOB = """
import os, time

def job(term):
    print(f"job started in {os.getpid()}\\n", end="", flush=True)
    while not os.path.exists("finish"):
        time.sleep(0.05)
    term.check()
    print(f"job finished in {os.getpid()}\\n", end="", flush=True)
"""
COMMAND = """
import signal, time
from django.core.management.base import BaseCommand
from incumbent.contrib.django import client
from job import job

class Command(BaseCommand):
    def handle(self, **options):
        signal.signal(signal.SIGTERM, lambda *_: None)
        with client.lock("orders") as term:
            job(term)
"""


def changed(text, *changes):
    for old, new in changes:
        assert old in text
        text = text.replace(old, new)
    return text


def fastapi(directory, database, stack):
    (program,) = programs(GUIDES / "fastapi.md")
    work = ('print("cleaning up, with token", term.token, flush=True)', "await asyncio.to_thread(job, term)")
    (directory / "shop.py").write_text("import asyncio\nfrom job import job\n" + changed(program.text, work))
    return Server(directory, INCUMBENT_URL=database.url()), ["uvicorn", "--port=0", "shop:app"]


def celery(directory, database, stack):
    (program,) = programs(GUIDES / "celery.md")
    text = changed(
        program.text,
        ("local:///tmp/beats", database.url()),
        ("redis://127.0.0.1:6390", stack.enter_context(redis(directory, persistent=False)).url()),
        ('print("reporting", flush=True)', "job(held_term())"),
    )
    (directory / "tasks.py").write_text(
        "from incumbent.recipes import held_term\nfrom job import job\n" + text
    )
    command = ["celery", "--app=tasks", "worker", "-B", "--concurrency=1"]
    return Server(directory, C_FORCE_ROOT="1"), command


def django(directory, database, stack):
    host, port = database.addresses[PRIMARY]
    default = {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres", "USER": USER}
    settings = next(programs(GUIDES / "django.md")).text + "INSTALLED_APPS += ['orders']\n"
    settings += f"DATABASES = {{'default': {default | {'HOST': host, 'PORT': port}}}}"
    (directory / "settings.py").write_text(settings)
    (commands := directory / "orders/management/commands").mkdir(parents=True)
    (commands / "process_orders.py").write_text(COMMAND)
    words = blocks(GUIDES / "django.md", "sh")[0].removeprefix("python manage.py ").split()
    return Server(directory, INCUMBENT_URL="", DJANGO_SETTINGS_MODULE="settings"), ["django", *words]


@pytest.mark.long
@pytest.mark.timeout(180)
@pytest.mark.parametrize(("application", "restart_s"), [(fastapi, 20), (celery, 20), (django, 14)])
def test_job_finishes_alone_after_a_database_restart_and_a_deployment(application, restart_s, tmp_path):
    (tmp_path / "job.py").write_text(JOB)
    with postgres(fsync="off") as database, ExitStack() as stack:
        server, command = application(tmp_path, database, stack)

        def events():
            return re.findall(r"job (\w+) in (\d+)", server.log)

        old = stack.enter_context(server.running(*command))
        server.wait(lambda _: events())
        time.sleep(3)  # an outage in the first moment of a term has a shorter limit
        began_s = time.monotonic()
        database.shut_down()
        stack.enter_context(server.running(*command))
        time.sleep(began_s + restart_s - time.monotonic())
        database.start()
        time.sleep(max(0, began_s + TTL_S + 2 - time.monotonic()))
        old.terminate()
        time.sleep(2)
        (tmp_path / "finish").touch()
        old.wait(30)
        server.wait(lambda _: len(events()) >= 3)
    first, second, third, *_ = events()
    assert (first[0], second) == ("started", ("finished", first[1])), server.log
    assert third[1] != first[1]
