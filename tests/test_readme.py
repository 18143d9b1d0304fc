"""The README as it is written: its programs, its three voters, its demos and its figures."""

import json
import os
import re
import shlex
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import IO

import pytest

import incumbent
from tests.examples import ROOT, blocks, programs
from tests.net.ports import free_port
from tests.walkthrough import WalkthroughShell

README = ROOT / "README.md"
ELECTION, LOCK, SCHEDULE, SHARE = blocks(README, "python")
SET_UP = ELECTION.partition("def work")[0]
STATUS = [sys.executable, "-m", "incumbent", "status"]
(VOTERS,) = blocks(README, "sh")
FAILOVER_TABLE = re.compile(r"^\| Timers .*?\n\n", re.DOTALL | re.MULTILINE)
DEMOS = re.findall(r"^- \[(.*?)\].*`(incumbent demo .*?)`", README.read_text(), re.MULTILINE)
DEMO_OUTPUT = {
    "Partition leaders": (
        "was killed",
        "was stopped",
        "was cut off",
        r"^[1-9][\d,]* messages acknowledged, [1-9][\d,]* read$",
        "^checked: no message was lost or duplicated",
    ),
    "A cache ring": (
        "joins",
        "is killed",
        "sleeps",
        r"^[1-9][\d,]* requests of ",
        "^checked: no key had two owners",
    ),
    "A matching engine": (
        "is killed",
        "is paused",
        r"^[1-9][\d,]* orders, [1-9][\d,]* outputs",
        "^checked: book, trades and answers equal those of one book",
    ),
}
"""For each data system, the patterns that show its faults, its traffic and its verdict."""


def shape(text: str) -> str:
    """Without what differs from run to run: tokens, and the default names of candidates."""
    return re.sub(r"\d{10,}", "TOKEN", re.sub(r"\S+-\d+-[0-9a-f]{8}", "NAME", text))


def first_line(stream: IO[str] | None) -> str:
    assert stream is not None
    return stream.readline()


@pytest.mark.slow
def test_the_first_screen(tmp_path: Path) -> None:
    (program,) = programs(README)
    shown = shape("".join(blocks(README, "console")))
    assert "$ incumbent status local://$HOME/election scheduler\n" in shown
    command = [sys.executable, "-u", program.save(tmp_path)]

    @contextmanager
    def start() -> Iterator[subprocess.Popen[str]]:
        environment = os.environ | {"HOME": str(tmp_path)}
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=environment) as process:
            try:
                yield process
            finally:
                process.kill()

    with start() as one:
        lines = [first_line(one.stdout)]
        with start() as other:
            status = ""
            while len(status.splitlines()) < 3:
                asked = [*STATUS, f"local://{tmp_path}/election", "scheduler"]
                status = subprocess.run(asked, capture_output=True, text=True, check=True).stdout
            assert shape(status) in shown
            began_s = time.monotonic()
            one.kill()
            one.wait()  # macOS reports the death only now
            lines.append(first_line(other.stdout))
            assert 0.9 < time.monotonic() - began_s < 4, "a second later, and not a TTL"
    assert {shape(line) for line in lines} == {"leading with token TOKEN\n"}
    assert int(lines[0].split()[-1]) < int(lines[1].split()[-1])


@pytest.mark.slow
def test_the_lock_waits_for_its_holder(tmp_path: Path) -> None:
    command, environment = [sys.executable, "-c", SET_UP + LOCK], os.environ | {"HOME": str(tmp_path)}
    with incumbent.Client(tmp_path / "election") as client, ExitStack() as stack:
        with client.lock("order-17") as term:
            process = stack.enter_context(
                subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=environment)
            )
            while len(client.election(term.election).candidates()) < 2:
                assert process.poll() is None
                time.sleep(0.02)
        assert int(first_line(process.stdout).removeprefix("shipping order 17 with token ")) > term.token
    assert process.returncode == 0


@pytest.mark.slow
def test_the_schedule_reports_at_its_times(tmp_path: Path) -> None:
    command = [sys.executable, "-u", "-c", SET_UP + SCHEDULE.replace('"1h"', '"1s"')]
    environment = os.environ | {"HOME": str(tmp_path)}
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=environment) as process:
        try:
            one, two = (float(first_line(process.stdout).removeprefix("reporting until ")) for _ in range(2))
        finally:
            process.kill()
    assert one < two
    assert one % 1 == two % 1 == 0


@pytest.mark.slow
def test_the_share_follows_every_tenant(tmp_path: Path) -> None:
    command = [sys.executable, "-u", "-c", SET_UP + SHARE]
    environment = os.environ | {"HOME": str(tmp_path)}
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=environment) as process:
        try:
            output = first_line(process.stdout) + first_line(process.stdout)
        finally:
            process.kill()
    assert "acme" in output
    assert "globex" in output


def test_the_figures_are_those_of_the_performance_page() -> None:
    measured = set(re.findall(r"\d[\d,.]*\d", (ROOT / "docs/reference/performance.md").read_text()))
    shown = set(re.findall(r"(\d[\d,.]*) ms\b", FAILOVER_TABLE.sub("", README.read_text())))
    assert shown
    assert shown <= measured


