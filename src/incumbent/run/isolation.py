"""`--isolate`: a pid namespace for COMMAND's tree. When its first process ends, the kernel kills all others in it.

So the tree dies even if supervisor and watchdog are killed together, and without a cgroup. The price: COMMAND sees other process ids,
and a shell has no job control.
"""

import ctypes
from collections.abc import Callable, Iterable
from typing import Final

from incumbent.run.orders import exit_code
from incumbent.run.tree import has_children, reap
from incumbent.system.linux import c_library, os, signal

CLONE_NEWNS: Final = 0x00020000  # linux/sched.h
CLONE_NEWPID: Final = 0x20000000
MS_PRIVATE_ALL: Final = 1 << 18 | 1 << 14  # linux/mount.h: MS_PRIVATE | MS_REC
_LIBC: Final = c_library()


def isolate_children() -> None:
    """The next process that the caller forks is the first of a new pid namespace. Raises OSError without the right to do so."""
    _check(_LIBC.unshare(CLONE_NEWPID))


def become_command(unused: Iterable[int], on_ended: Callable[[int], None]) -> None:
    """Called in the first process of the namespace. Returns in a child of it, which is to execute COMMAND.

    The first process closes the descriptors in `unused`, forwards signals and reaps. It calls `on_ended` with COMMAND's wait
    status, and exits when no other process is left.
    """
    _check(_LIBC.unshare(CLONE_NEWNS))
    _check(_LIBC.mount(None, b"/", None, MS_PRIVATE_ALL, None))
    _check(_LIBC.mount(b"proc", b"/proc", b"proc", 0, None))
    heard = signal.valid_signals()
    signal.pthread_sigmask(signal.SIG_BLOCK, heard)
    command = os.fork()
    if command == 0:
        return
    for fd in unused:
        os.close(fd)
    code: int | None = None
    while True:
        status = reap().get(command)
        if code is None and status is not None:
            code = exit_code(status)
            on_ended(status)
        if code is not None and not has_children():
            os._exit(code)
        info = signal.sigwaitinfo(heard)
        if info.si_signo != signal.SIGCHLD and info.si_code <= 0 and code is None:
            os.kill(command, info.si_signo)  # one of the terminal has reached COMMAND already


def _check(result: int) -> None:
    if result != 0:
        raise OSError(ctypes.get_errno(), "no namespace")
