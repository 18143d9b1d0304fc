"""`incumbent run` for a user without rights: no cgroup, and no power over the processes of others."""

import os
import shutil
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest

import incumbent
from tests.run.hosts import Hosts, hosts_in, is_alive
from tests.servers.unprivileged import NOBODY, Home, python

pytestmark = [pytest.mark.slow, pytest.mark.skipif(os.geteuid() != 0, reason="needs root")]


@pytest.fixture
def hosts() -> Iterator[Hosts]:
    home = Home("run")
    for package in (incumbent, msgspec):
        source = Path(str(package.__file__)).parent
        shutil.copytree(source, home.path / "packages" / source.name)
    user = ("setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups")
    try:
        with hosts_in(home.path, before=(*user, "env", f"PYTHONPATH={home.path / 'packages'}")) as hosts:
            hosts.python = python()
            yield hosts
    finally:
        home.remove()


def test_a_daemon_falls_without_a_cgroup(hosts: Hosts) -> None:
    """P72: its user may not make one."""
    pid = hosts.path("pid")
    script = f'trap "" TERM; (setsid sleep 300 & echo $! > {pid}); id -u; exit 6'
    code, out, err = hosts.run("sh", "-c", script, options=("--stop-grace", "0.5"))
    assert (code, out) == (6, f"{NOBODY}\n")
    assert "a subreaper holds its process tree" in err
    assert not is_alive(int(pid.read_text()))


def test_a_command_of_another_user_is_refused(hosts: Hosts) -> None:
    """As `sudo`: no signal of this user would end it."""
    program = hosts.path("program")
    shutil.copy("/bin/sleep", program)
    program.chmod(0o4755)
    code, _, err = hosts.run(str(program), "1")
    assert code == 125
    assert "runs as another user" in err
