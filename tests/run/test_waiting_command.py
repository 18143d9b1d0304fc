"""The process that becomes COMMAND, before it does."""

import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.run.hosts import until

DIES_AT_THE_FORK = """
import os, signal, sys, time
from incumbent.run.orders import TreePlan
from incumbent.run.waiting_command import WaitingCommand

fork, parent = os.fork, os.getpid()
def fork_and_die():
    pid = fork()
    if pid:
        print(pid, flush=True)
        os.kill(parent, signal.SIGKILL)
    while os.getppid() == parent:
        time.sleep(0.001)
    return pid
os.fork = fork_and_die
plan = TreePlan(id=1, supervisor=parent, supervisor_ticks=0, name="", command=["touch", sys.argv[1]], environment=dict(os.environ),
                cgroup="", grace_ns=0, stop_grace_ns=0)
proof, channel = os.pipe()
WaitingCommand(plan, None, proof_fd=proof, channel_fd=channel, restored=(), ignored=())
"""


@pytest.mark.slow
def test_a_parent_that_dies_during_the_fork_leaves_no_child(tmp_path: Path) -> None:
    """P72: the kernel's signal for the parent's death was not ordered yet."""
    call = [sys.executable, "-c", DIES_AT_THE_FORK, str(tmp_path / "ran")]
    done = subprocess.run(call, stdout=subprocess.PIPE, text=True, check=False, timeout=30)
    assert done.returncode == -signal.SIGKILL
    child = int(done.stdout)
    until(lambda: not Path(f"/proc/{child}").exists(), "the child has ended")
    assert not (tmp_path / "ran").exists()
