"""A server that is many processes, stopped and killed as one, as a machine would be."""

import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path


def _parents() -> Iterator[tuple[int, int]]:
    """The pid of each process, and that of its parent."""
    if sys.platform != "linux":
        numbers = list(map(int, subprocess.check_output(["ps", "-A", "-o", "pid=", "-o", "ppid="]).split()))
        yield from zip(numbers[::2], numbers[1::2], strict=True)
        return
    for path in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # it ended meanwhile
            yield int(path.name), int((path / "stat").read_bytes().rpartition(b")")[2].split()[1])


def family(pid: int) -> list[int]:
    """`pid` and all that descend from it. PostgreSQL's children each have a session of their own, so a group will not do."""
    children: dict[int, list[int]] = {}
    for child, parent in _parents():
        children.setdefault(parent, []).append(child)
    found, unseen = list[int](), [pid]
    while unseen:
        found.append(unseen.pop())
        unseen += children.get(found[-1], ())
    return found


def stop(pid: int) -> None:
    """Parents first, and again until nobody is new, so that none is born meanwhile."""
    stopped = set[int]()
    while new := [one for one in family(pid) if one not in stopped]:
        _send(new, signal.SIGSTOP)
        stopped.update(new)


def pause(pid: int) -> None:
    """Stop one child process, and wait for all its threads, so that none acts or is in the middle of a write."""

    def runs(thread: Path) -> bool:
        with suppress(OSError):  # it has ended
            return (thread / "stat").read_text().rpartition(")")[2].split()[0] not in "TZX"
        return False

    os.kill(pid, signal.SIGSTOP)
    while sys.platform == "linux" and any(map(runs, Path(f"/proc/{pid}/task").iterdir())):
        time.sleep(0.0001)


def go_on(pid: int) -> None:
    _send(family(pid), signal.SIGCONT)


def kill(pid: int) -> list[int]:
    """All at one moment: nobody lives to notice that its parent died, and to tidy up. Returns their pids."""
    stop(pid)
    _send(killed := family(pid), signal.SIGKILL)
    return killed


def _send(pids: list[int], number: signal.Signals) -> None:
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, number)
