"""A Django project's `client`, alone and next to its `cluster`. Each test needs a process with its own settings."""

import pytest

from tests.contrib.server import Server
from tests.examples import ROOT, sections

pytestmark = pytest.mark.slow

START = """
import asyncio, pickle, time, django, pytest, incumbent
from django.db import transaction
from incumbent.contrib.django import client, cluster, lock_until_commit
from incumbent.recipes.blocking import Lock
django.setup()
"""


def run(directory, program, settings=""):
    database = {"ENGINE": "django.db.backends.sqlite3", "NAME": "db"}
    (directory / "settings.py").write_text(f"DATABASES = {{'default': {database}}}\n{settings}")
    (directory / "program.py").write_text(START + program)
    server = Server(directory, DJANGO_SETTINGS_MODULE="settings", INCUMBENT_URL="")
    with server.running("program") as process:
        assert process.wait(40) == 0, server.log
    return server.log


LEASES = """
from celery import Celery
from incumbent.contrib.apscheduler import BackgroundScheduler
from incumbent.contrib.celery import Scheduler

assert isinstance(client, incumbent.Client)
app = Celery("shop", broker="memory://")
exec(GUIDE)
beat, scheduler = Scheduler(pickle.loads(pickle.dumps(app)), schedule_filename="beat"), BackgroundScheduler(client, "jobs")
scheduler.start()
while not (beat._leader.leads and scheduler._leader.leads):
    time.sleep(0.01)
with client.lock("a") as term, transaction.atomic():
    terms = term, lock_until_commit("b", cluster=client), scheduler.term, beat._leader.term
    assert all(TTL / 2 < each.remaining() <= TTL for each in terms)
    assert lock_until_commit("c").remaining() <= RELEASED_TTL
beat.close()
"""


@pytest.mark.parametrize(("settings", "ttls"), [("", (30, 5)), ("INCUMBENT_TTL = '100s'", (100, 100))])
def test_client_has_a_long_ttl_and_the_default_of_lock_until_commit_is_unchanged(tmp_path, settings, ttls):
    (guide,) = sections(ROOT / "docs/frameworks/celery.md")["Django"]
    run(tmp_path, f"GUIDE, TTL, RELEASED_TTL = {(guide, *ttls)}" + LEASES, settings)


GRACE = """
for each in (cluster, client):
    each.election("worker", on_stuck="raise", grace=20)
    with each:
        each.election("worker", on_stuck="raise", grace=20)
        with pytest.raises(incumbent.InvalidInput, match="grace"):
            each.election("worker", on_stuck="raise", grace=30)
"""


def test_grace_is_checked_against_the_ttl_setting_before_the_first_connection(tmp_path):
    run(tmp_path, GRACE, "INCUMBENT_TTL = 100")


NESTED = """
async def block_the_loop(outer, inner):
    held = asyncio.Event()

    async def hold():
        async with Lock(outer, "a"):
            held.set()
            await asyncio.Event().wait()

    task = asyncio.create_task(hold())
    await held.wait()
    with pytest.raises(incumbent.Unsupported, match="would block the event loop"), Lock(inner, "a"):
        pass

for outer, inner in ((cluster, client), (client, cluster)):
    with transaction.atomic():
        term = lock_until_commit("a", cluster=outer)
        assert lock_until_commit("a", cluster=inner, timeout=0).token == term.token
    with Lock(outer, "a") as term:
        with transaction.atomic():
            assert lock_until_commit("a", cluster=inner, timeout=0).token == term.token
        assert Lock(inner, "a").holder().token == term.token
        with pytest.raises(incumbent.InvalidInput, match="held by the caller"), Lock(inner, "a"):
            pass
    assert Lock(inner, "a").holder() is None
    asyncio.run(block_the_loop(outer, inner))
"""


def test_locks_of_client_and_cluster_nest_like_those_of_one_object(tmp_path):
    run(tmp_path, NESTED)


UNDER_TEST = """
from concurrent.futures import ThreadPoolExecutor
from django.test.utils import setup_test_environment

setup_test_environment()
with ThreadPoolExecutor(2) as threads:
    list(threads.map(lambda each: each.guarantees, (client, cluster)))
with client.lock("a") as term:
    assert Lock(cluster, "a").holder().token == term.token
"""


def test_client_and_cluster_share_a_private_engine_under_the_test_runner(tmp_path):
    assert "was deleted" not in run(tmp_path, UNDER_TEST)
    assert not (tmp_path / "db.incumbent").exists()


REDIRECTED = """
import os
from incumbent.client import redirected
with redirected(client, f"local://{os.getcwd()}/other"), client.lock("a") as term:
    assert 50 < term.remaining() <= 100
"""


def test_a_redirected_client_keeps_the_ttl_setting(tmp_path):
    run(tmp_path, REDIRECTED, "INCUMBENT_TTL = 100")
