"""Lets the children of one parent process find each other, through abstract Unix sockets. Linux only.

Any user can bind or connect to such a name, so both sides ask the kernel who the other one is.
"""

import hashlib
import struct
import sys
from contextlib import suppress
from pathlib import Path
from typing import Final

from incumbent.system.linux import os, socket
from incumbent.system.process import process_start_ticks

BACKLOG: Final = 128
_NAMESPACES: Final = ("cgroup", "ipc", "mnt", "net", "pid", "time", "user", "uts")
_OF_ONE_JOB: Final = ("RQ_JOB_ID",)
"""Variables that a worker changes for each job, and that mean nothing to a helper."""
_CREDENTIALS: Final = struct.Struct("iII")  # pid, uid, gid


def surroundings() -> bytes:
    """A digest that is equal for processes whose helpers would have the same code, rights, files and environment.

    It depends on secrets in the environment, so only give it to this user. Raises OSError.
    """
    # By name, because a process that has dropped its privileges may not list this directory.
    links = [str(path.readlink()) for kind in _NAMESPACES if (path := Path("/proc/self/ns", kind)).exists()]
    status = Path("/proc/self/status").read_bytes().splitlines()
    rights = [line for line in status if line.startswith((b"Uid", b"Gid", b"Groups", b"Cap", b"Seccomp"))]
    root, cgroup = Path("/").stat(), Path("/proc/self/cgroup").read_bytes()
    code = (
        sys.executable,
        [str(Path(path).absolute()) for path in sys.path if path],
        Path(__file__).stat().st_ctime_ns,
    )
    variables = sorted(item for item in os.environ.items() if item[0] not in _OF_ONE_JOB)
    facts = (links, rights, root.st_dev, root.st_ino, cgroup, code, variables)
    return hashlib.sha256(ascii(facts).encode()).digest()


def forking_parent() -> tuple[int, int] | None:
    """The pid and start time of the parent, if this process is a fork of it and not another program."""
    pid = os.getppid()
    with suppress(OSError):  # the vector has random addresses, which only exec changes
        if Path(f"/proc/{pid}/auxv").read_bytes() == Path("/proc/self/auxv").read_bytes():
            return pid, process_start_ticks(pid) or 0
    return None


def has_zombie_sibling() -> bool:
    """Whether the parent has a dead child that it hasn't waited for."""
    for pid in filter(str.isdecimal, os.listdir("/proc")):
        with suppress(OSError):
            if (
                Path(f"/proc/{pid}/stat")
                .read_bytes()
                .rpartition(b")")[2]
                .startswith(b" Z %d " % os.getppid())
            ):
                return True
    return False


def listen_as(name: str, parent: tuple[int, int] | None = None) -> socket.socket | None:
    """None if a sibling has the name. With `parent`, all its children share the name, whatever their environment."""
    listener = socket.socket(socket.AF_UNIX)
    try:
        listener.bind(_address(name, parent))
        listener.listen(BACKLOG)
    except OSError:
        listener.close()
        return None
    return listener


def connect_to(name: str, parent: tuple[int, int] | None = None) -> socket.socket | None:
    """A non-blocking connection. None unless another process of this user has the name."""
    link = socket.socket(socket.AF_UNIX)
    link.setblocking(False)
    if link.connect_ex(_address(name, parent)) == 0 and own_users_peer(link) not in (None, os.getpid()):
        return link
    link.close()
    return None


def own_users_peer(link: socket.socket) -> int | None:
    """The pid at the other end. None if that process belongs to another user."""
    pid, uid, _ = _CREDENTIALS.unpack(
        link.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
    )
    return int(pid) if uid == os.geteuid() else None


def _address(name: str, parent: tuple[int, int] | None) -> str:
    """Every user can list these, so they do not depend on the values of environment variables."""
    shape = sorted((variable, len(value)) for variable, value in os.environ.items())
    facts = (os.geteuid(), *(parent or (os.getppid(), sys.executable, shape)))
    family = hashlib.sha256(ascii(facts).encode()).hexdigest()[:16]
    return f"\0incumbent-{family}-{name}"
