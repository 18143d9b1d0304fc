"""Every command with a wrong, an empty and an unreachable address: an exit code and one plain line, never a traceback."""

import os
import subprocess
import sys
import time
from pathlib import Path

import pytest

from incumbent.cli import main
from incumbent.cli.elections import ELECTION_VERBS
from tests.net.ports import free_addresses

NEEDS_CANDIDATE = {"drain", "undrain", "remove", "anoint", "evict"}
ENGINE_COMMANDS = {
    "doctor": ["doctor", "{url}"],
    "engine bump": ["engine", "bump", "{url}"],
    **{
        verb.name: [
            verb.name,
            "--timeout",
            "0.5",
            "{url}",
            "e",
            *(["a"] if verb.name in NEEDS_CANDIDATE else []),
        ]
        for verb in ELECTION_VERBS
    },
}
CLUSTER_COMMANDS = {
    name: ["cluster", name, "--timeout", "0.5", "--endpoints", "{endpoint}", *more]
    for name, more in {
        "status": [], "digest": [], "add": ["d=127.0.0.1:1"], "replace": ["d=127.0.0.1:1"], "promote": ["d"], "demote": ["d"],
        "remove": ["d"], "transfer": ["d"], "snapshot": ["{file}"],
    }.items()
}  # fmt: skip
WRONG_URLS = (
    "",
    "nowhere",
    "x://y",
    "local://",
    "etcd://",
    "etcd://h:x",
    "redis://h/zero",
    "postgresql://h?x=1",
    "zookeeper://",
    "kubernetes://?kubeconfig=/none",
)


def said_plainly(capsys: pytest.CaptureFixture[str], command: list[str]) -> str:
    """The only line on standard error."""
    try:
        code = main(command)
    except SystemExit as exit_:  # argparse says its usage, too
        code = exit_.code
    out, err = capsys.readouterr()
    assert code == 2, (command, out, err)
    assert "Traceback" not in err
    *_, line = err.splitlines()
    assert line.startswith("incumbent"), err
    return line


@pytest.fixture(autouse=True)
def no_settings(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    for variable in [name for name in os.environ if name.startswith(("INCUMBENT_", "KUBE"))]:
        monkeypatch.delenv(variable)
    monkeypatch.setenv("HOME", str(tmp_path))


@pytest.mark.parametrize("name", ENGINE_COMMANDS)
@pytest.mark.slow
def test_a_wrong_url_is_one_line(capsys: pytest.CaptureFixture[str], name: str) -> None:
    for url in WRONG_URLS:
        said_plainly(capsys, [word.format(url=url) for word in ENGINE_COMMANDS[name]])


@pytest.mark.parametrize("name", CLUSTER_COMMANDS)
def test_a_wrong_endpoint_is_one_line(capsys: pytest.CaptureFixture[str], tmp_path: Path, name: str) -> None:
    for endpoint in ("", "nowhere", ":", "h:x", "h:99999999"):
        said_plainly(
            capsys, [word.format(endpoint=endpoint, file=tmp_path / "f") for word in CLUSTER_COMMANDS[name]]
        )


@pytest.mark.slow
@pytest.mark.parametrize("scheme", ["etcd", "zookeeper", "postgresql", "redis", "cluster"])
def test_a_server_that_is_not_there_is_one_line(capsys: pytest.CaptureFixture[str], scheme: str) -> None:
    host, port = free_addresses("x")["x"]
    option = "" if scheme in ("zookeeper", "cluster") else "?timeout=0.5"
    for command in (ENGINE_COMMANDS[name] for name in ("doctor", "leader", "pause")):
        said_plainly(capsys, [word.format(url=f"{scheme}://{host}:{port}{option}") for word in command])


@pytest.mark.slow
@pytest.mark.timing
@pytest.mark.parametrize("verb", ["leader", "pause"])
def test_the_timeout_bounds_connecting(capsys: pytest.CaptureFixture[str], verb: str) -> None:
    """A client of a cluster looks for a voter for 10 s by itself; the reason is told all the same."""
    host, port = free_addresses("x")["x"]
    began = time.monotonic()
    line = said_plainly(
        capsys, [word.format(url=f"cluster://{host}:{port}") for word in ENGINE_COMMANDS[verb]]
    )
    assert time.monotonic() - began < 5
    assert "not reached within 0.5 s" in line
    assert f"{host}:{port} " in line


def test_files_that_are_not_there(capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    none = str(tmp_path / "none")
    for command in (
        ["check", none],
        ["serve", "--config", none],
        ["cluster", "restore", none, "--node", "a", "--data-dir", none + "d"],
        ["status", f"@{none}", "e"],
    ):
        assert none in said_plainly(capsys, command)


@pytest.mark.slow
def test_a_closed_pipe_and_a_poor_locale_end_no_command_with_a_traceback(tmp_path: Path) -> None:
    environment = os.environ | {
        "LC_ALL": "C",
        "PYTHONUTF8": "0",
        "PYTHONCOERCECLOCALE": "0",
        "PYTHONPATH": "src",
    }
    program = f"{sys.executable} -m incumbent"
    warning = "incumbent: e has no candidates; if the name is wrong, run `incumbent resume` for it\n"
    election = f"local://{tmp_path}/x e"
    for command, stderr in (
        (f"{program} --help | true; exit ${{PIPESTATUS[0]}}", ""),
        (f"{program} simulate --seeds 2 | true; exit ${{PIPESTATUS[0]}}", ""),
        (f"{program} pause --why 'Zoë ☃' {election} && {program} status {election}", warning),
    ):
        done = subprocess.run(
            ["bash", "-c", command], env=environment, capture_output=True, text=True, check=False
        )
        assert done.stderr == stderr
        assert done.returncode in (0, 1, 141), command
