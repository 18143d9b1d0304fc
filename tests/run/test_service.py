"""`incumbent run` as a service: restarts, standby, health, pages, and what systemd hears."""

import os
import signal
import socket
import subprocess
import sys
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from incumbent.run.restarts import PAUSE_S_MAX, QUICK_MAX, STEADY_S, Restarts
from tests.net.ports import free_addresses
from tests.run.hosts import (
    Hosts,
    beat,
    candidates,
    environment,
    hosts_in,
    is_alive,
    tokens,
    until,
    until_written,
    watchdog_of,
)


@pytest.fixture
def hosts(tmp_path: Path) -> Iterator[Hosts]:
    with hosts_in(tmp_path) as hosts:
        yield hosts


def test_pauses_before_a_restart_grow_and_end() -> None:
    restarts = Restarts()
    pauses = [restarts.pause_s(0.1) for _ in range(QUICK_MAX)]
    assert pauses == [1, 2, 4, 8, 16]
    assert restarts.pause_s(STEADY_S) == 1  # it had worked
    for _ in range(QUICK_MAX - 1):
        pause_s = restarts.pause_s(0.1)
        assert pause_s is not None
        assert pause_s <= PAUSE_S_MAX
    assert restarts.pause_s(0.1) is None  # another host may do better


@pytest.mark.slow
def test_a_command_that_ends_starts_again_until_this_process_is_stopped(hosts: Hosts) -> None:
    """P74: with the present token, also after a loss."""
    ran, daemon = hosts.path("ran"), hosts.path("daemon")
    script = (
        f'echo "$INCUMBENT_TOKEN" >> {ran}\n'
        f'[ "$(wc -l < {ran})" = 1 ] && (trap "" TERM; setsid sleep 300 & echo $! > {daemon}) && exit\n'
        f"kill -0 $(cat {daemon}) && echo 'the first one left a process' >> {ran}\n"
        "sleep 300"
    )
    process = hosts.start("sh", "-c", script, options=("--restart", "--stop-grace", "0.2"))
    until(lambda: ran.exists() and len(ran.read_text().split()) == 2, "it ran twice")
    call = [sys.executable, "-m", "incumbent", "resign", hosts.url, "e"]
    subprocess.run(call, check=True, capture_output=True)
    until(lambda: len(ran.read_text().split()) == 3, "it leads again")
    first, second, third = map(int, ran.read_text().split())
    assert first == second < third
    process.terminate()
    assert process.wait(30) == 143


@pytest.mark.slow
def test_a_standby_runs_while_its_host_waits_and_is_dead_before_the_command(hosts: Hosts) -> None:
    """It ignores SIGTERM, and the command fails if it still finds it."""
    on, pid, ran = hosts.path("on"), hosts.path("pid"), hosts.path("ran")
    leader = hosts.start("sh", "-c", f"echo on > {on}; sleep 300")
    until_written(on)
    standby = f"trap '' TERM; echo $$ > {pid}; while :; do sleep 1; done"
    process = hosts.start(
        "sh", "-c", f"kill -0 $(cat {pid}) 2>/dev/null || echo alone > {ran}", options=("--standby", standby)
    )
    until_written(pid)
    assert not ran.exists()
    leader.terminate()
    assert process.wait(30) == 0
    assert ran.read_text() == "alone\n"


@pytest.mark.slow
def test_leadership_ends_when_the_health_command_fails(hosts: Hosts) -> None:
    """First during the start, which does not count; then it succeeds; then it hangs, and is killed with all that it started."""
    asked, beats = hosts.path("asked"), hosts.path("beats")
    health = f'echo $$ >> {asked}; case "$(wc -l < {asked})" in 1) exit 1;; 2) exit 0;; esac; setsid sleep 300 & sleep 300'
    process = hosts.start(*beat(beats), options=("--ttl", "9", "--health", health))
    assert process.wait(30) == 123
    assert len(asked.read_text().split()) == 3
    assert not any(is_alive(int(pid)) for pid in asked.read_text().split())
    assert len(tokens(beats)) == 1


