"""`incumbent run`: the election is free early only when the whole process tree is proven dead. Else the TTL decides."""

import os
import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from incumbent.run.tree import descendants
from incumbent.system.cgroup import Cgroup, own_cgroup
from tests.run.hosts import (
    Hosts,
    beat,
    candidates,
    hosts_in,
    is_alive,
    until,
    until_written,
    watchdog_of,
    without_cgroup,
)
from tests.servers.unprivileged import NOBODY

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(os.geteuid() != 0, reason="cgroups and mounts need root"),
]

LONG = ("--ttl", "600")
"""So that a test which waits for the TTL fails."""
PROVEN_S = 40.0


@pytest.fixture(params=["cgroup", "subreaper"])
def hosts(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Hosts]:
    """With both kinds of proof."""
    with hosts_in(tmp_path, before=without_cgroup() if request.param == "subreaper" else ()) as hosts:
        hosts.kind = request.param
        yield hosts


def lead(hosts: Hosts, *options: str) -> tuple[subprocess.Popen[bytes], int]:
    """A host whose program has left a daemon, and the daemon's pid."""
    pid, beats = hosts.path("pid"), hosts.path("beats")
    script = f'(trap "" TERM; setsid sleep 300 & echo $! > {pid}); "$@"'
    log = hosts.path("log")
    with log.open("w") as file:
        leader = hosts.start(
            "sh", "-c", script, "sh", *beat(beats), options=options, stderr=file, start_new_session=True
        )
    until_written(beats)
    until(lambda: f"a {hosts.kind} holds" in log.read_text(), "the log says which proof there is")
    return leader, int(pid.read_text())


def test_a_killed_supervisor_is_replaced_at_once(hosts: Hosts) -> None:
    """P72: the watchdog ends the tree, and its word frees the election."""
    leader, daemon = lead(hosts, *LONG)
    leader.kill()
    until(lambda: not candidates(hosts), "the election is free", PROVEN_S)
    assert not is_alive(daemon)


def test_supervisor_and_command_killed_together_are_replaced_at_once(hosts: Hosts) -> None:
    """As `kill -9 -GROUP` does. The watchdog is not in that group."""
    leader, daemon = lead(hosts, *LONG)
    os.killpg(leader.pid, signal.SIGKILL)
    until(lambda: not candidates(hosts), "the election is free", PROVEN_S)
    assert not is_alive(daemon)


def test_without_a_watchdog_only_a_cgroup_proves_the_end(hosts: Hosts) -> None:
    """P72: supervisor and watchdog are killed together, and a daemon lives on."""
    leader, daemon = lead(hosts, "--ttl", "10")
    watchdog = watchdog_of(leader.pid)
    os.kill(leader.pid, signal.SIGSTOP)  # so that it does not notice the watchdog's death
    os.kill(watchdog, signal.SIGKILL)
    leader.kill()
    killed_s = time.monotonic()
    if hosts.kind == "cgroup":
        until(lambda: not is_alive(daemon), "the guardian kills the cgroup", 3)
        until(lambda: not candidates(hosts), "the election is free", PROVEN_S)
        return
    time.sleep(1.5)
    assert is_alive(daemon)  # the token alone protects from it
    assert candidates(hosts) == 1 or time.monotonic() - killed_s > 9
    os.kill(daemon, signal.SIGKILL)
    with suppress(ProcessLookupError):  # the shell's other child survives too
        os.kill(int(hosts.path("beats").read_text().split()[1]), signal.SIGKILL)
    until(lambda: not candidates(hosts), "the TTL is over")


def test_a_program_that_changed_its_user_dies_with_its_watchdog(hosts: Hosts) -> None:
    """P72: the change of user clears the signal that the kernel sends when a parent dies."""
    pid = hosts.path("pid")
    change = ("setpriv", f"--reuid={NOBODY}", "--clear-groups")
    leader = hosts.start(
        "sh", "-c", f'echo $$ > {pid}; exec "$@"', "sh", *change, "sleep", "300", options=LONG
    )
    program = int(until_written(pid))
    until(lambda: Path(f"/proc/{program}").stat().st_uid == NOBODY, "it is another user's")
    os.kill(watchdog_of(leader.pid), signal.SIGKILL)
    assert leader.wait(30) == 137
    assert not is_alive(program)
    assert not candidates(hosts)


