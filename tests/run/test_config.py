"""`incumbent run --config`: several elections, each with its own fate."""

import asyncio
import os
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from incumbent.cli import build_parser
from incumbent.cli.run.command import load_config
from incumbent.errors import InvalidInput
from incumbent.run import run_all
from incumbent.run.entries import read_entries
from incumbent.run.tree import children
from tests.run.hosts import is_alive, until, until_written


def saved(tmp_path: Path, text: str) -> str:
    path = tmp_path / "run.toml"
    path.write_text(text)
    return str(path)


def test_a_table_is_a_command_line(tmp_path: Path) -> None:
    text = 'url = "local:///a"\n[elections.x]\ncommand = ["./p", "--v"]\nttl = 9\nrestart = true\nfenced = false\n'
    entry, other = read_entries(
        saved(tmp_path, text + '[elections.y]\ncommand = ["q"]\nurl = "local:///b"\n')
    ).values()
    assert other.url == "local:///b"
    assert entry.url == "local:///a"
    assert entry.words == ("--ttl=9", "--restart", "x", "--", "./p", "--v")


@pytest.mark.parametrize(
    ("text", "field"),
    [
        ("[elections.x]\ncommand = 'p'", "elections.x.command"),
        ("[elections.x]\ncommand = ['p']\nrestrat = true", "elections.x.restrat"),
        ("[elections.x]\ncommand = ['p']\nrestart = 1", "elections.x.restart"),
        ("[elections.x]\ncommand = ['p']\nttl = 1\ngrace = 1", "elections.x: --grace"),
        ("[elections.x]\ncommand = ['p']\npriority = 'high'", "elections.x: --priority"),
        ("[elections]\ncommand = ['p']", "elections.command"),
        ("[election.x]\ncommand = ['p']", "election"),
        ("ttl = 10\n[elections.x]\ncommand = ['p']", "ttl"),
        ("url = 5\n[elections.x]\ncommand = ['p']", "url"),
        ("url = 'local:///a'", "elections"),
    ],
)
def test_a_mistake_names_the_file_and_the_key(tmp_path: Path, text: str, field: str) -> None:
    file = saved(tmp_path, text)
    with pytest.raises(InvalidInput) as caught:
        read_entries(file)
    assert caught.value.field == field
    assert file in caught.value.problem


def test_a_syntax_error_names_the_file_and_the_line(tmp_path: Path) -> None:
    with pytest.raises(InvalidInput, match=r"run\.toml.*line 2"):
        read_entries(saved(tmp_path, "\nurl = \n"))


@pytest.mark.slow
def test_a_reload_changes_only_what_changed(tmp_path: Path) -> None:
    """And a file with a mistake changes nothing. One command always fails, which is nothing to the others."""

    def text(**arguments: str) -> str:
        tables = [
            f'[elections.{name}]\ncommand = ["sh", "-c", "echo $$ >> {tmp_path}/{name}; exec sleep {seconds}"]\n'
            for name, seconds in arguments.items()
        ]
        return (
            f'url = "local://{tmp_path}/elections"\n'
            + "".join(tables)
            + '[elections.bad]\ncommand = ["false"]\n'
        )

    def pids(name: str) -> list[int]:
        return [int(pid) for pid in (tmp_path / name).read_text().split()]

    file = saved(tmp_path, text(a="300", b="300", c="300"))
    log = tmp_path / "log"
    with log.open("w") as errors:
        call = [sys.executable, "-m", "incumbent", "run", "--config", file]
        process = subprocess.Popen(call, stderr=errors)
    try:
        for name in "abc":
            until_written(tmp_path / name)
        saved(tmp_path, "url = ")
        process.send_signal(signal.SIGHUP)
        until(lambda: "nothing was changed: --config" in log.read_text(), "the mistake is told")
        saved(tmp_path, text(a="300").replace('"sh"', '"./shh"'))
        process.send_signal(signal.SIGHUP)
        until(lambda: "nothing was changed: elections.a: command" in log.read_text(), "the typo is reported")
        saved(tmp_path, text(a="300", b="301", d="300"))
        process.send_signal(signal.SIGHUP)
        until_written(tmp_path / "d")
        until(lambda: len(pids("b")) == 2, "b runs anew")
        until(lambda: not is_alive(pids("c")[0]), "c has ended")
        assert len(pids("a")) == 1
        assert is_alive(pids("a")[0])
    finally:
        process.terminate()
        assert process.wait(60) == 0
    assert not any(is_alive(pid) for name in "abcd" for pid in pids(name))


def loaded(tmp_path, table, *options, running=None):
    file = saved(tmp_path, f'url = "local://{tmp_path}/e"\n[elections.x]\ncommand = ["true"]\n{table}')
    return load_config(build_parser().parse_args(["run", *options, "--config", file]), running or {})


