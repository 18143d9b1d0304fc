"""examples/huey_schedule.py sends a minute's task once, even if the leader dies in that minute."""

import os
from contextlib import ExitStack

import pytest

import incumbent
from tests.contrib.server import PROGRAMS, SRC, Server
from tests.examples import ROOT
from tests.surroundings.programs import installed

HUEY = ("huey==3.6.3",)
TASKS = """
import time
from history import note
from huey import SqliteHuey, crontab

huey = SqliteHuey(filename="huey.db")

@huey.periodic_task(crontab(minute="*"))
def report():
    note("report", detail=int(time.time() // 60))
"""
FAILING = """
@huey.periodic_task(crontab(minute="*"))
def invoice():
    pass

def refuse(task):
    note(task.name)
    raise ConnectionError("the queue is down")

huey.enqueue = refuse
"""
RECIPE = (ROOT / "examples/huey_schedule.py").read_text()


@pytest.mark.long
def test_failed_enqueue_is_logged_and_the_schedule_continues(tmp_path):
    (tmp_path / "periodic.py").write_text(RECIPE.replace('"1m"', '"1s"'))
    (tmp_path / "tasks.py").write_text(TASKS + FAILING)
    server = Server(tmp_path, PYTHONPATH=os.pathsep.join(map(str, [PROGRAMS, SRC, installed(HUEY)])))
    with server.running("periodic"):
        server.wait(lambda history: len(history) >= 4)
    assert "Could not enqueue report" in server.log
    assert "Could not enqueue invoice" in server.log


@pytest.mark.long
@pytest.mark.timeout(240)
def test_failover_neither_repeats_nor_skips_a_minute(tmp_path):
    (tmp_path / "periodic.py").write_text(RECIPE)
    (tmp_path / "tasks.py").write_text(TASKS)
    server = Server(tmp_path, PYTHONPATH=os.pathsep.join(map(str, [PROGRAMS, SRC, installed(HUEY)])))
    with ExitStack() as stack:
        election = stack.enter_context(incumbent.blocking.connect(server.url)).election("schedule/huey")
        leader = stack.enter_context(server.running("periodic"))
        server.wait(lambda _: election.leader())
        stack.enter_context(server.running("periodic"))
        stack.enter_context(
            server.running("huey.bin.huey_consumer", "tasks.huey", "--no-periodic", "-m", "1")
        )
        server.wait(lambda history: history, 90)
        leader.kill()
        first, second = server.wait(lambda history: len(history) == 2, 90)
    assert int(second.detail) == int(first.detail) + 1
