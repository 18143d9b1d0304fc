"""The tree watchdog, stalled after it has read its orders: it ends a tree only if no renewal came in time."""

from __future__ import annotations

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


@pytest.mark.slow
@pytest.mark.parametrize(("lease", "exit_code"), [("renewed", 0), ("expired", 128 + signal.SIGKILL)])
def test_a_renewal_that_arrives_during_a_stall_counts(lease, exit_code) -> None:
    said = subprocess.check_output([sys.executable, "-c", STALLED, lease], timeout=20)
    assert int(said) == exit_code
