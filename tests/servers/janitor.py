"""A background process that cleans up after a test process, even if that is killed with SIGKILL.

Each test process starts its own janitor and sends it tasks through a pipe. When the pipe closes, the janitor
runs the tasks that were not cancelled, newest first. PR_SET_PDEATHSIG can't replace it: that signal is sent when
the starting thread ends, is reset by a change of user, and removes no files.
"""

import ctypes
import json
import os
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any, Final

from tests.servers import family

ROOT: Final = Path(__file__).parents[2]
SEGMENTS: Final = Path("/proc/sysvipc/shm")
IPC_RMID: Final = 0

Cancel = Callable[[], None]

_numbers = count()
_starting = threading.Lock()
_pipe: int | None = None


def start() -> int:
    """Start this process's janitor if necessary, and return the pipe to it."""
    global _pipe  # noqa: PLW0603
    with _starting:
        if _pipe is None:
            read, write = os.pipe()
            command = [sys.executable, "-E", "-S", "-m", __name__]
            quiet = subprocess.DEVNULL
            subprocess.run(
                command, cwd=ROOT, stdin=read, stdout=quiet, stderr=quiet, start_new_session=True, check=True
            )
            os.close(read)
            _pipe = write
        return _pipe


def run_at_exit(*command: str | Path) -> Cancel:
    """Run a command once this process has ended, unless the returned function is called first."""
    return _add("run", *map(str, command))


def kill_at_exit(pid: int, since: float) -> Cancel:
    """Like `run_at_exit`, for a child process that was started at the time `since`, and for its descendants."""
    return _add("kill", pid, _start_ticks(pid), since)


def remove_segments(pid: int, since: float) -> None:
    """Remove the System V shared memory that a dead process had created. A killed PostgreSQL leaves a segment."""
    with suppress(FileNotFoundError):
        heading, *rows = map(str.split, SEGMENTS.read_text().splitlines())
        for row in rows:
            segment = dict(zip(heading, row, strict=False))
            # An older segment belongs to an earlier process with the same pid.
            if int(segment["cpid"]) == pid and int(segment["ctime"]) >= int(since) - 1:
                ctypes.CDLL(None).shmctl(int(segment["shmid"]), IPC_RMID, None)


def _add(*task: object) -> Cancel:
    number = next(_numbers)
    _send(number, *task)
    return partial(_send, number)


def _send(*message: object) -> None:
    os.write(start(), json.dumps(message).encode() + b"\n")


def _leave_to_parent() -> None:
    """A forked child must not keep its parent's janitor waiting."""
    global _pipe, _starting
    if _pipe is not None:
        with suppress(OSError):
            os.close(_pipe)
    _pipe, _starting = None, threading.Lock()


def _start_ticks(pid: int) -> str | None:
    with suppress(OSError):
        return Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()[19].decode()
    return None


def _kill(pid: int, start_ticks: str | None, since: float) -> None:
    # With other ticks it has ended, and the pid may be in use again.
    for each in family.kill(pid) if _start_ticks(pid) == start_ticks else [pid]:
        remove_segments(each, since)


def _run(*command: str) -> None:
    """Try again after a failure, because a dying server may still be using its files."""
    for _ in range(3):
        if subprocess.run(command, check=False).returncode == 0:
            return
        time.sleep(0.2)


def _serve() -> None:
    tasks: dict[int, list[Any]] = {}
    for line in sys.stdin:
        number, *task = json.loads(line)
        if task:
            tasks[number] = task
        else:
            tasks.pop(number, None)
    for verb, *arguments in reversed(tasks.values()):
        with suppress(OSError):
            (_kill if verb == "kill" else _run)(*arguments)


os.register_at_fork(after_in_child=_leave_to_parent)

# The fork detaches the janitor, so that tests don't find it among their children.
if __name__ == "__main__" and os.fork() == 0:
    _serve()
