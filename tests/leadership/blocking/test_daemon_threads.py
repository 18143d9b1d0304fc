"""A program may end while a daemon thread is in `run`."""

import os

import pytest

import incumbent
from tests.contrib.server import SRC
from tests.engines import programs
from tests.surroundings.programs import PACKAGES, installed

pytestmark = pytest.mark.slow

PROGRAM = """
import contextlib, sys, threading, time, incumbent
client = incumbent.Client(sys.argv[1])
began = threading.Event()

def works(*arguments):
    began.set()
    while True:
        arguments[-1].check()
        time.sleep(0.01)

@contextlib.contextmanager
def service(term):
    began.set()
    yield
    print("stopped")

threading.Thread(target=lambda: {run}, daemon=True).start()
began.wait()
time.sleep(0.1)
"""
RUNS = {
    "between runs": "client.schedule('e', every=0.5).run(lambda *_: began.set())",
    "during a run": "client.schedule('e', every=0.5).run(works)",
    "leader": "client.election('schedule/e').run(works)",
    "service": "client.election('schedule/e').run(service)",
    "candidate": "client.election('taken').run(works, standby=lambda _: began.set())",
}


@pytest.mark.parametrize("form", RUNS)
def test_a_normal_exit_prints_no_traceback_and_leaves_the_election(form, tmp_path):
    with incumbent.Client(tmp_path) as client, client.election("taken").campaign():
        code, output = programs.run(PROGRAM.format(run=RUNS[form]), f"local://{tmp_path}")
        assert code == 0
        assert "Traceback" not in output
        assert ("stopped" in output) == (form == "service")
        assert not client.election("schedule/e").candidates()
        assert len(client.election("taken").candidates()) == 1


@pytest.mark.linux
def test_a_normal_exit_beside_a_greenlet_prints_nothing(tmp_path, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", os.pathsep.join(map(str, [installed(PACKAGES), SRC])))
    program = PROGRAM.replace(
        "threading.Thread(target=lambda: {run}, daemon=True).start()", "gevent.spawn(lambda: {run})"
    )
    patched = "import gevent.monkey; gevent.monkey.patch_all()" + program.format(run=RUNS["between runs"])
    assert programs.run(patched, f"local://{tmp_path}") == (0, "")
