"""Ordinary programs run twice, without and with `incumbent run`. Each difference must be in the manual."""

import os
import re
import signal
import subprocess
import sys
from dataclasses import dataclass, field, replace
from pathlib import Path

import pytest

from tests.run.hosts import PATIENCE_S, as_a_service, until

pytestmark = pytest.mark.slow

MANUAL = Path(__file__).parents[2] / "docs" / "reference" / "run.md"
BASH = "#!/bin/bash\n"
LISTENER = """
import os, signal, sys, time

def record(number, _):
    with open(sys.argv[1], "a") as file:
        print(signal.Signals(number).name, file=file)

for number in (signal.SIGTERM, signal.SIGHUP, signal.SIGINT, signal.SIGUSR1):
    signal.signal(number, record)
open("ready", "w").close()
end = time.monotonic() + float(sys.argv[2])
while not os.path.exists(sys.argv[1]) and time.monotonic() < end:
    time.sleep(0.01)
time.sleep(0.3)  # for a second signal to arrive
"""
"""Writes the signals that it receives to a file. It exits soon after the first, or after so many seconds."""
LISTEN = '"$PYTHON" -S -c "$LISTENER"'
WHEN_READY = "until [ -e ready ]; do sleep 0.01; done"


@dataclass(frozen=True)
class Result:
    code: int
    out: str = ""
    err: str = ""
    files: dict = field(default_factory=dict)


@dataclass(frozen=True)
class Program:
    text: str
    expected: Result  # without incumbent
    wrapper: tuple = ()  # without incumbent
    options: tuple = ("--once-per", "1d")
    signal: int | None = None  # sent to the first process once the file `ready` exists
    differs: dict = field(
        default_factory=dict
    )  # the fields of the result under incumbent; `err` is a pattern
    manual: str = ""  # its words for that difference


PROGRAMS = {
    "pipeline": Program(
        BASH + "set -o pipefail; sort | uniq -c | tr -s ' ' | tee counts; echo note >&2; false | true",
        Result(1, " 1 a\n 2 b\n", "note\n", {"counts": " 1 a\n 2 b\n"}),
        wrapper=("flock", "."),
    ),
    "closed pipe": Program(BASH + 'yes | head -1; echo "${PIPESTATUS[@]}"', Result(0, "y\n141 0\n")),
    "process substitution": Program(
        BASH + "seq 5000 | tee >({ sleep 0.5; gzip | gunzip | wc -l; } > lines) > /dev/null",
        Result(0, files={"lines": "5000\n"}),
        wrapper=("flock", "."),
    ),
    "log of a failing script": Program(
        BASH + "exec > >(sleep 0.5; tee log); echo begun; exit 3",
        Result(3, "begun\n", files={"log": "begun\n"}),
        options=(),
    ),
    "background job": Program(
        BASH + f"{LISTEN} signals 0.3 & {WHEN_READY}; (sleep 0.5; echo sent > mail) &",
        Result(0, files={"mail": "sent\n"}),
    ),
    "detached job that outlasts the time limit": Program(
        BASH + "setsid sh -c 'sleep 1.5; echo sent > mail' &",
        Result(0, files={"mail": "sent\n"}),
        wrapper=("timeout", "1"),
        options=("--time-limit", "1"),
    ),
    "exit trap": Program(
        BASH + "set -e; trap 'echo cleaned' EXIT; (exit 7); echo no", Result(7, "cleaned\n")
    ),
    "trap at the time limit": Program(
        BASH + "trap 'sleep 0.2; echo cleaned > state; exit 1' TERM; { sleep 60; } 2> /dev/null",
        Result(124, files={"state": "cleaned\n"}),
        wrapper=("timeout", "1"),
        options=("--time-limit", "1"),
        differs={"err": "incumbent: e: stopping COMMAND, which has reached its --time-limit of 1 s\n"},
        manual="reports that the limit was reached",
    ),
    "trap that logs and starts a child": Program(
        BASH + "exec > >(trap '' TERM; tee log); trap '(sleep 0.5; echo saved) & exit 1' TERM\n"
        "{ sh -c 'touch ready; exec sleep 60'; } 2> /dev/null",
        Result(1, "saved\n", files={"log": "saved\n"}),
        wrapper=("timeout", "60"),
        signal=signal.SIGTERM,
        differs={"code": 123, "err": r"incumbent: e: COMMAND was told to stop.*\(exit code 1\)\n"},
        manual="A job that was told to stop gets 123",
    ),
    "child of a stopped job": Program(
        BASH + f"{LISTEN} signals 60; echo no",
        Result(-signal.SIGTERM, files={"signals": "SIGTERM\n"}),
        wrapper=("timeout", "60"),
        signal=signal.SIGTERM,
        differs={"code": 123, "err": r"incumbent: e: COMMAND was told to stop.*\(exit code 143\)\n"},
        manual="A job that was told to stop gets 123",
    ),
    "worker of a stopped service": Program(
        BASH + f"trap 'sleep 0.2; kill -HUP $!; wait; exit' TERM; {LISTEN} signals 60 & wait",
        Result(0, files={"signals": "SIGHUP\n"}),
        options=("--restart",),
        signal=signal.SIGTERM,
    ),
    "forwarded signal": Program(
        BASH + f"exec {LISTEN} signals 60", Result(0, files={"signals": "SIGUSR1\n"}), signal=signal.SIGUSR1
    ),
    "daemon": Program(
        BASH + f"{LISTEN} signals 5 & {WHEN_READY}",
        Result(0),
        options=("--stop-grace", "0.7"),
        differs={
            "code": 123,
            "files": {"signals": "SIGTERM\n"},
            "err": r"incumbent: COMMAND of e left process \d+ running.*\n",
        },
        manual="still running after `--stop-grace`",
    ),
    "missing interpreter": Program(
        "#!/no/such/php\n",
        Result(127, err="timeout: failed to run command './program': No such file or directory\n"),
        wrapper=("timeout", "60"),
        differs={"err": "incumbent: the interpreter /no/such/php of .*program was not found.*\n"},
        manual="names the cause",
    ),
    "windows line ends": Program(
        "#!/bin/sh\r\necho on\r\n",
        Result(127, err="timeout: failed to run command './program': No such file or directory\n"),
        wrapper=("timeout", "60"),
        options=("--restart",),
        differs={"err": r"incumbent: .*program has Windows line ends \(CRLF\).*\n"},
        manual="names the cause",
    ),
    "no interpreter line": Program('echo "$#"; umask', Result(0, "0\n0027\n"), wrapper=("flock", ".")),
    "memory score": Program(
        BASH + "echo $(($(cat /proc/self/oom_score_adj) - SCORE))",
        Result(0, "0\n"),
        differs={"out": "100\n"},
        manual="`oom_score_adj` is 100 higher",
    ),
}
ISOLATED = ("process substitution", "trap at the time limit", "child of a stopped job", "daemon")


