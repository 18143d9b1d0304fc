"""local:// in programs that fork: every process has locks of its own, or is refused."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.engines.programs import run

QUIET_FORK = ("-W", "ignore:This process:DeprecationWarning")
"""From 3.12 on, Python warns when a process with threads forks."""
DAEMON = """
import os, sys, time, incumbent
before = incumbent.blocking.connect(sys.argv[1], ttl=30.0)
before.__enter__().election("e").leader()
if os.fork():
    os._exit(0)  # as a daemon's first process does
with incumbent.blocking.connect(sys.argv[1], ttl=4.0) as cluster, cluster.election("e").campaign() as term:
    print("leads", flush=True)
    sys.stdin.readline()
    deadline_ns = term._term_state.deadline_ns
    while term.is_valid and term._term_state.deadline_ns == deadline_ns:  # until the next renewal
        time.sleep(0.01)
    print("valid", term.is_valid, term.reason, flush=True)
    os._exit(0)
"""
# A plain fork() from C skips our hooks too, but can also hang or crash the interpreter, whose locks it doesn't reset.
FORKED_WITHOUT_HOOKS = """
import asyncio, concurrent.futures.thread, os, sys
os.register_at_fork = lambda **hooks: None
import incumbent
before = incumbent.blocking.connect(sys.argv[1], ttl=30.0)
before.__enter__().election("e").leader()
if os.fork():
    os._exit(os.waitstatus_to_exitcode(os.wait()[1]))
try:
    incumbent.blocking.connect(sys.argv[1], ttl=30.0).__enter__()
except incumbent.errors.Unsupported as error:
    print("refused:", error, flush=True)
os._exit(0)
"""
FORKS_UNDER_LOAD = """
import os, sys, threading, incumbent
with incumbent.blocking.connect(sys.argv[1], ttl=30.0) as cluster, cluster.election("e").campaign() as term:
    for _ in range(30):
        if os.fork() == 0:
            os._exit(0)
        os.wait()
        cluster.election("e").leader()
    print("valid", term.is_valid, term.reason, flush=True)
"""


@pytest.mark.slow
def test_a_leader_whose_parent_had_the_directory_open_keeps_its_locks(tmp_path: Path) -> None:
    """It connected anew after the fork, as documented. Another process that closes the database must not take itself for the last."""
    url = f"local://{tmp_path}/x"
    pipe = subprocess.PIPE
    command = [sys.executable, *QUIET_FORK, "-c", DAEMON, url]
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=subprocess.STDOUT, text=True) as daemon:
        assert daemon.stdin is not None
        assert daemon.stdout is not None
        assert daemon.stdout.readline() == "leads\n"
        looked = subprocess.run(
            [sys.executable, "-m", "incumbent", "status", url, "e"],
            capture_output=True,
            text=True,
            check=False,
        )
        assert looked.returncode == 0, looked.stderr
        daemon.stdin.write("\n")
        daemon.stdin.flush()
        assert daemon.stdout.read() == "valid True None\n"


@pytest.mark.slow
def test_a_fork_that_python_does_not_know_of_is_refused(tmp_path: Path) -> None:
    code, said = run(FORKED_WITHOUT_HOOKS, f"local://{tmp_path}/x")
    assert code == 0
    assert "lazy-apps" in said


@pytest.mark.slow
def test_a_leader_that_forks_goes_on(tmp_path: Path) -> None:
    assert run(FORKS_UNDER_LOAD, f"local://{tmp_path}/x", python=QUIET_FORK) == (0, "valid True None\n")
