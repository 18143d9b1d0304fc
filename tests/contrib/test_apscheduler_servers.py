"""The APScheduler adapter in real processes: forks, and the guide's programs in their web servers."""

import os
import re
import signal
import subprocess
import sys

import pytest

from tests.contrib.other_packages import FLASK
from tests.contrib.server import SRC, UVICORN, Server
from tests.examples import ROOT, sections
from tests.servers.redis import redis
from tests.surroundings.programs import PACKAGES, installed

pytestmark = pytest.mark.slow
GUIDE = sections(ROOT / "docs/frameworks/apscheduler.md")


def run_until_logged(server, kind, *lines):
    with server.running("forking_jobs", kind):
        server.wait(lambda _: all(line in server.log for line in lines))
    assert "Traceback" not in server.log


def test_forked_worker_uses_the_store_and_takes_over(tmp_path):
    lines = "the worker's job ran in the parent", "the last job ran in the worker", "the worker has shut down"
    run_until_logged(Server(tmp_path), "worker", *lines)


def test_child_of_multiprocessing_uses_the_store_and_does_not_campaign(tmp_path):
    run_until_logged(
        Server(tmp_path), "helper", "the helper's job ran in the parent", "the helper has 1 thread"
    )


def test_old_apscheduler_is_rejected_with_the_required_version(tmp_path):
    (tmp_path / "APScheduler-3.10.4.dist-info").mkdir()
    (tmp_path / "APScheduler-3.10.4.dist-info/METADATA").write_text("Name: APScheduler\nVersion: 3.10.4\n")
    (tmp_path / "apscheduler.py").touch()  # the message must come before any failing import
    command = [sys.executable, "-c", "import incumbent.contrib.apscheduler"]
    errors = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False).stderr
    assert "requires APScheduler 3.11 or a later 3.x, but 3.10.4 is installed" in errors


def check_failover(server, section, command):
    """One process of the server sends, and another continues when that one is killed."""
    (program,) = GUIDE[section]
    program = program.replace(".token, flush", '.token, "in", os.getpid(), flush')
    (server.directory / "shop.py").write_text(program)

    def runs():
        return re.findall(r"sending, with token (\d+) in (\d+)\n", server.log)

    with server.running(*command.split(), "shop:app"):
        server.wait(lambda _: len(runs()) > 2)
        ((_, pid),) = set(runs())
        os.kill(int(pid), signal.SIGKILL)
        server.wait(lambda _: sum(run[1] != pid for run in runs()) > 1)
    tokens = [int(token) for token, _ in runs()]
    assert tokens == sorted(tokens)


@pytest.mark.long
def test_fastapi_recipe(tmp_path):
    check_failover(Server(tmp_path), "FastAPI and asyncio", UVICORN)


@pytest.mark.long
@pytest.mark.parametrize("option", ["", "--preload"])
def test_flask_recipe(tmp_path, option):
    server = Server(tmp_path, PYTHONPATH=os.pathsep.join(map(str, [SRC, installed(FLASK)])))
    check_failover(server, "Flask and Django", f"gunicorn --workers 2 --bind 127.0.0.1:0 {option}")


PRELOADED = """
import atexit, logging, os, time
passes = []

@atexit.register  # the last handler to run
def report(master=os.getpid(), sleep=time.sleep):
    if os.getpid() != master:
        passes.clear()
        sleep(3)
        print(f"{len(passes)} passes during the exit", flush=True)

from incumbent.contrib.apscheduler import BackgroundScheduler

class Counting(BackgroundScheduler):
    def _process_jobs(self):
        passes.append(None)
        return super()._process_jobs()

logging.basicConfig(level=logging.INFO)
scheduler = Counting(os.environ["INCUMBENT_URL"], "jobs")
scheduler.add_jobstore("sqlalchemy", url="sqlite:///jobs.db")
scheduler.add_job(print, "interval", seconds=1, id="job")
scheduler.start()
def app(environ, start_response): ...
"""


@pytest.mark.long
def test_preloaded_gevent_workers_exit_without_a_crash(tmp_path):
    (tmp_path / "web.py").write_text(PRELOADED)
    command = "gunicorn --workers 2 --worker-class gevent --preload --bind 127.0.0.1:0 web:app"
    with redis(tmp_path) as engine:
        path = os.pathsep.join(map(str, [SRC, installed(PACKAGES)]))
        server = Server(tmp_path, PYTHONPATH=path, INCUMBENT_URL=engine.url())
        with server.running(*command.split()) as process:
            server.wait(
                lambda _: server.log.count("on standby") == 2 and server.log.count("successfully") > 3
            )
            process.terminate()
            assert process.wait(30) == 0
    assert "SIGSEGV" not in server.log
    # The crash needs the thread to wake up at a bad moment, so also check that it no longer wakes up at all.
    assert re.findall(r"(\d+) passes during the exit", server.log) == ["0", "0"]
