"""A program under `incumbent run` can read the memory and CPU limits of its cgroup, and can still be killed."""

import os
import platform
import shlex
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from incumbent.system.cgroup import has_limits
from tests.run.hosts import hosts_in, is_alive, until, until_written, watchdog_of
from tests.servers.packages import NotAvailable, debian
from tests.servers.unprivileged import NOBODY

KERNEL = "user-mode-linux"
DEFAULTS = {"memory.max": "max\n", "cpu.max": "max 100000\n", "cpu.weight": "100\n", "cpuset.cpus": "\n"}
WITH_LIMITS = (
    "import runpy, sys; from incumbent.run import launcher; launcher.has_limits = lambda _: True; "
    "del sys.argv[1:4]; runpy.run_module('incumbent', run_name='__main__')"
)
"""Runs ``python -m incumbent …`` as in a cgroup with limits. Many machines have no controllers on cgroups of version 2."""
WITHOUT_KILL = ("setpriv", "--bounding-set=-kill")
"""Root then can't signal another user's processes, like a user whose script calls sudo."""
GUEST = """#!/bin/bash
export PATH=/usr/bin:/bin TMPDIR=/run PYTHONPATH={path}
mount -t proc none /proc; mount -t sysfs none /sys; mount -t cgroup2 none /sys/fs/cgroup; mount -t tmpfs none /run
echo +memory +cpu > /sys/fs/cgroup/cgroup.subtree_control
show='echo "SEEN $0 $(cat /sys/fs/cgroup$(sed -n s/^0:://p /proc/self/cgroup)/$1 2>&1)"'
for limit in memory.max=300M cpu.max=90000 pids.max=; do
    file=${{limit%=*}}
    mkdir /sys/fs/cgroup/unit-$file; cd /sys/fs/cgroup/unit-$file
    [ -z "${{limit#*=}}" ] || echo "${{limit#*=}}" > $file
    echo $$ > cgroup.procs; cd /
    [ $file != pids.max ] || show='echo "SEEN $0 $(grep -c incumbent- /proc/self/cgroup)"'
    sh -c "$show" alone $file
    {python} -m incumbent run --quiet --fenced --ttl 60 local:///run/engine e -- sh -c "$show" under $file
done
{python} -c 'import ctypes; ctypes.CDLL(None).reboot(0x4321FEDC)'
"""


@pytest.mark.parametrize(
    ("changed", "expected"),
    [
        ({}, False),
        ({"pids.max": "4915\n"}, False),  # systemd sets this for every unit
        ({"memory.max": "314572800\n"}, True),
        ({"memory.high": "314572800\n"}, True),
        ({"cpu.max": "50000 100000\n"}, True),
        ({"cpu.weight": "20\n"}, True),
        ({"cpuset.cpus": "0-1\n"}, True),
    ],
)
def test_cgroup_has_limits_only_for_memory_or_cpu(changed, expected, tmp_path):
    for name, text in (DEFAULTS | changed).items():
        (tmp_path / name).write_text(text)
    assert has_limits(tmp_path) == expected


@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0, reason="cgroups need root")
@pytest.mark.parametrize("killed", ["supervisor", "watchdog"])
def test_another_users_process_is_killed_although_the_program_stays_in_its_cgroup(killed, tmp_path):
    """P72: the process is moved into the tree's cgroup only to be killed."""
    script = f"setpriv --reuid={NOBODY} --clear-groups sleep 300 & echo $! > pid; wait"
    with hosts_in(tmp_path, before=(*WITHOUT_KILL, sys.executable, "-c", WITH_LIMITS)) as hosts:
        leader = hosts.start("sh", "-c", script, options=("--ttl", "60"), cwd=tmp_path)
        pid = int(until_written(hosts.path("pid")))
        try:
            until(lambda: Path(f"/proc/{pid}").stat().st_uid == NOBODY, "it is another user's")
            assert Path(f"/proc/{pid}/cgroup").read_text() == Path("/proc/self/cgroup").read_text()
            os.kill(leader.pid if killed == "supervisor" else watchdog_of(leader.pid), signal.SIGKILL)
            until(lambda: not is_alive(pid), "it is dead", within_s=10)
            leader.wait(30)
        finally:
            if is_alive(pid):
                os.kill(pid, signal.SIGKILL)


@pytest.mark.long
def test_program_reads_the_same_limits_as_alone_on_a_kernel_with_controllers(tmp_path):
    """User-mode Linux boots on this machine's files. Without limits, the program still gets a cgroup of its own."""
    if platform.machine() != "x86_64":
        raise NotAvailable("User-mode Linux does not apply to this processor")
    path = os.pathsep.join(str(Path(each).absolute()) for each in sys.path)
    init = tmp_path / "init"
    init.write_text(GUEST.format(path=shlex.quote(path), python=shlex.quote(sys.executable)))
    init.chmod(0o755)
    boot = (
        f"mem=512M root=/dev/root rootfstype=hostfs rootflags=/ ro quiet con=null con0=null,fd:1 init={init}"
    )
    guest = subprocess.run(
        [debian(KERNEL) / "usr/bin/linux.uml", f"uml_dir={tmp_path}", *boot.split()],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=240,
        start_new_session=True,
        check=False,
    )
    seen = [line.removeprefix("SEEN ") for line in guest.stdout.splitlines() if line.startswith("SEEN ")]
    limits = [f"{who} {limit}" for limit in (300 << 20, "90000 100000") for who in ("alone", "under")]
    assert seen == [*limits, "alone 0", "under 1"], guest.stdout
