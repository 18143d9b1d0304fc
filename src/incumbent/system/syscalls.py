"""Linux system calls that some builds of Python omit.

A Python that was compiled against old headers, as conda-forge's is, has no `os.pidfd_open` even on a new
kernel. These functions then call the C library. They raise OSError where the system itself lacks the call.
"""

import ctypes
import errno
from typing import Final

from incumbent.system import native
from incumbent.system.linux import is_linux, os, signal
from incumbent.system.shortage import is_shortage

_PIDFD_SEND_SIGNAL: Final = 424
_PIDFD_OPEN: Final = 434
_OTHER_NUMBERS: Final = ("alpha", "ia64", "mips")
"""The architectures on which those two calls have other numbers."""
_MFD_CLOEXEC: Final = 1


def has_pidfd() -> bool:
    """Whether the kernel, and any seccomp filter, allows this process to open a pidfd."""
    try:
        native.close(pidfd_open(os.getpid()))
    except OSError as error:
        return is_shortage(error)
    return True


def pidfd_open(pid: int) -> int:
    if hasattr(os, "pidfd_open"):
        return int(os.pidfd_open(pid))
    return _call("syscall", _PIDFD_OPEN, pid, 0)


def pidfd_send_signal(pidfd: int, number: int) -> None:
    if hasattr(signal, "pidfd_send_signal"):
        signal.pidfd_send_signal(pidfd, number)
    else:
        _call("syscall", _PIDFD_SEND_SIGNAL, pidfd, number, 0, 0)


def memfd_create(name: str) -> int:
    if hasattr(os, "memfd_create"):
        return int(os.memfd_create(name))
    return _call("memfd_create", name.encode(), _MFD_CLOEXEC)


def _call(name: str, *arguments: int | bytes) -> int:
    known = is_linux() and not os.uname().machine.startswith(_OTHER_NUMBERS)
    function = getattr(ctypes.CDLL(None, use_errno=True), name, None) if known else None
    if function is None:
        raise OSError(errno.ENOSYS, os.strerror(errno.ENOSYS))
    result: int = function(*(ctypes.c_long(each) if isinstance(each, int) else each for each in arguments))
    if result < 0:
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))
    return result
