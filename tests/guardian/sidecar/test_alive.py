"""`incumbent guard` never ends the session of a process that may still work."""

import os
import signal
import sys
import time
from pathlib import Path

import pytest

from incumbent.guardian.sidecar import NEVER_HELD
from incumbent.run.tree import descendants
from tests.guardian.sidecar.pod import TTL_S, first_process, leader, until

pytestmark = [pytest.mark.slow, pytest.mark.linux]

GUARDING = "guarding a session"
UNSHARED_LOCKS = """
from incumbent.system.process_lock import ProcessLock
take = ProcessLock.take
ProcessLock.take = lambda path: ((lock := take(path)) and lock.release()) or lock
"""
CLOSES_WHILE_IT_WORKS = f"""
import asyncio, os, threading, incumbent
def work(term, started):
    with term.in_this_thread():
        started.set()
        threading.Event().wait()
async def main():
    async with incumbent.connect(os.environ["INCUMBENT_URL"], ttl={TTL_S}) as cluster:
        async with cluster.election("jobs", fenced=True).campaign() as term:
            threading.Thread(target=work, args=(term, started := threading.Event())).start()
            started.wait()
            while not os.path.exists(os.environ["CLOSE"]):
                await asyncio.sleep(0.01)
asyncio.run(main())  # its end also ends the renewals, and gives up the files
print("closed", flush=True)
"""


def test_a_paused_holder_keeps_its_session_when_the_guard_restarts(pod):
    guard, holder = pod.guard(), pod.start(leader()).says("leading")
    guard.says(GUARDING)
    candidates = pod.candidates()
    holder.send(signal.SIGSTOP)
    pod.stays(candidates)
    guard.kill()
    guard = pod.guard().says(GUARDING)
    pod.stays(candidates)
    holder.kill()
    pod.empties(guard)


def test_a_volume_that_does_not_share_locks_is_reported(pod):
    guard = pod.guard()
    pod.start(leader(before=UNSHARED_LOCKS)).says("leading")
    candidates = pod.candidates()
    guard.says(NEVER_HELD)
    pod.stays(candidates)


@pytest.mark.long
def test_a_death_while_the_guard_was_down_is_left_to_the_ttl(pod):
    pod.start(leader()).says("leading").kill()
    candidates = pod.candidates()
    pod.guard().says(NEVER_HELD)
    until(lambda: not pod.files())
    pod.stays(candidates)


@pytest.mark.long
@pytest.mark.parametrize("change", ["lock", "sessions", "both", "replaced lock", "copy"])
def test_deleted_and_replaced_files_end_nothing(pod, change):
    guard = pod.guard()
    pod.start(leader()).says("leading")
    guard.says(GUARDING)
    candidates = pod.candidates()
    sessions, lock = pod.files()
    if change == "copy":
        for file in (sessions, lock):
            copy = pod.volume / f"copy{file.suffix}"
            copy.touch(0o600)
            copy.write_bytes(file.read_bytes())
    for file in {
        "lock": [lock],
        "sessions": [sessions],
        "both": [sessions, lock],
        "replaced lock": [lock],
    }.get(change, ()):
        file.unlink()
    if change == "replaced lock":
        lock.touch(0o600)
    pod.stays(candidates)
    guard.kill()
    pod.guard()
    pod.stays(candidates, seconds=3)


@pytest.mark.long
def test_a_holder_that_closes_while_its_work_runs_keeps_its_session(pod, tmp_path):
    guard = pod.guard()
    holder = pod.start([sys.executable, "-c", CLOSES_WHILE_IT_WORKS], CLOSE=str(tmp_path / "close"))
    guard.says(GUARDING)
    until(pod.candidates)
    candidates = pod.candidates()
    guard.send(signal.SIGSTOP)  # so that it sees the free lock and the changed file together
    (tmp_path / "close").touch()
    holder.says("closed")
    guard.send(signal.SIGCONT)
    pod.stays(candidates)
    assert not pod.files()


@pytest.mark.long
@pytest.mark.parametrize("winner", ["restart", "guard"])
def test_a_restart_that_races_for_the_lock_keeps_its_session(pod, winner):
    path = pod.volume / "leader"
    program = leader(options=f"resume={str(path)!r}")
    guard, holder = pod.guard(path), pod.start(program, INCUMBENT_GUARD_DIR="").says("leading")
    guard.says(GUARDING)
    restarted = pod.start(
        leader(before="print('ready', flush=True)", options=f"resume={str(path)!r}"), INCUMBENT_GUARD_DIR=""
    )
    restarted.says("ready")  # it now tries the lock for a second
    if winner == "restart":
        guard.send(signal.SIGSTOP)
    holder.kill()
    restarted.says("leading")
    guard.send(signal.SIGCONT)
    candidates = pod.candidates()
    assert len(candidates) == 1
    pod.stays(candidates)
    guard.says(GUARDING, times=2)
    restarted.kill()
    pod.empties(guard)


def test_the_session_of_run_lasts_until_its_whole_container_is_dead(pod):
    """The supervisor and its helpers die together, and a daemon that COMMAND started lives on."""
    command = "setsid sleep 99 & echo LED; wait"
    run = f'"$0" -m incumbent run jobs --ttl={TTL_S} --fenced -- sh -c "$1" & exec sleep 99'
    guard, container = pod.guard(), pod.start(["sh", "-c", run, sys.executable, command]).says("LED")
    guard.says(GUARDING)
    candidates = pod.candidates()
    inside = list(descendants(first_process(container.process.pid)))
    ours = [pid for pid in inside if b"incumbent" in Path(f"/proc/{pid}/cmdline").read_bytes()]
    for number in (signal.SIGSTOP, signal.SIGKILL):
        for pid in ours:
            os.kill(pid, number)
    time.sleep(0.2)
    alive = [Path(f"/proc/{pid}/cmdline").read_bytes() for pid in inside if Path(f"/proc/{pid}").exists()]
    assert b"sleep\x0099\x00" in alive
    pod.stays(candidates)
    container.kill()
    pod.empties(guard)
    until(lambda: not pod.files())
