"""`incumbent guard` ends the sessions of a killed container, and removes its files."""

import os
import signal
import sys
import time
from pathlib import Path

import pytest

from tests.guardian.sidecar.pod import TTL_S, Pod, first_process, leader, until
from tests.servers.every import EVERY

pytestmark = [pytest.mark.slow, pytest.mark.linux]

GUARDING = "guarding a session"
MEMORY_LIMIT = 256 << 20
WORKERS = """
import os, signal, incumbent
cluster = incumbent.blocking.connect(os.environ["INCUMBENT_URL"], ttl=40)
cluster.election("jobs").leader()  # the master connects before it forks
for _ in range(3):
    if os.fork() == 0:
        cluster.election("jobs", fenced=True).run(lambda term: signal.pause())
while True:
    os.wait()
"""


def test_a_killed_container_loses_its_session_only_with_a_sidecar(pod):
    unguarded = pod.start(leader(), INCUMBENT_GUARD_DIR="").says("leading")
    guard = pod.guard()
    first = pod.candidates()
    guarded = pod.start(leader())
    guard.says(GUARDING)
    until(lambda: len(pod.candidates()) == 2)
    unguarded.kill()
    guarded.kill()
    until(lambda: pod.candidates() == first and not pod.files(), lambda: guard.output)
    pod.stays(first)
    assert "WARNING" not in guard.output


@pytest.mark.long
@pytest.mark.parametrize("engine", EVERY)
@pytest.mark.parametrize("program", ["library", "run"])
def test_on_every_engine(engine, program, tmp_path):
    ttl = 9 if engine == "zookeeper" else TTL_S  # the most that its server grants
    options = "?detect_death=no" if engine == "local" else ""  # or it wouldn't need the guard
    with EVERY[engine](tmp_path) as url, Pod(url + options, tmp_path) as pod:
        guard = pod.guard()
        if program == "run":
            command = ("sh", "-c", "echo LED; sleep 99")
            holder = pod.incumbent("run", "jobs", f"--ttl={ttl}", "--", *command).says("LED")
        else:
            holder = pod.start(leader(ttl=ttl)).says("leading")
        guard.says(GUARDING)
        first = pod.candidates()
        successor = pod.start(leader(ttl=ttl))
        until(lambda: len(pod.candidates()) == 2)
        assert "leading" not in successor.output
        holder.kill()
        guard.says("ended a session")
        assert not first & pod.candidates()
        successor.says("leading")
        assert "WARNING" not in guard.output


@pytest.mark.long
def test_the_release_delay_passes_first_even_if_the_guard_is_told_to_stop(pod):
    guard, holder = pod.guard(), pod.start(leader(fenced=False)).says("leading")
    guard.says(GUARDING)
    killed_s = time.monotonic()
    holder.kill()
    time.sleep(0.3)
    guard.send(signal.SIGTERM)
    pod.empties(guard)
    assert time.monotonic() - killed_s >= 1
    assert guard.process.wait(10) == 0
    assert not pod.files()


@pytest.mark.long
def test_each_forked_worker_is_guarded_separately(pod):
    guard, server = pod.guard(), pod.start([sys.executable, "-c", WORKERS])
    guard.says(GUARDING, times=3)
    until(lambda: len(pod.candidates()) == 3)
    server.kill()
    pod.empties(guard)
    until(lambda: not pod.files())


@pytest.mark.long
def test_a_resume_file_is_guarded_at_each_restart_and_kept(pod):
    path = pod.volume / "leader"
    guard = pod.guard(path)
    for start in (1, 2):
        holder = pod.start(leader(options=f"resume={str(path)!r}"), INCUMBENT_GUARD_DIR="").says("leading")
        guard.says(GUARDING, times=start)
        holder.kill()
        pod.empties(guard)
    time.sleep(3)
    assert [file.name for file in pod.files()] == ["leader", "leader.lock"]
    assert "WARNING" not in guard.output


@pytest.mark.long
@pytest.mark.timeout(180)
def test_restarts_leave_no_files_descriptors_or_threads(pod):
    def used():
        process = Path(f"/proc/{first_process(guard.process.pid)}")
        return len(list((process / "fd").iterdir())), len(list((process / "task").iterdir()))

    (pod.volume / "notes.lock").write_text("not ours")
    pod.start(leader()).says("leading").kill()  # nobody sees this one die
    guard = pod.guard()
    before, stale = used(), pod.candidates()
    for start in range(1, 31):
        candidate = pod.start(leader())
        guard.says(GUARDING, times=start)
        candidate.send(signal.SIGKILL if start % 3 else signal.SIGTERM)
        candidate.process.wait(10)
    until(lambda: [file.name for file in pod.files()] == ["notes.lock"], pod.files)
    until(lambda: used() == before, used)
    assert pod.candidates() <= stale


@pytest.fixture
def memory_group():
    """A control group below this process's own, with a memory limit."""
    lines = [line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines()]
    own = {controller: path.lstrip("/") for _, controller, path in lines}
    root = Path("/sys/fs/cgroup")
    group = (root / "memory" / own["memory"] if "memory" in own else root / own[""]) / f"test-{os.getpid()}"
    try:
        group.mkdir()
    except OSError as error:
        pytest.skip(f"does not apply: no control group can be created ({error})")
    try:
        limit = group / ("memory.limit_in_bytes" if "memory" in own else "memory.max")
        if not limit.exists():
            pytest.skip("does not apply: this process may not limit the memory of a control group")
        limit.write_text(str(MEMORY_LIMIT))
        for name, value in (("memory.swappiness", "0"), ("memory.swap.max", "0"), ("memory.oom.group", "1")):
            if (group / name).exists():
                (group / name).write_text(value)
        yield group
    finally:
        until(lambda: not (group / "cgroup.procs").read_text())
        group.rmdir()


@pytest.mark.long
def test_an_out_of_memory_kill(memory_group, pod):
    work = f"signal.sigwait([signal.SIGUSR1]); data = b'x' * {2 * MEMORY_LIMIT}; signal.pause()"
    before = "signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])"
    join = ["sh", "-c", 'echo $$ > "$0" && exec "$@"', str(memory_group / "cgroup.procs")]
    guard, holder = pod.guard(), pod.start(leader(before=before, work=work), outside=join).says("leading")
    guard.says(GUARDING)
    holder.send(signal.SIGUSR1)
    pod.empties(guard)
    events = next(
        path for name in ("memory.oom_control", "memory.events") if (path := memory_group / name).exists()
    )
    assert int(dict(line.split() for line in events.read_text().splitlines())["oom_kill"]) >= 1
