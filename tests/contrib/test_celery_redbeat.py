"""The Celery adapter around RedBeat, with real beats and a real Redis."""

import os
import signal
import time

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
every_s = float(os.environ.get("EVERY_S", 0.5))
app.conf.beat_schedule = {name: {"task": name, "schedule": every_s} for name in os.environ["TASKS"].split()}
"""
PAUSING = """
import signal
from redbeat import RedBeatScheduler

class Pausing(RedBeatScheduler):
    def reserve(self, entry):
        if os.environ.pop("PAUSE", None):
            print("pausing", flush=True)
            os.kill(os.getpid(), signal.SIGSTOP)
        return super().reserve(entry)

app.conf.update(incumbent_scheduler=Pausing, incumbent_ttl=2)
"""
READ_ONLY = """
from redbeat import RedBeatScheduler
from redis import ReadOnlyError

class ReadOnly(RedBeatScheduler):
    def reserve(self, entry):
        raise ReadOnlyError

app.conf.incumbent_scheduler = ReadOnly
"""


@pytest.fixture
def store(tmp_path):
    with redis(tmp_path) as store:
        yield store


@pytest.fixture
def server(tmp_path, store):
    (tmp_path / "shop.py").write_text(PROGRAM + SETTINGS)
    path = os.pathsep.join(map(str, [SRC, installed(REDBEAT)]))
    return Server(tmp_path, PYTHONPATH=path, REDIS=store.url().partition("?")[0], TASKS="report")


def sent(server, task="report"):
    return server.log.count(f"Sending due task {task}")


def wait_for_more(server, task="report"):
    before = sent(server, task)
    server.wait(lambda _: sent(server, task) > before + 1)


def test_its_own_lock_is_turned_off_with_a_warning_and_failover_works(server):
    (server.directory / "shop.py").write_text(
        PROGRAM + SETTINGS.replace("app.conf.redbeat_lock_key = None", "")
    )
    with server.running(*BEAT) as beat:
        wait_for_more(server)
        with server.running(*BEAT):
            server.wait(lambda _: "on standby" in server.log)
            beat.kill()
            wait_for_more(server)
    assert "set app.conf.redbeat_lock_key = None" in server.log


def test_standby_of_another_version_leaves_the_schedule_alone_until_it_leads(server):
    with server.running(*BEAT, TASKS="report invoice") as leader:
        wait_for_more(server, "invoice")
        with server.running(*BEAT, TASKS="report refund"):
            server.wait(lambda _: "on standby" in server.log)
            wait_for_more(server, "invoice")
            assert "Sending due task refund" not in server.log
            leader.send_signal(signal.SIGKILL)
            wait_for_more(server, "refund")
            wait_for_more(server, "report")


def test_leader_that_is_paused_while_saving_a_run_leaves_it_to_its_successor(server):
    (server.directory / "shop.py").write_text(PROGRAM + SETTINGS + PAUSING)
    with server.running(*BEAT, EVERY_S="12", PAUSE="1") as paused:
        server.wait(lambda _: "this process is the leader" in server.log)
        with server.running(*BEAT, EVERY_S="12"):
            server.wait(lambda _: "pausing" in server.log and "may be lost" in server.log)
            time.sleep(1)
            assert sent(server) == 0
            paused.send_signal(signal.SIGCONT)
            server.wait(lambda _: "is due again" in server.log)
            server.wait(lambda _: sent(server), 6)  # sooner than another period
            time.sleep(1)
            assert sent(server) == 1


def test_recorded_run_is_sent_although_redis_does_not_save_it(server):
    (server.directory / "shop.py").write_text(PROGRAM + SETTINGS + READ_ONLY)
    with server.running(*BEAT):
        wait_for_more(server)
    assert "the schedule's store failed" in server.log


def test_beats_survive_an_outage_of_its_redis(server, store):
    with server.running(*BEAT) as one, server.running(*BEAT) as two:
        server.wait(lambda _: "on standby" in server.log and sent(server))
        store.kill()
        server.wait(lambda _: server.log.count("resigning: the schedule's store failed") >= 2)
        store.start()
        wait_for_more(server)
        assert (one.poll(), two.poll()) == (None, None)


def test_schedule_that_redis_has_lost_is_written_again(server, store):
    with server.running(*BEAT):
        wait_for_more(server)
        store.ask("FLUSHALL")
        wait_for_more(server)
    assert server.log.count("Redis has lost RedBeat's schedule") == 1


def test_new_task_that_became_due_on_a_standby_is_sent_when_it_leads(server):
    with server.running(*BEAT) as old:
        wait_for_more(server)
        with server.running(*BEAT, TASKS="refund", EVERY_S="8"):
            server.wait(lambda _: "on standby" in server.log)
            time.sleep(8)
            old.terminate()
            server.wait(lambda _: server.log.count("this process is the leader") == 2)
            server.wait(lambda _: sent(server, "refund"), 6)  # sooner than another period