def run(program, directory, wrapper):
    """Return the result once every process has closed its output."""
    directory.mkdir()
    (directory / "program").write_bytes(program.text.encode())
    (directory / "program").chmod(0o755)
    score = Path("/proc/self/oom_score_adj").read_text().strip()
    with subprocess.Popen(
        [*wrapper, "./program"],
        cwd=directory,
        env={**os.environ, "LC_ALL": "C", "PYTHON": sys.executable, "LISTENER": LISTENER, "SCORE": score},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        umask=0o027,
        preexec_fn=as_a_service,  # noqa: PLW1509
    ) as process:
        try:
            if program.signal is not None:
                until((directory / "ready").exists, "the program is ready")
                process.send_signal(program.signal)
            out, err = process.communicate("b\na\nb\n", timeout=PATIENCE_S)
        finally:
            process.kill()
    files = {
        path.name: path.read_text() for path in directory.iterdir() if path.name not in ("program", "ready")
    }
    return Result(process.returncode, out, err, files)


def under_incumbent(program, tmp_path, *options):
    call = (sys.executable, "-m", "incumbent", "run", "--quiet", "--ttl", "30", *program.options, *options)
    return run(program, tmp_path / "under", (*call, f"local://{tmp_path}/engine", "e", "--"))


def assert_differs_as_listed(program, alone, under):
    assert re.fullmatch(program.differs.get("err", re.escape(alone.err)), under.err)
    assert under == replace(alone, **{**program.differs, "err": under.err})


@pytest.mark.parametrize("name", PROGRAMS)
def test_program_behaves_as_it_does_without_incumbent(name, tmp_path):
    program = PROGRAMS[name]
    alone = run(program, tmp_path / "alone", program.wrapper)
    assert alone == program.expected
    assert_differs_as_listed(program, alone, under_incumbent(program, tmp_path))
    assert bool(program.differs) == bool(program.manual)
    assert program.manual in " ".join(MANUAL.read_text().split())


@pytest.mark.skipif(os.geteuid() != 0, reason="a pid namespace needs root")
@pytest.mark.parametrize("name", ISOLATED)
def test_isolated_program_behaves_like_any_other(name, tmp_path):
    program = PROGRAMS[name]
    assert_differs_as_listed(program, program.expected, under_incumbent(program, tmp_path, "--isolate"))
