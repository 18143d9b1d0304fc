"""`incumbent run`: what COMMAND gets, and what its end becomes."""

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

import incumbent.blocking
from tests.run.hosts import Hosts, as_a_service, candidates, hosts_in, is_alive, until, until_written

pytestmark = [pytest.mark.slow, pytest.mark.linux]


@pytest.fixture
def hosts(tmp_path: Path) -> Iterator[Hosts]:
    with hosts_in(tmp_path) as hosts:
        yield hosts


def test_the_command_has_its_token_from_its_first_instruction(hosts: Hosts) -> None:
    """P74: in a variable, and in the file that processes with an old environment read."""
    script = 'echo "$INCUMBENT_TOKEN"; cat "$INCUMBENT_TOKEN_FILE"; exit 3'
    code, out, err = hosts.run("sh", "-c", script)
    variable, file = map(int, out.split())
    assert (code, variable) == (3, file)
    assert variable > 0
    assert "its process tree" in err  # which proof of its death there is
    code, out, _ = hosts.run("sh", "-c", script, options=("--token-file", str(hosts.path("token"))))
    assert int(hosts.path("token").read_text()) == int(out.split()[0]) > variable


def test_standard_input_and_output_are_those_of_the_command(hosts: Hosts) -> None:
    """Nothing is copied: more than a pipe holds goes through, and a reader that stops early ends the writer."""
    many = b"x" * 300_000
    process = hosts.start("cat", stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    assert process.communicate(many, timeout=30)[0] == many
    process = hosts.start("yes", stdout=subprocess.PIPE)
    assert process.stdout is not None
    assert process.stdout.read(2) == b"y\n"
    process.stdout.close()
    assert process.wait(30) == 128 + signal.SIGPIPE


def test_the_command_gets_exactly_the_callers_environment(hosts: Hosts) -> None:
    """Without a locale, as under cron, Python adds LC_CTYPE to its own."""
    kept = {name: value for name, value in os.environb.items() if not name.startswith((b"LC_", b"LANG"))}
    kept |= {b"INCUMBENT_URL": b"local:///none", b"a.b": b"\xff=\n", b"EMPTY": b""}
    ours = {
        b"INCUMBENT_RUN_URL": b"local:///secret",
        b"NOTIFY_SOCKET": b"/none",
        b"WATCHDOG_USEC": b"9999999",
    }
    out, _ = hosts.start("env", "-0", env=kept | ours, stdout=subprocess.PIPE).communicate(timeout=30)
    seen = dict(entry.split(b"=", 1) for entry in out.split(b"\0")[:-1])
    assert seen.pop(b"INCUMBENT_TOKEN")
    assert seen.pop(b"INCUMBENT_TOKEN_FILE")
    assert [name for name in seen | kept if seen.get(name) != kept.get(name)] == []


def test_a_command_gets_the_descriptors_of_its_caller_and_no_others(hosts: Hosts) -> None:
    with hosts.path("mine").open("w") as mine:
        _, out, _ = hosts.run("ls", "/proc/self/fd", pass_fds=(mine.fileno(),))
        directory = 3 if mine.fileno() != 3 else 4  # `ls` itself opens it
        assert set(map(int, out.split())) == {0, 1, 2, mine.fileno(), directory}


@pytest.mark.parametrize("stream", [0, 1, 2])
def test_a_closed_stream_is_no_file_of_ours(hosts: Hosts, stream: int) -> None:
    out = hosts.path("out")
    script = f"import os; os.symlink(os.readlink('/proc/self/fd/{stream}'), '{out}'); os._exit(3)"
    process = hosts.start(sys.executable, "-S", "-c", script, preexec_fn=lambda: os.close(stream))
    assert process.wait(30) == 3
    assert str(out.readlink()) == "/dev/null"


@pytest.mark.parametrize(
    ("script", "code"), [("exit 0", 0), ("exit 3", 3), ("kill -9 $$", 137), ("kill -15 $$", 143)]
)
def test_the_exit_code_is_the_commands(hosts: Hosts, script: str, code: int) -> None:
    assert hosts.run("sh", "-c", script)[0] == code


def test_a_command_that_cannot_run_is_told_before_standing(hosts: Hosts) -> None:
    assert hosts.run("no-such-program")[0] == 127
    hosts.path("text").write_text("no program")
    assert hosts.run(str(hosts.path("text")))[0] == 126
    assert not hosts.path("elections").exists()


def test_a_command_that_starts_its_work_elsewhere_is_warned_of(hosts: Hosts) -> None:
    program = hosts.path("systemd-run")
    program.symlink_to("/bin/true")
    code, _, err = hosts.run(str(program))
    assert code == 0
    assert "systemd-run may outlive" in err


def test_a_file_that_the_kernel_refuses_is_no_success(hosts: Hosts) -> None:
    program = hosts.path("program")
    program.write_text("#!/no/such/interpreter\n")
    program.chmod(0o755)
    assert hosts.run(str(program))[0] == 127


def test_a_script_without_an_interpreter_is_for_the_shell(hosts: Hosts) -> None:
    """As under `env` and `flock`."""
    program = hosts.path("program")
    program.write_text('echo "$0 $1"; exit 3\n')
    program.chmod(0o755)
    assert hosts.run(str(program), "a")[:2] == (3, f"{program} a\n")


@pytest.mark.parametrize(
    ("options", "says"),
    [
        (
            ("--grace", "2", "--ttl", "4"),
            "--grace: 2 s",
        ),
        (("--ttl", "soon"), "--ttl: 'soon' is not a duration"),
        (("--token-file", "/proc/none/token"), "--token-file: /proc/none/token cannot be written"),
    ],
)
def test_what_cannot_work_is_refused_and_starts_nothing(
    hosts: Hosts, options: tuple[str, ...], says: str
) -> None:
    code, out, err = hosts.run("echo", "started", options=options)
    assert (code, out) == (125, "")
    assert says in err


def test_all_that_the_command_started_ends_with_it(hosts: Hosts) -> None:
    """A daemon that left its session, its parent and its group does not outlive the leadership."""
    daemon = f"import os, signal\nsignal.signal(signal.SIGTERM, signal.SIG_IGN)\nif os.fork(): os._exit(0)\nos.setsid()\nif os.fork(): os._exit(0)\nopen({str(hosts.path('pid'))!r}, 'w').write(f'{{os.getpid()}}\\n')\nos.execvp('sleep', ['sleep', '300'])"
    code, _, err = hosts.run(
        "sh",
        "-c",
        f'"{sys.executable}" -S -c "$0"; while [ ! -s "{hosts.path("pid")}" ]; do sleep 0.01; done; exit 4',
        daemon,
        options=("--stop-grace", "0.5"),
    )
    assert code == 4
    assert not is_alive(int(hosts.path("pid").read_text()))
    assert (
        f"COMMAND of e left process {hosts.path('pid').read_text().strip()} running, which has 0.5 s" in err
    )


def test_one_of_several_jobs_runs_without_waiting(hosts: Hosts) -> None:
    """As cron starts it on every host at the same minute."""
    job = f'echo "$INCUMBENT_TOKEN" >> "{hosts.path("ran")}"; cat'
    jobs = [hosts.start("sh", "-c", job, options=("--wait", "0"), stdin=subprocess.PIPE) for _ in range(3)]
    until(lambda: sum(job.poll() is not None for job in jobs) == 2, "two hosts gave up")
    for job in jobs:
        job.communicate(timeout=30)
    assert sorted(job.wait(30) for job in jobs) == [0, 75, 75]
    assert len(hosts.path("ran").read_text().splitlines()) == 1


def test_waiting_has_a_limit(hosts: Hosts) -> None:
    hosts.start("sh", "-c", f'echo on > "{hosts.path("on")}"; sleep 300')
    until_written(hosts.path("on"))
    code, out, err = hosts.run("echo", "started", options=("--wait", "5"))
    assert (code, out) == (75, "")
    assert "not elected within 5 s" in err


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_a_signal_while_waiting_leaves_no_candidate(hosts: Hosts, number: int) -> None:
    """P73: also when it arrives before the process stands."""
    leader = hosts.start("sh", "-c", f'echo on > "{hosts.path("on")}"; sleep 300')
    until_written(hosts.path("on"))
    waiting = hosts.start("touch", str(hosts.path("started")), preexec_fn=as_a_service)
    until(lambda: candidates(hosts) == 2, "it waits")
    waiting.send_signal(number)
    assert waiting.wait(30) == 128 + number
    assert candidates(hosts) == 1
    leader.terminate()
    assert leader.wait(30) == 143
    assert candidates(hosts) == 0
    assert not hosts.path("started").exists()


def test_election_is_idle_after_a_command_has_finished_but_not_after_it_was_stopped(hosts):
    def problems():
        with incumbent.blocking.connect(hosts.url, ttl=30) as cluster:
            return [each.problem and each.problem.code for each in cluster.elections()]

    assert hosts.run("true")[0] == 0
    assert problems() == [None]
    script = "trap 'exit 0' TERM; echo ready; while :; do sleep 0.1; done"
    service = hosts.start("sh", "-c", script, stdout=subprocess.PIPE)
    assert service.stdout.readline()
    service.terminate()
    service.communicate(timeout=30)
    assert problems() == ["no_candidates"]
