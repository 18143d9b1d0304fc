"""`incumbent run` in a terminal: COMMAND has it as if it had been started there itself."""

import fcntl
import os
import pty
import select
import signal
import subprocess
import sys
import termios
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.run.hosts import Hosts, as_a_service, candidates, hosts_in, until

pytestmark = pytest.mark.slow


def take_terminal() -> None:
    as_a_service()
    fcntl.ioctl(0, termios.TIOCSCTTY, 0)


class Screen:
    """What a person has: keys to type, and what is shown."""

    def __init__(self, hosts: Hosts, *command: str, options: tuple[str, ...] = ()) -> None:
        self.keys, terminal = pty.openpty()
        self.shown = ""
        self.process = hosts.start(
            *command, stdin=terminal, stdout=terminal, stderr=terminal,
            preexec_fn=take_terminal, options=options,
        )  # fmt: skip
        os.close(terminal)

    def type(self, text: str) -> None:
        os.write(self.keys, text.encode())

    def sees(self, text: str) -> bool:
        while select.select([self.keys], [], [], 0)[0]:
            try:
                self.shown += os.read(self.keys, 4096).decode()
            except OSError:
                break
        return text in self.shown

    def until(self, text: str) -> None:
        until(lambda: self.sees(text), f"{text!r} on the screen: {self.shown[-500:]!r}")


@pytest.fixture
def hosts(tmp_path: Path) -> Iterator[Hosts]:
    with hosts_in(tmp_path) as hosts:
        yield hosts


def test_one_ctrl_c_is_one_signal(hosts: Hosts) -> None:
    script = 'trap "echo got-it" INT; echo ready; while :; do sleep 0.1; done'
    screen = Screen(hosts, "sh", "-c", script)
    screen.until("ready")
    screen.type("\x03")
    screen.until("got-it")
    time.sleep(0.5)  # for a second one to arrive
    screen.sees("")
    assert screen.shown.count("got-it") == 1
    assert screen.process.poll() is None


def test_a_shell_has_job_control(hosts: Hosts) -> None:
    screen = Screen(hosts, "bash", "--norc", "-i")
    screen.until("bash-")
    # Without exec, a Ctrl-Z during dash's vfork stops only the child, and the job never stops.
    screen.type("sh -c 'echo a-job; exec sleep 300'\n")
    screen.until("a-job\r\n")
    screen.type("\x1a")
    screen.until("Stopped")
    screen.type("kill %1; tty; exit 5\n")
    screen.until("/dev/pts/")
    assert screen.process.wait(30) == 5
    assert "no job control" not in screen.shown


def test_a_program_that_draws_on_the_terminal_can(hosts: Hosts) -> None:
    """It reads keys without echo, and knows the size."""
    program = (
        "import curses, os\n"
        "def draw(screen):\n"
        "    screen.addstr(0, 0, 'press a key'); screen.refresh()\n"
        "    key = screen.getch(); screen.addstr(1, 0, f'key={key}'); screen.refresh()\n"
        "curses.wrapper(draw)\n"
    )
    screen = Screen(hosts, "env", "TERM=linux", sys.executable, "-c", program)
    screen.until("press a key")
    screen.type("q")
    screen.until("key=113")
    assert screen.process.wait(30) == 0


def test_terminal_is_restored_when_leadership_ends(hosts: Hosts) -> None:
    screen = Screen(hosts, "sh", "-c", "stty -echo; echo password; exec sleep 300")
    screen.until("password")
    assert not termios.tcgetattr(screen.keys)[3] & termios.ECHO
    subprocess.run([sys.executable, "-m", "incumbent", "resign", hosts.url, "e"], check=True)
    assert screen.process.wait(30) == 123
    assert termios.tcgetattr(screen.keys)[3] & termios.ECHO


def test_settings_of_a_program_that_succeeds_are_kept(hosts: Hosts) -> None:
    screen = Screen(hosts, "stty", "-echo")
    assert screen.process.wait(30) == 0
    assert not termios.tcgetattr(screen.keys)[3] & termios.ECHO


def test_hangup_ends_both_a_standby_and_a_leader(hosts: Hosts) -> None:
    options = ("--restart", "--quiet")
    leader = Screen(hosts, "sh", "-c", "echo ready; exec sleep 300", options=options)
    leader.until("ready")
    standby = Screen(hosts, "true", options=options)
    until(lambda: candidates(hosts) == 2, "it waits")
    for screen in (standby, leader):
        os.close(screen.keys)
        assert screen.process.wait(30) == 129


def test_ctrl_z_and_fg_work_in_the_callers_shell(hosts: Hosts) -> None:
    hosts.before = ("bash", "-mc", '"$@"; echo "suspended=$?"; fg', "bash")
    screen = Screen(hosts, "sh", "-c", "echo ready; read code; exit $code", options=("--ttl", "60"))
    screen.until("ready")
    screen.type("\x1a")
    screen.until("suspended=148")
    screen.type("7\n")
    assert screen.process.wait(30) == 7


@pytest.mark.parametrize("options", [(), ("--isolate",)])
def test_ctrl_c_reaches_a_program_with_its_own_process_group(hosts, options):
    if options and os.geteuid() != 0:
        pytest.skip("a pid namespace needs root")
    screen = Screen(hosts, "timeout", "300", "sh", "-c", "echo ready; exec sleep 300", options=options)
    screen.until("ready")
    screen.type("\x03")
    assert screen.process.wait(30) == -signal.SIGINT


SCRIPT = ("bash", "-c", '"$@"; echo "continued after $?"', "bash")


def test_ctrl_c_stops_the_calling_script_of_a_leader_and_of_a_standby(hosts):
    hosts.before = SCRIPT
    leader = Screen(hosts, "sh", "-c", "echo ready; exec sleep 300")
    leader.until("ready")
    standby = Screen(hosts, "true")
    until(lambda: candidates(hosts) == 2, "it waits")
    for screen in (standby, leader):
        screen.type("\x03")
        assert screen.process.wait(30) == -signal.SIGINT
        assert not screen.sees("continued")
    assert candidates(hosts) == 0


def test_calling_script_continues_if_the_program_handles_ctrl_c(hosts):
    hosts.before = SCRIPT
    screen = Screen(hosts, "sh", "-c", "trap 'exit 3' INT; echo ready; while :; do sleep 0.1; done")
    screen.until("ready")
    screen.type("\x03")
    screen.until("continued after 3")
