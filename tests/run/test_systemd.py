"""The unit file of examples/run, under a systemd of its own."""

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from incumbent.system.cgroup import Cgroup, own_cgroup
from tests.run.hosts import until, until_written

UNIT = Path(__file__).parent.parent.parent / "examples" / "run" / "scheduler.service"
SYSTEMD = Path("/lib/systemd/systemd")
BOOT = """
echo $$ > "$1/cgroup.procs"
exec unshare --cgroup --mount --pid --fork --kill-child --mount-proc sh -c '
    mount -t tmpfs none /run && mkdir -p /run/systemd/system
    "$0" --user --unit=scheduler.service &
    manager=$!
    while read -r line; do systemctl --user $line; echo "done $line"; done
    kill -9 $manager' "$2"
"""
"""A systemd for one user, in namespaces of its own; then it carries out the lines of standard input."""


class Manager:
    def __init__(self, process: subprocess.Popen[str]) -> None:
        self._process = process

    def ask(self, command: str) -> str:
        """The output of ``systemctl COMMAND``."""
        assert self._process.stdin
        assert self._process.stdout
        self._process.stdin.write(f"{command}\n")
        self._process.stdin.flush()
        lines = []
        while (line := self._process.stdout.readline().strip()) != f"done {command}":
            assert line or self._process.poll() is None, lines
            lines.append(line)
        return "\n".join(lines)


@pytest.fixture
def manager(tmp_path: Path) -> Iterator[Manager]:
    """It runs the unit as it is shipped, with a program of this test."""
    app = tmp_path / "scheduler"
    app.write_text(
        f"#!/bin/sh\necho $$ > {tmp_path}/on\ngrep ^0:: /proc/self/cgroup > {tmp_path}/cgroup\nexec sleep 300\n"
    )
    app.chmod(0o755)
    (tmp_path / "env").write_text(f"INCUMBENT_URL=local://{tmp_path}/elections\n")
    unit = UNIT.read_text()
    for shown, real in (
        ("/etc/incumbent/scheduler.env", f"{tmp_path}/env"),
        ("/opt/incumbent/bin/incumbent", f"{sys.executable} -m incumbent"),
        ("/opt/app/scheduler", str(app)),
    ):
        assert shown in unit
        unit = unit.replace(shown, real)
    units = tmp_path / "home" / ".config" / "systemd" / "user"
    units.mkdir(parents=True)
    (units / "scheduler.service").write_text(unit)
    above = own_cgroup()
    assert above is not None
    cgroup = Cgroup(above / f"incumbent-test-{os.getpid()}")
    cgroup.create()
    (tmp_path / "run").mkdir(mode=0o700)
    settings = {**os.environ, "HOME": str(tmp_path / "home"), "XDG_RUNTIME_DIR": str(tmp_path / "run")}
    process = subprocess.Popen(
        ["sh", "-c", BOOT, "sh", cgroup.path, SYSTEMD],
        env=settings, text=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL,
    )  # fmt: skip
    try:
        yield Manager(process)
    finally:
        cgroup.kill()
        process.communicate(timeout=30)  # closes the pipes, too
        until(cgroup.is_empty, "everything has ended")
        cgroup.remove()


@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0 or not SYSTEMD.exists(), reason="needs root, and systemd's files")
def test_the_unit_is_ready_leads_in_a_cgroup_and_stops_in_order(manager: Manager, tmp_path: Path) -> None:
    until_written(tmp_path / "on")
    until(lambda: "SubState=running" in manager.ask("show scheduler -p SubState"), "it is ready")
    until(lambda: "leads with token" in manager.ask("show scheduler -p StatusText"), "it reports its term")
    assert "scheduler.service/incumbent-" in until_written(tmp_path / "cgroup")
    manager.ask("stop scheduler")
    assert manager.ask("show scheduler -p SubState -p Result").splitlines() == [
        "Result=success",
        "SubState=dead",
    ]
