"""Workers and functions with time limits get a dead holder's lock."""

import os
import select
import signal
import socket
import subprocess
import sys
import time
import urllib.request
from contextlib import contextmanager, suppress

import pytest

from incumbent.demo.election.guardians import GuardianProcesses
from tests.examples import ROOT, blocks
from tests.servers.every import EVERY

pytestmark = [pytest.mark.slow, pytest.mark.linux]

EXPIRY_S = 31
SHOP = """
import os, time, incumbent
from incumbent.recipes import Lock
cluster = incumbent.blocking.connect(os.environ["INCUMBENT_URL"])
def app(environ, start):
    try:
        with Lock(cluster, environ["PATH_INFO"]).hold(timeout=2):
            body = b"held"
    except incumbent.LockTaken:
        body = b"taken"
    except incumbent.RetryLater as error:
        body = b"%f" % error.retry_after
    start("200 OK", [])
    return [body]
if __name__ == "__main__":
    with Lock(cluster, "/order-17"):
        print(flush=True)
        time.sleep(600)
"""
INVOCATIONS = """
import sys, time
class Event(str):
    def __format__(self, _):
        time.sleep(600 * (self == "hang"))
        return "it"
print(flush=True)
for line in sys.stdin:
    try:
        print(handler(Event(line.strip()), None), flush=True)
    except incumbent.RetryLater:
        print("retry later", flush=True)
"""


@pytest.fixture
def environment(request, tmp_path):
    with EVERY[request.param](tmp_path) as url:
        yield os.environ | {"INCUMBENT_URL": url}


@contextmanager
def container(command, **options):
    """At the end, the process is killed together with its children."""
    with subprocess.Popen([sys.executable, *command], **options) as process:
        try:
            yield process
        finally:
            with GuardianProcesses([process.pid]) as children:
                process.kill()
                children.kill()


@pytest.mark.long
@pytest.mark.timeout(240)
@pytest.mark.parametrize("environment", ["postgresql", "mysql", "kubernetes"], indirect=True)
@pytest.mark.parametrize("is_active", [False, True], ids=["idle", "active"])
def test_under_gunicorn_a_dead_container_costs_one_ttl_or_less(environment, tmp_path, is_active):
    (tmp_path / "shop.py").write_text(SHOP)
    options = {"env": environment, "cwd": tmp_path}
    with socket.create_server(("127.0.0.1", 0)) as port:
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

        def get(name):
            with (
                suppress(OSError),
                opener.open(f"http://127.0.0.1:{port.getsockname()[1]}/{name}") as response,
            ):
                return response.read().decode()
            return "failed"

        command = ["-m", "gunicorn", "-b", f"fd://{port.fileno()}", "--no-control-socket", "shop:app"]
        with container(command, pass_fds=[port.fileno()], **options):
            with container(["shop.py"], stdout=subprocess.PIPE, **options) as holder:
                holder.stdout.readline()
            overdue_s = time.monotonic() + EXPIRY_S
            while time.monotonic() < overdue_s:
                assert not is_active or get("order-1") == "held"
                time.sleep(0.5)
            response = get("order-17")
            if response != "held":
                assert float(response) <= (EXPIRY_S * 2 / 3 if is_active else EXPIRY_S)
                time.sleep(float(response))
                response = get("order-17")
    assert response == "held"


@contextmanager
def function(environment, ttl):
    """The manual's function. It only runs during an invocation, and is killed at its time limit."""
    (source,) = [
        each for each in blocks(ROOT / "docs/operations/deployment.md", "python") if "def handler" in each
    ]
    command = ["-c", source.replace("guardian=False", f"guardian=False, ttl={ttl}") + INVOCATIONS]
    with container(
        command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0
    ) as process:
        process.stdout.readline()

        def invoke(event="", limit_s=3):
            process.send_signal(signal.SIGCONT)
            process.stdin.write(f"{event}\n".encode())
            if not select.select([process.stdout], [], [], limit_s)[0]:
                process.kill()
                return "killed"
            result = process.stdout.readline().decode().strip()
            process.send_signal(signal.SIGSTOP)
            return result

        yield invoke


@pytest.mark.long
@pytest.mark.parametrize("environment", ["postgresql", "mysql", "redis"], indirect=True)
@pytest.mark.timeout(120)
def test_a_function_gets_its_lock_after_a_freeze_and_after_a_time_limit(environment):
    ttl, worked = 8, "reported on it"
    with function(environment, ttl) as invoke:
        assert invoke(limit_s=20) == worked
        time.sleep(ttl + 2)
        assert invoke(limit_s=20) == worked
        assert invoke("hang") == "killed"
    results = []
    for _ in range(2):
        time.sleep(ttl + 1)
        with function(environment, ttl) as invoke:
            results.append(invoke(limit_s=5))
    assert results == [worked if environment["INCUMBENT_URL"].startswith("redis") else "retry later", worked]