def status_of(port: int, page: str) -> int:
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}{page}", timeout=5) as answer:
            return answer.status
    except urllib.error.HTTPError as error:
        return error.code
    except OSError:
        return 0


@pytest.mark.slow
def test_pages_tell_load_balancers_who_leads(hosts: Hosts) -> None:
    ports = [port for _, port in free_addresses("a", "b").values()]
    on = hosts.path("on")
    stubborn = f"trap '' TERM; echo on > {on}; while [ -e {on} ]; do sleep 0.1; done"
    leader = hosts.start("sh", "-c", stubborn, options=("--http", str(ports[0]), "--stop-grace", "60"))
    until_written(on)
    hosts.start("sleep", "300", options=("--http", str(ports[1])))
    until(lambda: status_of(ports[1], "/ready") == 200, "a host that waits is ready")
    assert [status_of(port, "/leader") for port in ports] == [200, 503]
    assert status_of(ports[0], "/ready") == 200
    leader.terminate()
    until(lambda: status_of(ports[0], "/ready") == 503, "before the program has ended")
    assert leader.poll() is None
    on.unlink()
    until(lambda: status_of(ports[1], "/leader") == 200, "the next one leads")


@pytest.mark.slow
def test_the_preferred_host_leads_next(hosts: Hosts) -> None:
    on, who = hosts.path("on"), hosts.path("who")
    leader = hosts.start("sh", "-c", f"echo on > {on}; sleep 300")
    until_written(on)
    for count, priority in enumerate(("1", "5"), start=2):
        hosts.start("sh", "-c", f"echo {priority} >> {who}; sleep 300", options=("--priority", priority))
        until(lambda count=count: candidates(hosts) == count, "it waits")
    leader.terminate()
    assert until_written(who) == "5\n"


@pytest.mark.slow
def test_a_service_manager_hears_how_it_goes(hosts: Hosts) -> None:
    """READY while it waits: a standby is a service that works."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(str(hosts.path("notify")))
        manager.settimeout(30)
        heard: list[str] = []

        def hear(text: str) -> None:
            while text not in heard:
                heard.extend(manager.recv(4096).decode().splitlines())

        settings = environment(NOTIFY_SOCKET=str(hosts.path("notify")), WATCHDOG_USEC="400000")
        process = hosts.start("sleep", "300", env=settings)
        hear("READY=1")
        hear("WATCHDOG=1")
        hear("WATCHDOG=1")
        process.terminate()
        hear("STOPPING=1")
        assert process.wait(30) == 143


@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0, reason="a pid namespace needs root")
def test_an_isolated_tree_dies_with_its_supervisor_and_its_watchdog(hosts: Hosts) -> None:
    """P72: without the help of a cgroup or another process."""
    pid, beats = hosts.path("pid"), hosts.path("beats")
    script = f'trap "" TERM; setsid sleep 314 & echo on > {pid}; "$@"'
    leader = hosts.start("sh", "-c", script, "sh", *beat(beats), options=("--isolate", "--ttl", "3"))
    until_written(beats)
    assert int(beats.read_text().split()[1]) < 10  # its first processes
    watchdog = watchdog_of(leader.pid)
    leader.send_signal(signal.SIGSTOP)
    os.kill(watchdog, signal.SIGKILL)
    leader.kill()
    until(lambda: not sleeping("314"), "the daemon is dead", within_s=3)


@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0, reason="a pid namespace needs root")
def test_an_isolated_command_gets_signals_and_gives_its_exit_code(hosts: Hosts) -> None:
    on = hosts.path("on")
    script = f"trap 'exit 9' TERM; trap 'echo usr1 >> {on}' USR1; echo on > {on}; while :; do sleep 0.1; done"
    process = hosts.start("sh", "-c", script, options=("--isolate",))
    until_written(on)
    process.send_signal(signal.SIGUSR1)
    until(lambda: "usr1" in on.read_text(), "it is passed on")
    process.terminate()
    assert process.wait(30) == 9


def sleeping(seconds: str) -> bool:
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # it ended meanwhile
            command = (process / "cmdline").read_bytes()
            if command == f"sleep\0{seconds}\0".encode() and is_alive(int(process.name)):
                return True
    return False
