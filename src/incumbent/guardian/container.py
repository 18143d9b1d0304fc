"""What a process in a container needs to know about the `sidecar`, and the proof that a whole container is dead.

The work of `incumbent run` can outlive its supervisor, so the supervisor's lock doesn't prove that the work has stopped. But when
the first process of a PID namespace exits, the kernel kills all the others, and reports that exit only after they are gone. The
supervisor therefore passes the sidecar a pidfd of that first process, through a socket beside its file.
"""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from incumbent.system import native
from incumbent.system.linux import fcntl, is_linux, os, socket
from incumbent.system.machine_id import FIRST_PID_NAMESPACE
from incumbent.system.process import PID_NAMESPACE
from incumbent.system.siblings import own_users_peer
from incumbent.system.syscalls import pidfd_open

DIRECTORY_VARIABLE: Final = "INCUMBENT_GUARD_DIR"
ADVICE: Final = (
    f"run `incumbent guard DIR` in a sidecar that shares the volume DIR, and set {DIRECTORY_VARIABLE}=DIR"
)
BACKLOG: Final = 8


def in_container() -> bool:
    try:
        return is_linux() and str(PID_NAMESPACE.readlink()) != FIRST_PID_NAMESPACE
    except OSError:
        return False


def guard_directory() -> Path | None:
    """Return the directory that the environment names."""
    text = os.environ.get(DIRECTORY_VARIABLE, "").strip()
    return Path(text).absolute() if text else None


def is_guarded(directory: Path) -> bool:
    """Return whether a sidecar watches the directory and shares its locks with this process. Raises OSError."""
    with opened_directory(directory) as fd:
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
    return False


@contextmanager
def opened_directory(directory: Path) -> Iterator[int]:
    fd = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        yield fd
    finally:
        native.close(fd)


@contextmanager
def offering_proof(path: Path) -> Iterator[None]:
    """Give this user's processes that connect to `path` a pidfd of the container's first process. Raises OSError."""
    loop = asyncio.get_running_loop()

    def answer() -> None:
        with suppress(OSError), listener.accept()[0] as link:  # the sidecar reports a missing response
            if own_users_peer(link) is not None:
                socket.send_fds(link, [b"1"], [first])

    first = pidfd_open(1)
    try:
        with socket.socket(socket.AF_UNIX) as listener:
            with _address(path) as address:
                listener.bind(address)
            listener.listen(BACKLOG)
            listener.setblocking(False)
            loop.add_reader(listener, answer)
            try:
                yield
            finally:
                loop.remove_reader(listener)
    finally:
        native.close(first)


async def fetch_proof(path: Path) -> int:
    """Return a descriptor that becomes readable when the container is dead. The caller closes it. Raises OSError."""
    with socket.socket(socket.AF_UNIX) as link:
        link.setblocking(False)
        with _address(path) as address:
            link.connect(address)
        if own_users_peer(link) is None:
            raise PermissionError(f"another user listens on {path}")
        await readable(link.fileno())
        _, fds, _, _ = socket.recv_fds(link, 1, 1)
    if not fds:
        raise ConnectionError(f"{path} passed no descriptor")
    return int(fds[0])


async def readable(fd: int) -> None:
    loop, ready = asyncio.get_running_loop(), asyncio.Event()
    loop.add_reader(fd, ready.set)
    try:
        await ready.wait()
    finally:
        loop.remove_reader(fd)


@contextmanager
def _address(path: Path) -> Iterator[str]:
    """A socket's address is limited to 107 bytes, and a volume's path can be longer."""
    with opened_directory(path.parent) as fd:
        yield f"/proc/self/fd/{fd}/{path.name}"
