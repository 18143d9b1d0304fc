"""The Celery adapter around RedBeat, with real beats and a real Redis."""

import os
import signal

import pytest

from tests.contrib.other_packages import REDBEAT
from tests.contrib.server import SRC, Server
from tests.examples import ROOT, sections
from tests.servers.redis import redis
from tests.surroundings.programs import installed

pytestmark = [pytest.mark.slow, pytest.mark.long]

(SETTINGS,) = sections(ROOT / "docs/frameworks/celery.md")["RedBeat"]
BEAT = ("celery", "--app", "shop", "beat", "--loglevel", "INFO", "--pidfile=")
PROGRAM = """
import os
from celery import Celery

app = Celery("shop", broker="memory://")
app.config_from_object({}, namespace="CELERY")
app.conf.redbeat_redis_url = os.environ["REDIS"]
app.conf.beat_schedule = {name: {"task": name, "schedule": 0.5} for name in os.environ["TASKS"].split()}
"""


@pytest.fixture
def server(tmp_path):
    with redis(tmp_path) as store:
        path = os.pathsep.join(map(str, [SRC, installed(REDBEAT)]))
        yield Server(tmp_path, PYTHONPATH=path, REDIS=store.url().partition("?")[0], TASKS="report")


def test_its_own_lock_is_rejected_with_the_fix(server):
    (server.directory / "shop.py").write_text(
        PROGRAM + SETTINGS.replace("app.conf.redbeat_lock_key = None", "")
    )
    with server.running(*BEAT) as beat:
        assert beat.wait(50) != 0
    assert "set app.conf.redbeat_lock_key = None" in server.log


def test_standby_of_another_version_leaves_the_schedule_alone_until_it_leads(server):
    def wait_for_more(task):
        sent = server.log.count(f"Sending due task {task}")
        server.wait(lambda _: server.log.count(f"Sending due task {task}") > sent + 1)

    (server.directory / "shop.py").write_text(PROGRAM + SETTINGS)
    with server.running(*BEAT, TASKS="report invoice") as leader:
        wait_for_more("invoice")
        with server.running(*BEAT, TASKS="report refund"):
            server.wait(lambda _: "on standby" in server.log)
            wait_for_more("invoice")
            assert "Sending due task refund" not in server.log
            leader.send_signal(signal.SIGKILL)
            wait_for_more("refund")
            wait_for_more("report")