def first_table(text: str) -> dict[str, dict[str, str]]:
    """Its cells, by the labels of their row and column."""
    table, *_ = re.findall(r"(?:^\|.*\n)+", text, re.MULTILINE)
    header, _, *rows = ([cell.strip() for cell in line.split("|")[1:-1]] for line in table.splitlines())
    return {row[0]: dict(zip(header[1:], row[1:], strict=True)) for row in rows}


def test_the_failovers_beside_etcd_are_those_of_the_benchmark() -> None:
    results = (ROOT / "bench/RESULTS.md").read_text()
    measured = first_table(results.partition("\n## The built-in cluster\n")[2])
    (default_etcd,) = (system for system in measured if re.fullmatch(r"etcd [\d.]+", system))

    def medians(ours: str, etcd: str) -> dict[str, str]:
        cells = {
            "Killed": measured[ours]["Killed"],
            "etcd, killed": measured[etcd]["Killed"],
            "Paused": measured[ours]["Paused"],
            "etcd, paused": measured[etcd]["Paused"],
        }
        return {column: f"{cell.split()[0]} ms" for column, cell in cells.items()}

    (shown,) = FAILOVER_TABLE.findall(README.read_text())
    timeout = "50 ms election timeout"
    assert first_table(shown) == {
        "Default": medians("Built-in cluster", default_etcd),
        f"Equal ({timeout})": medians(f"Built-in cluster, {timeout}", f"etcd, {timeout}"),
    }


def voters_leader(status: list[str]) -> tuple[str, int]:
    """The name and term of the only leader in the output of `incumbent cluster status`."""
    header, *rows = (line.split() for line in status)
    nodes = [dict(zip(header, row, strict=False)) for row in rows]
    assert [node["node"] for node in nodes] == ["a", "b", "c"], status
    (leader,) = (node for node in nodes if node["state"] == "leader")
    assert sum(node.get("leader") == leader["node"] for node in nodes) >= 2, status
    return leader["node"], int(leader["term"])


@pytest.mark.slow
@pytest.mark.linux
def test_three_voters_elect_a_leader_and_replace_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Only the ports differ from the README."""
    for name in [name for name in os.environ if name.startswith("INCUMBENT_")]:
        monkeypatch.delenv(name)
    ports = dict(re.findall(r"(\w)=127\.0\.0\.1:(\d+)", VOTERS))
    free = {port: str(free_port()) for port in ports.values()}

    def on_free_ports(command: str) -> str:
        return re.sub(r"(?<=127\.0\.0\.1:)\d+", lambda port: free[port[0]], command)

    *start, run, status, stop = VOTERS.splitlines()
    with closing(WalkthroughShell(tmp_path)) as shell:
        assert shell.type(on_free_ports("\n".join([*start, run]))) == ["elected"], shell.errors()
        leader, term = voters_leader(shell.type(on_free_ports(status)))

        shell.type(f"kill -KILL %{list(ports).index(leader) + 1}")
        survivor = next(port for node, port in ports.items() if node != leader)
        run, status = (on_free_ports(command.replace(ports["a"], survivor)) for command in (run, status))
        assert shell.type(run) == ["elected"], shell.errors()
        successor, later_term = voters_leader(shell.type(status))
        first_token, second_token = map(int, re.findall(r"leads with token (\d+)", shell.errors()))
        assert shell.type(f"{stop}; wait; echo stopped") == ["stopped"]
    assert successor != leader
    assert later_term > term
    assert second_token > first_token


@pytest.mark.long
@pytest.mark.timeout(300)
def test_make_demo_runs_on_the_built_in_cluster(tmp_path: Path) -> None:
    """With this Python, so that `make` installs nothing."""
    (command,) = set(re.findall(r"`(make demo)` runs on ", README.read_text()))
    options = [
        "--silent",
        "--old-file=.venv/.core",
        f"BIN={Path(sys.executable).parent}",
        f"ARGS=--json --keep {tmp_path}",
    ]
    environment = os.environ | {"MAKEFLAGS": ""}
    done = subprocess.run(
        [*command.split(), *options], cwd=ROOT, env=environment, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    report = json.loads(done.stdout)
    assert report["clean"]
    assert {failover["kind"] for failover in report["failovers"]} >= {"holder_killed", "raft_leader_killed"}
    assert [node for node in "abc" if any((tmp_path / node).iterdir())] == ["a", "b", "c"], "voters' disks"


def test_each_data_system_has_a_demo() -> None:
    assert [system for system, _ in DEMOS] == list(DEMO_OUTPUT)


@pytest.mark.long
@pytest.mark.timeout(300)
@pytest.mark.parametrize(("system", "command"), DEMOS, ids=[command.split()[2] for _, command in DEMOS])
def test_the_demo_of_a_data_system_survives_its_faults(system: str, command: str, tmp_path: Path) -> None:
    program, *arguments = shlex.split(command)
    done = subprocess.run(
        [Path(sys.executable).with_name(program), *arguments],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    missing = [
        pattern for pattern in DEMO_OUTPUT[system] if not re.search(pattern, done.stdout, re.MULTILINE)
    ]
    assert missing == [], done.stdout