@contextmanager
def frozen_disk(directory: Path) -> Iterator[Path]:
    """A disk on which a write waits in the kernel, where no signal reaches it."""
    image, mount = directory / "disk", directory / "mount"
    mount.mkdir()
    with image.open("wb") as file:
        file.truncate(32 << 20)
    subprocess.run(("mkfs.ext4", "-q", image), check=True)
    subprocess.run(("mount", "-o", "loop", image, mount), check=True)
    try:
        yield mount
    finally:
        with suppress(subprocess.CalledProcessError):
            subprocess.run(("fsfreeze", "-u", mount), check=True, capture_output=True)
        subprocess.run(("umount", "--lazy", mount), check=True)


def test_a_process_that_no_signal_ends_is_reported_and_never_called_dead(tmp_path: Path) -> None:
    """P72: the lease is renewed as long as it may still write."""
    with hosts_in(tmp_path) as hosts, frozen_disk(tmp_path) as mount:
        log = hosts.path("log")
        script = f"echo $$ > {hosts.path('on')}; read frozen; echo late > {mount}/late"
        with log.open("w") as file:
            leader = hosts.start(
                "sh",
                "-c",
                script,
                options=("--ttl", "2", "--stop-grace", "0.1"),
                stdin=subprocess.PIPE,
                stderr=file,
            )
        with leader.stdin:
            status = Path(f"/proc/{int(until_written(hosts.path('on')))}/status")
            subprocess.run(("fsfreeze", "-f", mount), check=True)
        until(lambda: "(disk sleep)" in status.read_text(), "the write blocks")
        leader.terminate()
        until(lambda: "survived SIGKILL" in log.read_text(), "it is reported")
        time.sleep(3)  # longer than the TTL
        assert candidates(hosts) == 1
        assert leader.poll() is None
        subprocess.run(("fsfreeze", "-u", mount), check=True)
        assert leader.wait(30) in (137, 143)
        assert candidates(hosts) == 0


def test_a_whole_cgroup_that_is_killed_blocks_the_next_job_for_the_ttl(tmp_path: Path) -> None:
    """As when its memory runs out (``memory.oom.group``): the watchdog and the guardian die, too, so nobody proves anything."""
    above = own_cgroup()
    assert above is not None
    cgroup = Cgroup(above / f"incumbent-test-{os.getpid()}")
    cgroup.create()
    inside = ("sh", "-c", 'echo 0 > "$0/cgroup.procs" && exec "$@"', str(cgroup.path))
    with hosts_in(tmp_path, before=inside) as hosts:
        hosts.start(*beat(hosts.path("beats")), options=("--ttl", "10"))
        until_written(hosts.path("beats"))
        cgroup.kill()
        killed_s = time.monotonic()
        until(cgroup.is_empty, "all are dead")
        cgroup.remove()
        hosts.before = ()
        assert candidates(hosts) == 1
        until(lambda: not candidates(hosts), "the TTL is over", 20)
        assert time.monotonic() - killed_s > 6  # the last renewal may have been a third of the TTL ago
        assert hosts.run("true", options=("--wait", "0"))[0] == 0


def test_the_end_of_a_container_proves_nothing(tmp_path: Path) -> None:
    """`incumbent run` is its first process: after a kill the TTL decides, after SIGTERM the election is free at once."""
    container = ("unshare", "--pid", "--time", "--fork", "--kill-child", "--mount-proc")
    with hosts_in(tmp_path, before=container) as hosts:
        for stop in (signal.SIGTERM, signal.SIGKILL):
            hosts.path("beats").unlink(missing_ok=True)
            outer = hosts.start(*beat(hosts.path("beats")), options=("--ttl", "4"))
            until_written(hosts.path("beats"))
            first = next(iter(descendants(outer.pid)))
            os.kill(first, stop)
            assert (outer.wait(30) == 143) == (stop == signal.SIGTERM)
            hosts.before = ()
            until(lambda: not candidates(hosts), "the election is free")
            hosts.before = container
