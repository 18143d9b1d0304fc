"""`incumbent run`: however leadership ends, the whole process tree is dead before another host begins."""

import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from incumbent.run.tree import descendants
from tests.engines.programs import stop_outside_a_write
from tests.run.hosts import (
    Hosts,
    as_a_service,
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

pytestmark = pytest.mark.slow

STUBBORN = "trap '' TERM HUP INT; "


@pytest.fixture
def hosts(tmp_path: Path) -> Iterator[Hosts]:
    with hosts_in(tmp_path) as hosts:
        yield hosts


def two_terms(path: Path) -> bool:
    return len(tokens(path)) > 1


def leader_and_standby(hosts: Hosts, *options: str, first: str = "") -> tuple[subprocess.Popen[bytes], Path]:
    """Two hosts with the same program, of which the first leads: a shell between, as a script has it."""
    beats = hosts.path("beats")
    command = ("sh", "-c", f'{first}"$@"; true', "sh", *beat(beats))
    leader = hosts.start(*command, options=options)
    until_written(beats)
    hosts.start(*command, options=options)
    until(lambda: candidates(hosts) == 2, "the second one waits")
    return leader, beats


def test_a_stop_reaches_the_program_behind_a_shell_and_then_frees_the_election(hosts: Hosts) -> None:
    leader, beats = leader_and_standby(hosts, "--ttl", "60")
    leader.terminate()
    assert leader.wait(30) == 143
    until(lambda: two_terms(beats), "the next one leads, long before the TTL")


@pytest.mark.parametrize("number", [signal.SIGHUP, signal.SIGQUIT, signal.SIGUSR1])
def test_other_signals_are_the_commands(hosts: Hosts, number: int) -> None:
    out, heard = hosts.path("out"), hosts.path("heard")
    script = f'trap "echo heard > {heard}" {number}; echo on > {out}; while :; do sleep 0.05; done'
    process = hosts.start("sh", "-c", script, preexec_fn=as_a_service)
    until_written(out)
    process.send_signal(number)
    until_written(heard)
    assert process.poll() is None


@pytest.mark.parametrize("number", [signal.SIGHUP, signal.SIGQUIT])
def test_a_signal_that_ends_the_command_frees_the_election(hosts: Hosts, number: int) -> None:
    out = hosts.path("out")
    process = hosts.start("sh", "-c", f"echo on > {out}; exec sleep 300", preexec_fn=as_a_service)
    until_written(out)
    process.send_signal(number)
    assert process.wait(30) == 128 + number
    assert candidates(hosts) == 0


def test_the_command_outlives_the_thread_that_started_it(hosts: Hosts) -> None:
    """The kernel's signal for a parent's death is sent when the thread that forked ends, so each parent here has only one."""
    beats = hosts.path("beats")
    thread = threading.Thread(target=hosts.start, args=beat(beats))
    thread.start()
    thread.join()
    until_written(beats)
    (leader,) = hosts.started
    assert len(list(Path(f"/proc/{watchdog_of(leader.pid)}/task").iterdir())) == 1
    written = beats.stat().st_size
    until(lambda: beats.stat().st_size > 10 * written, "it goes on")


def test_a_stubborn_tree_is_killed_after_the_grace_of_a_stop(hosts: Hosts) -> None:
    """The lease is renewed meanwhile: the grace is longer than the TTL."""
    pids, beats = hosts.path("pids"), hosts.path("beats")
    script = f'{STUBBORN} setsid sleep 300 & echo $! > {pids}; "$@" & wait; while :; do sleep 1; done'
    process = hosts.start("sh", "-c", script, "sh", *beat(beats), options=("--ttl", "2", "--stop-grace", "3"))
    until_written(beats)
    hosts.start(*beat(beats), options=("--ttl", "2"))
    began_s = time.monotonic()
    process.terminate()
    assert process.wait(30) == 137
    assert time.monotonic() - began_s >= 3
    assert not is_alive(int(pids.read_text()))
    until(lambda: two_terms(beats), "the next one leads")


def test_more_signals_give_no_more_time(hosts: Hosts) -> None:
    on = hosts.path("on")
    script = f"{STUBBORN} echo on > {on}; while :; do sleep 0.1; done"
    process = hosts.start("sh", "-c", script, options=("--stop-grace", "1.5"))
    until_written(on)
    until(lambda: process.terminate() or time.sleep(0.3) or process.poll() == 137, "it is killed")


def test_a_leader_that_is_evicted_ends_its_tree(hosts: Hosts) -> None:
    leader, beats = leader_and_standby(hosts, "--ttl", "4")
    (first,) = tokens(beats)
    call = [sys.executable, "-m", "incumbent", "resign", hosts.url, "e"]
    subprocess.run(call, check=True, capture_output=True)
    assert leader.wait(30) == 123
    until(lambda: two_terms(beats), "the next one leads")
    assert first in tokens(beats)


def test_a_stopped_supervisors_tree_is_dead_before_the_next_one_leads(hosts: Hosts) -> None:
    """P72: it ignores SIGTERM, and the watchdog needs no order to end it."""
    leader, beats = leader_and_standby(hosts, "--ttl", "2", first=STUBBORN)
    stop_outside_a_write(leader, Path(hosts.url.removeprefix("local://")))
    until(lambda: two_terms(beats), "the next one leads after the TTL")
    leader.send_signal(signal.SIGCONT)
    assert leader.wait(30) == 123


def test_a_killed_supervisors_tree_is_dead_before_the_next_one_leads(hosts: Hosts) -> None:
    leader, beats = leader_and_standby(hosts, "--ttl", "2")
    below = list(descendants(leader.pid))
    leader.kill()
    until(lambda: not any(map(is_alive, below)), "the tree is dead", within_s=5)
    until(lambda: two_terms(beats), "the next one leads")


def test_a_killed_supervisor_leaves_no_files(hosts: Hosts) -> None:
    """The watchdog removes the token's directory. After a restart it is still there."""
    files = hosts.path("files")
    files.mkdir()
    script = 'cat "$INCUMBENT_TOKEN_FILE"; [ "$(wc -l < "$0")" = 1 ] || sleep 300'
    with hosts.path("ran").open("w") as ran:
        command = ("sh", "-c", script, str(hosts.path("ran")))
        leader = hosts.start(*command, options=("--restart",), env=environment(TMPDIR=str(files)), stdout=ran)
    until(lambda: len(hosts.path("ran").read_text().split()) == 2, "it runs again")
    assert len(list(files.iterdir())) == 1
    leader.kill()
    until(lambda: not list(files.iterdir()), "the directory is removed")


def test_a_killed_watchdog_takes_the_tree_with_it(hosts: Hosts) -> None:
    """Also what left its session and its parent: the supervisor adopts and ends it, and then frees the election."""
    pid, beats = hosts.path("pid"), hosts.path("beats")
    script = f'(setsid sleep 300 & echo $! > {pid}); "$@"'
    leader = hosts.start("sh", "-c", script, "sh", *beat(beats), options=("--ttl", "60"))
    until_written(beats)
    os.kill(watchdog_of(leader.pid), signal.SIGKILL)
    assert leader.wait(30) == 137
    assert not is_alive(int(pid.read_text()))
    assert candidates(hosts) == 0


def test_a_running_chain_of_forks_is_caught(hosts: Hosts) -> None:
    """Each process forks the next one and ends: a list of pids is always too old."""
    out = hosts.path("out")
    chain = (
        "import os, signal\nsignal.signal(signal.SIGTERM, signal.SIG_IGN)\n"
        f"open({str(out)!r}, 'w').write('on\\n')\n"
        "if os.fork(): os.execvp('sleep', ['sleep', '300'])\n"
        "while True:\n    if os.fork(): os._exit(0)\n    os.setsid()\n"
    )
    process = hosts.start(sys.executable, "-S", "-c", chain, options=("--stop-grace", "0.1"))
    until_written(out)
    process.terminate()
    assert process.wait(30) in (137, 143)
    assert candidates(hosts) == 0