@pytest.mark.parametrize(
    ("table", "message"),
    [
        ("url = 'ectd://localhost'", "x: url: .*not a known engine"),
        ("url = 'local:///a?typo=1'", "x: .*typo"),
        ("url = 5", "x.url: "),
        ("http = 'eighty'", "x: --http"),
        ("ttl = 0.0001", "x: ttl"),
        ("candidate = ''", "x: --candidate"),
        ("candidate = true", "x.candidate"),
        ('candidate = "a\\u0000"', "x: contains a NUL"),
        (f"priority = {2**62}", "x: priority"),
        ("token_file = '/no/such/directory/token'", "x: --token-file"),
        ("health = [1]", "x.health"),
        ("once_per = '1h'\nrestart = true", "x: --once-per: cannot be combined"),
        ("[elections.y]\ncommand = ['no-such-program']", "y: command: .*not found"),
        ("token_file = 't'\n[elections.y]\ncommand = ['true']\ntoken_file = './t'", "y.token_file: is also"),
    ],
)
def test_mistakes_are_found_before_anything_starts(tmp_path, table, message):
    with pytest.raises(InvalidInput, match=f"^elections.{message}") as caught:
        loaded(tmp_path, table)
    assert caught.value.problem.count(str(tmp_path / "run.toml")) == 1


def test_port_in_use_is_rejected_unless_a_running_election_holds_it(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as server:
        table = f"http = {server.getsockname()[1]}"
        with pytest.raises(InvalidInput, match="--http: cannot be bound"):
            loaded(tmp_path, table)
        running = read_entries(str(tmp_path / "run.toml"))
        assert loaded(tmp_path, table, running=running) == running
        with pytest.raises(InvalidInput, match="--http: is also used by x"):
            loaded(tmp_path, f"{table}\n[elections.y]\ncommand = ['true']\n{table}", running=running)


def test_command_line_options_are_defaults_and_health_may_be_a_list(tmp_path):
    table = "ttl = 9\nfenced = false\nhealth = ['test', '-e', 'a b']"
    (entry,) = loaded(tmp_path, table, "--ttl=7", "--stop-grace=0", "--fenced", "--quiet").values()
    assert set(entry.words[:-3]) == {"--ttl=9", "--stop-grace=0", "--quiet", "--health=test -e 'a b'"}


async def test_failure_to_spawn_is_logged_and_retried(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(sys, "executable", str(tmp_path / "gone"))
    monkeypatch.setattr("incumbent.run.restarts.PAUSE_S_MIN", 0.001)
    running = run_all._Running(loaded(tmp_path, "")["x"])
    while caplog.text.count("x: the supervisor cannot be started") < 2:
        assert not running.task.done()
        await asyncio.sleep(0.01)
    running.stop()
    assert await running.task == 125


@pytest.mark.slow
def test_restart_false_runs_once_and_signals_are_forwarded(tmp_path):
    script = "trap 'exit 3' USR1; env >> seen; while :; do sleep 0.1; done"
    file = saved(
        tmp_path,
        f'url = "local://{tmp_path}/e"\n[elections.x]\ncommand = ["sh", "-c", "{script}"]\nrestart = false',
    )
    process = subprocess.Popen([sys.executable, "-m", "incumbent", "run", "--config", file], cwd=tmp_path)
    try:
        until_written(tmp_path / "seen")
        process.send_signal(signal.SIGUSR1)
        assert process.wait(30) == 3
    finally:
        process.kill()
        process.wait()
    seen = (tmp_path / "seen").read_text()
    assert (seen.count("INCUMBENT_TOKEN="), seen.count(f"local://{tmp_path}")) == (1, 0)


@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0, reason="a pid namespace needs root")
def test_first_process_of_a_container_reaps_orphans_and_keeps_the_exit_code(tmp_path):
    script = "echo on > on; until [ -e done ]; do sleep 0.05; done; exit 3"
    file = saved(
        tmp_path,
        f'url = "local://{tmp_path}/e"\n[elections.x]\ncommand = ["sh", "-c", "{script}"]\nrestart = false',
    )
    container = ("unshare", "--pid", "--fork", "--kill-child", "--mount-proc")
    process = subprocess.Popen(
        [*container, sys.executable, "-m", "incumbent", "run", "--config", file], cwd=tmp_path
    )
    try:
        until_written(tmp_path / "on")
        (first,) = children(process.pid)
        subprocess.run(["nsenter", "-t", str(first), "-p", "sh", "-c", "sleep 300 & sleep 300 &"], check=True)
        _, *orphans = children(first)
        assert len(orphans) == 2
        for pid in orphans:
            os.kill(pid, signal.SIGKILL)
        until(lambda: len(children(first)) == 1, "the orphans are reaped")
        (tmp_path / "done").touch()
        assert process.wait(30) == 3
    finally:
        process.kill()
        process.wait()
