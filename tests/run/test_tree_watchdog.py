"""The tree watchdog and its supervisor read each other's messages, also when one of them stalls."""

import signal
import subprocess
import sys

import pytest

STALLED = """
import os, socket, sys
from incumbent.run import watchdog
from incumbent.run.orders import MESSAGE, TreeOrder, TreePlan, TreeReport
from incumbent.system.syscalls import pidfd_open

NS = 1_000_000_000
now_ns = 0
watchdog._now_ns = lambda: now_ns
supervisor, channel = socket.socketpair(type=socket.SOCK_SEQPACKET)
channel.setblocking(False)

class Stalled(watchdog.TreeWatchdog):
    def _obey(self):
        global now_ns
        more = super()._obey()
        if now_ns == 0:
            if sys.argv[1] == "renewed":
                supervisor.send(MESSAGE.pack(TreeOrder.HOLD, 60 * NS))
            now_ns = 2 * NS
        return more

supervisor.send(MESSAGE.pack(TreeOrder.HOLD, NS))
supervisor.send(MESSAGE.pack(TreeOrder.START, 1))
plan = TreePlan(id=1, supervisor=os.getpid(), supervisor_ticks=0, name="", command=["sleep", "1"],
                environment=dict(os.environ), cgroup="", grace_ns=0, stop_grace_ns=0)
Stalled(plan, channel, os.pipe()[1], pidfd_open(os.getpid())).run()
while (report := MESSAGE.unpack(supervisor.recv(MESSAGE.size)))[0] != TreeReport.DEAD:
    pass
print(report[1])
"""
LATE_RENEWAL = """
import os, runpy, select
from incumbent.run.command_tree import CommandTree
from incumbent.run.orders import MESSAGE

start = CommandTree.start

def start_and_stall(tree, token):
    start(tree, token)
    select.select([tree._channel], [], [])
    tree._on_report(*MESSAGE.unpack(tree._channel.recv(MESSAGE.size)))  # STARTED
    select.select([tree._channel], [], [])  # DEAD is queued, so the watchdog reads no more orders
    tree.hold(2**62)
    os.waitid(os.P_PID, tree._watchdog.pid, os.WEXITED | os.WNOWAIT)

CommandTree.start = start_and_stall
runpy.run_module("incumbent", run_name="__main__")
"""
LATE_REPORT = """
import os, socket, sys
from incumbent.run.orders import MESSAGE, TreeOrder, TreePlan
from incumbent.run.watchdog import TreeWatchdog
from incumbent.system.syscalls import pidfd_open

supervisor, channel = socket.socketpair(type=socket.SOCK_SEQPACKET)
channel.setblocking(False)
os.register_at_fork(after_in_child=supervisor.close)

class Unheard(TreeWatchdog):
    def _report(self, report, value):
        super()._report(report, value)
        if sys.argv[1] == "dismissed":
            supervisor.send(MESSAGE.pack(TreeOrder.CLOSE, 0))
        supervisor.close()

plan = TreePlan(id=1, supervisor=os.getpid(), supervisor_ticks=0, name="", command=["true"],
                environment=dict(os.environ), cgroup="", grace_ns=0, stop_grace_ns=0, leftover=sys.argv[2])
Unheard(plan, channel, os.pipe()[1], pidfd_open(os.getpid())).run()
"""


@pytest.mark.slow
@pytest.mark.parametrize(("lease", "exit_code"), [("renewed", 0), ("expired", 128 + signal.SIGKILL)])
def test_a_renewal_that_arrives_during_a_stall_counts(lease, exit_code) -> None:
    said = subprocess.check_output([sys.executable, "-c", STALLED, lease], timeout=20)
    assert int(said) == exit_code


@pytest.mark.slow
@pytest.mark.parametrize("exit_code", [0, 7])
def test_run_keeps_the_exit_code_if_the_watchdog_exits_with_an_unread_renewal(exit_code, tmp_path):
    arguments = ["run", f"local://{tmp_path}", "job", "--", "sh", "-c", f"exit {exit_code}"]
    done = subprocess.run(
        [sys.executable, "-c", LATE_RENEWAL, *arguments],
        capture_output=True,
        text=True,
        timeout=30,
        check=False,
    )
    assert done.returncode == exit_code, done.stderr
    assert "was killed" not in done.stderr


@pytest.mark.slow
@pytest.mark.parametrize(("ending", "is_kept"), [("dismissed", True), ("orphaned", False)])
def test_a_watchdog_with_an_unread_report_removes_only_a_dead_supervisors_files(ending, is_kept, tmp_path):
    directory = tmp_path / "token"
    directory.mkdir()
    subprocess.run([sys.executable, "-c", LATE_REPORT, ending, directory], timeout=30, check=True)
    assert directory.exists() == is_kept
