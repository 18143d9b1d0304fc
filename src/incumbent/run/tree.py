"""The process tree below this process: every descendant, however it was forked, and the proof that none is left.

The calling process must be a *subreaper*: when a descendant's parent ends, the kernel gives the descendant to it. So `setsid` and
double forks hide nothing, and "no child is left" proves that the whole tree is dead.
"""

import ctypes
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from incumbent.system.cgroup import Cgroup
from incumbent.system.helper_call import helper_mark
from incumbent.system.linux import c_library, os, signal
from incumbent.system.process_control import KILL

PR_SET_PDEATHSIG: Final = 1  # linux/prctl.h
PR_SET_CHILD_SUBREAPER: Final = 36
_LIBC: Final = c_library()


def become_subreaper() -> None:
    _prctl(PR_SET_CHILD_SUBREAPER, 1)


def die_with_parent(parent: int, number: int = KILL) -> None:
    """Have the kernel send this process a signal when the thread that forked it ends. Call it after the fork."""
    _prctl(PR_SET_PDEATHSIG, number)
    if os.getppid() != parent:
        os._exit(1)  # the parent died before the line above


def _prctl(option: int, value: int) -> None:
    if _LIBC.prctl(option, ctypes.c_ulong(value), 0, 0, 0) != 0:
        raise OSError(ctypes.get_errno(), "prctl")


def children(pid: int) -> list[int]:
    """The direct children of a process, zombies too."""
    if not Path("/proc/thread-self/children").exists():
        return _children_by_search(pid)
    found: list[int] = []
    with suppress(OSError):  # the process is gone
        for thread in Path(f"/proc/{pid}/task").iterdir():
            with suppress(OSError):  # this thread has ended, and its children are another one's
                found += map(int, (thread / "children").read_text().split())
    return found


def _children_by_search(pid: int) -> list[int]:
    """For kernels that do not list the children of a process."""
    found = []
    # A pattern that names a file of the process raises ProcessLookupError when any process ends meanwhile.
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            # After the name in brackets, which can hold anything, come the state and the parent.
            if int((process / "stat").read_bytes().rpartition(b")")[2].split()[1]) == pid:
                found.append(int(process.name))
    return found


def has_children() -> bool:
    """Whether the calling process has any, zombies too. For a subreaper: whether anything below it lives."""
    try:
        os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
    except ChildProcessError:
        return False
    return True


def descendants(pid: int) -> Iterator[int]:
    for child in children(pid):
        yield child
        yield from descendants(child)


def is_suspended(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].startswith(b" T")
    except OSError:
        return False


def send(pid: int, number: int) -> bool:
    """Send a signal to a process below this one. Returns False if it belongs to another user."""
    try:
        os.kill(pid, number)
    except ProcessLookupError:
        return True
    except PermissionError:
        return False
    return True


def terminate(pid: int) -> None:
    """Ask a process to end. SIGTERM waits in a stopped process, so that is continued."""
    send(pid, signal.SIGTERM)
    send(pid, signal.SIGCONT)


def signal_own_group(pid: int, number: int) -> None:
    """Send a signal to the process group that this process has created, if there is one."""
    with suppress(ProcessLookupError, PermissionError):
        os.killpg(pid, number)


def kill(pids: Iterable[int], cgroup: Cgroup | None) -> None:
    """Kill these processes, and all in the cgroup. Another user's process can only be killed by moving it there."""
    if cgroup is not None:
        cgroup.kill()
    for pid in pids:
        if not send(pid, signal.SIGKILL) and cgroup is not None:
            with suppress(OSError):  # it has exited, or will be reported as a survivor
                cgroup.join(pid)
                cgroup.kill()


def end_orphans(cgroup: Cgroup | None) -> list[int]:
    """Kill the descendants that this process adopted, and reap the dead ones. Returns those that still live.

    The helpers that this process started itself are spared: their environment has a mark (`incumbent.system.helper_call`).
    """
    reap()
    left = [pid for pid in children(os.getpid()) if not _is_helper(pid)]
    kill([below for pid in left for below in (*descendants(pid), pid)], cgroup)
    return left


def reap() -> dict[int, int]:
    """Collect all dead children, as a subreaper or a container's first process must. Returns their wait statuses by pid."""
    # This can take a helper's exit code too, which `subprocess` tolerates.
    statuses = dict[int, int]()
    with suppress(ChildProcessError):
        while True:
            pid, status = os.waitpid(-1, os.WNOHANG)
            if not pid:
                break
            statuses[pid] = status
    return statuses


def _is_helper(pid: int) -> bool:
    try:
        return helper_mark().encode() in Path(f"/proc/{pid}/environ").read_bytes().split(b"\0")
    except OSError:
        return False
