"""A host whose helpers or engine are missing recovers, or says why it cannot run the program."""

import os
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path

import pytest

from incumbent.run.tree import children
from tests.run.hosts import candidates, environment, hosts_in, until, until_written, watchdog_of
from tests.servers.postgres import postgres
from tests.servers.redis import redis

pytestmark = pytest.mark.slow


@pytest.fixture
def hosts(tmp_path):
    with hosts_in(tmp_path) as hosts:
        yield hosts


@pytest.fixture
def closed_port():
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield reserved.getsockname()[1]


def start_standby(hosts, *command, options=()):
    leader = hosts.start("sh", "-c", f"echo > {hosts.path('on')}; exec sleep 300")
    until_written(hosts.path("on"))
    standby = hosts.start(*command, options=options, stderr=subprocess.PIPE)
    until(lambda: candidates(hosts) == 2, "it waits")
    return leader, standby


def test_killed_watchdogs_of_a_standby_are_replaced(hosts):
    checked = hosts.path("checked")
    script = f"until [ -e {checked} ]; do sleep 0.1; done; exit 3"
    leader, standby = start_standby(
        hosts, "sh", "-c", script, options=("--health", f"touch {checked}", "--ttl", "12")
    )
    for _ in ("COMMAND", "health"):
        watchdog = watchdog_of(standby.pid)
        os.kill(watchdog, signal.SIGKILL)
        until(lambda pid=watchdog: not Path(f"/proc/{pid}").exists(), "the watchdog is gone")
    leader.terminate()
    assert standby.communicate(timeout=30)[1].count(b"starting another") == 2
    assert standby.returncode == 3


def test_killed_preforked_process_is_replaced(hosts):
    leader, standby = start_standby(hosts, "sh", "-c", "exit 3")
    watchdog = watchdog_of(standby.pid)
    os.kill(children(watchdog)[0], signal.SIGKILL)
    until(lambda: not Path(f"/proc/{watchdog}").exists(), "the watchdog is gone")
    leader.terminate()
    standby.communicate(timeout=30)
    assert standby.returncode == 3


@pytest.mark.parametrize(
    ("site", "message"),
    [
        (
            "def fail(*_): raise OSError(38, 'Function not implemented')\nos.pidfd_open = fail",
            "needs Linux 5.3",
        ),
        ("if 'incumbent.run.watchdog' in sys.orig_argv: os._exit(1)", "watchdog process exited"),
    ],
    ids=["old kernel", "crash"],
)
def test_host_without_a_watchdog_never_campaigns(hosts, site, message):
    hosts.path("sitecustomize.py").write_text(f"import os, sys\n{site}\n")
    path = os.pathsep.join(filter(None, [str(hosts.directory), os.environ.get("PYTHONPATH")]))
    code, _, errors = hosts.run("true", env=environment(PYTHONPATH=path))
    assert (code, errors.count("\n")) == (125, 1)
    assert message in errors
    assert not hosts.path("elections").exists()


def test_service_is_ready_while_its_engine_is_down(hosts, closed_port):
    hosts.url = f"redis://127.0.0.1:{closed_port}?accept=advisory"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(str(hosts.path("notify")))
        manager.settimeout(30)
        hosts.start("true", options=("--restart",), env=environment(NOTIFY_SOCKET=str(hosts.path("notify"))))
        assert manager.recv(4096) == b"READY=1\nSTATUS=waiting for the engine"


@pytest.mark.long
@pytest.mark.timing
def test_timed_out_wait_reports_the_engines_error(hosts):
    """Whether the engine failed during the wait or before it."""
    options = ("--wait", "10", "--quiet", "--restart")
    with redis(hosts.directory) as server:
        hosts.url = f"{server.url()}?accept=advisory"
        leader, waiting = start_standby(hosts, "true", options=options)
        server.kill()
        connecting = hosts.start("true", options=options, stderr=subprocess.PIPE)
        for process in (waiting, connecting):
            errors = process.communicate(timeout=60)[1].decode()
            assert process.returncode == 125
            assert "not elected within 10 s: EngineUnavailable: " in errors
        leader.terminate()  # after a kill, its guardian would try to reach the server for a minute
        leader.wait(60)


@pytest.mark.long
@pytest.mark.timing
def test_short_wait_outlasts_a_dead_holder_on_postgresql(hosts):
    holder = (
        "import os, sys, incumbent\n"
        "with incumbent.blocking.connect(sys.argv[1], ttl=6, guardian=False) as cluster:\n"
        "    with cluster.election('e', fenced=True).campaign():\n"
        "        os._exit(0)"
    )
    with postgres() as server:
        hosts.url = server.url()
        subprocess.run([sys.executable, "-c", holder, hosts.url], check=True)
        time.sleep(6.5)
        assert hosts.run("echo", "ran", options=("--wait", "6"))[:2] == (0, "ran\n")
