"""Lets the children of one parent process find each other, through abstract Unix sockets. Linux only.

Any user can bind or connect to such a name, so both sides ask the kernel who the other one is.
"""

from __future__ import annotations

import hashlib
import struct
import sys
from pathlib import Path
from typing import Final

from incumbent.system.linux import os, socket

BACKLOG: Final = 128
_NAMESPACES: Final = ("cgroup", "ipc", "mnt", "net", "pid", "time", "user", "uts")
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
    facts = (links, rights, root.st_dev, root.st_ino, cgroup, code, sorted(os.environ.items()))
    return hashlib.sha256(ascii(facts).encode()).digest()


def listen_as(name: str) -> socket.socket | None:
    """None if a sibling has the name."""
    listener = socket.socket(socket.AF_UNIX)
    try:
        listener.bind(_address(name))
        listener.listen(BACKLOG)
    except OSError:
        listener.close()
        return None
    return listener


def connect_to(name: str) -> socket.socket | None:
    """A non-blocking connection. None unless another process of this user has the name."""
    link = socket.socket(socket.AF_UNIX)
    link.setblocking(False)
    if link.connect_ex(_address(name)) == 0 and own_users_peer(link) not in (None, os.getpid()):
        return link
    link.close()
    return None


def own_users_peer(link: socket.socket) -> int | None:
    """The pid at the other end. None if that process belongs to another user."""
    pid, uid, _ = _CREDENTIALS.unpack(
        link.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
    )
    return int(pid) if uid == os.geteuid() else None


def _address(name: str) -> str:
    """Every user can list these, so they do not depend on the values of environment variables."""
    shape = sorted((variable, len(value)) for variable, value in os.environ.items())
    family = hashlib.sha256(ascii((os.geteuid(), os.getppid(), sys.executable, shape)).encode()).hexdigest()[
        :16
    ]
    return f"\0incumbent-{family}-{name}"
