"""Signals and sockets reach COMMAND as if `incumbent run` were not there."""

import os
import signal
import socket
import sys
from pathlib import Path

import pytest

from tests.run.hosts import as_a_service, candidates, hosts_in, until, until_written

pytestmark = pytest.mark.slow

ISOLATED = pytest.param(
    ("--isolate",), marks=pytest.mark.skipif(os.geteuid() != 0, reason="a PID namespace needs root")
)
REPORT_SIGNALS = """
import signal
signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
print(0)
while True:
    print(int(signal.sigwait(signal.valid_signals())))
"""


@pytest.fixture
def hosts(tmp_path):
    with hosts_in(tmp_path) as hosts:
        yield hosts


def start_sleeper(hosts, **more):
    process = hosts.start("sh", "-c", "echo $$ > pid; exec sleep 300", cwd=hosts.directory, **more)
    return process, int(until_written(hosts.path("pid")))


@pytest.mark.parametrize("options", [(), ISOLATED])
def test_signals_are_forwarded(hosts, options):
    """P73."""
    seen, sent = hosts.path("seen"), "0\n"
    with seen.open("w") as out:
        process = hosts.start(
            sys.executable, "-Suc", REPORT_SIGNALS, options=options, stdout=out, process_group=0
        )
    until_written(seen)
    for name in (
        "HUP",
        "INT",
        "QUIT",
        "USR2",
        "WINCH",
        "TTIN",
        "TTOU",
        "TSTP",
        "ALRM",
        "CONT",
        "PWR",
        "RTMIN",
    ):
        number = signal.Signals[f"SIG{name}"]
        process.send_signal(number)
        sent += f"{number:d}\n"
        until(lambda sent=sent: seen.read_text() == sent, f"{name} arrives once")


def test_supervisor_is_suspended_and_continued_with_its_program(hosts):
    process, pid = start_sleeper(
        hosts,
        options=("--ttl", "60"),
        process_group=0,
        preexec_fn=lambda: signal.signal(signal.SIGTSTP, signal.SIG_DFL),
    )

    def suspended():
        return ["(stopped)" in Path(f"/proc/{each}/status").read_text() for each in (process.pid, pid)]

    process.send_signal(signal.SIGTSTP)
    until(lambda: all(suspended()), "both are suspended")
    process.send_signal(signal.SIGCONT)
    until(lambda: not any(suspended()), "both continue")


def test_standby_survives_reload_signals_and_does_not_deliver_them_later(hosts):
    leader, _ = start_sleeper(hosts)
    standby = hosts.start("sh", "-c", "exit 3", preexec_fn=as_a_service)
    until(lambda: candidates(hosts) == 2, "it waits")
    for number in (signal.SIGHUP, signal.SIGUSR1):
        os.killpg(standby.pid, number)
    status = Path(f"/proc/{standby.pid}/status")
    until(lambda: f"ShdPnd:\t{0:016}" in status.read_text(), "it has received them")
    leader.terminate()
    assert standby.wait(30) == 3


@pytest.mark.parametrize("name", ["INT", "QUIT"])
def test_stop_signal_of_a_container_does_not_restart_the_program(hosts, name):
    script = f"trap 'exit 4' {name}; echo > {hosts.path('on')}; while :; do sleep 0.1; done"
    process = hosts.start("sh", "-c", script, options=("--restart",), preexec_fn=as_a_service)
    until_written(hosts.path("on"))
    process.send_signal(signal.Signals[f"SIG{name}"])
    assert process.wait(30) == 4


def test_socket_activation(hosts):
    program = (
        "import os, socket\n"
        "assert (os.environ['LISTEN_PID'], os.environ['LISTEN_FDS']) == (str(os.getpid()), '1')\n"
        "socket.socket(fileno=3).accept()[0].send(b'hello')"
    )
    hosts.before = ("sh", "-c", 'LISTEN_PID=$$ LISTEN_FDS=1 exec "$@" 3<&0 </dev/null', "sh")
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        socket.create_connection(server.getsockname(), 30) as client,
    ):
        assert hosts.run(sys.executable, "-Sc", program, stdin=server)[0] == 0
        assert client.recv(5) == b"hello"
