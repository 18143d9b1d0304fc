"""Proves that a process has died.

A wrong proof would give two leaders, so only the kernel's word counts. When a pid is reused, a watch may report
the death too late, but never too early.
"""

import asyncio
import errno
import os
import sys
from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import Final

from incumbent.errors import Unsupported
from incumbent.system import linux, native
from incumbent.system.process import process_start_ticks
from incumbent.system.syscalls import pidfd_open

POLL_S: Final = 0.05
LAUNCHD_PID: Final = 1
"""The process that adopts orphans on macOS."""


class ProcessWatch(ABC):
    """One process. The owner must call `close`."""

    _timer: asyncio.TimerHandle | None = None

    @abstractmethod
    def is_dead(self) -> bool: ...

    def call_on_death(self, callback: Callable[[], object]) -> None:
        """Call it once, on the running loop."""

        def look() -> None:
            if self.is_dead():
                callback()
            else:
                self._timer = loop.call_later(POLL_S, look)

        loop = asyncio.get_running_loop()
        self._timer = loop.call_later(0, look)

    def close(self) -> None:
        if self._timer is not None:
            self._timer.cancel()


class PidfdWatch(ProcessWatch):
    """For Linux. It owns the descriptor, which becomes readable at the death."""

    def __init__(self, pidfd: int) -> None:
        self._pidfd = pidfd
        self._loop: asyncio.AbstractEventLoop | None = None

    def is_dead(self) -> bool:
        poller = native.original("select", "poll")()
        poller.register(self._pidfd, linux.select.POLLIN)
        return bool(poller.poll(0))

    def call_on_death(self, callback: Callable[[], object]) -> None:
        def on_readable() -> None:
            loop.remove_reader(self._pidfd)  # it stays readable
            callback()

        loop = self._loop = asyncio.get_running_loop()
        loop.add_reader(self._pidfd, on_readable)

    def close(self) -> None:
        if self._loop is not None:
            self._loop.remove_reader(self._pidfd)
        native.close(self._pidfd)


class PosixWatch(ProcessWatch):
    """For macOS. A dead process keeps its pid until its parent has waited for it, so only its children notice earlier."""

    def __init__(self, pid: int) -> None:
        self._pid = pid
        self._is_parent = os.getppid() == pid != LAUNCHD_PID

    def is_dead(self) -> bool:
        # Not just any new parent: a debugger that attaches becomes the parent too.
        if self._is_parent and os.getppid() == LAUNCHD_PID:
            return True
        try:
            os.kill(self._pid, 0)
        except OSError as error:
            return error.errno == errno.ESRCH
        return False


if sys.platform == "win32":
    from incumbent.system import windows

    class HandleWatch(ProcessWatch):
        """For Windows."""

        def __init__(self, pid: int) -> None:
            self._handle = windows.open_process(pid)

        def is_dead(self) -> bool:
            return windows.has_exited(self._handle)

        def close(self) -> None:
            super().close()
            windows.close_handle(self._handle)


def watch_process(pid: int, start_ticks: int) -> ProcessWatch:
    """Watch a process of this pid namespace.

    Raises ProcessLookupError if its pid is free or reused, and Unsupported if its death cannot be proven.
    """
    try:
        watch = _open(pid)
    except ProcessLookupError:
        raise
    except OSError as error:
        raise Unsupported(f"the death of process {pid} cannot be proven: {error}") from error
    # Read after opening, because from then on the watch cannot refer to another process. None proves nothing.
    ticks = process_start_ticks(pid)
    if ticks is not None and ticks != start_ticks:
        watch.close()
        raise ProcessLookupError(errno.ESRCH, "the pid was reused")
    return watch


def _open(pid: int) -> ProcessWatch:
    if sys.platform == "win32":
        return HandleWatch(pid)
    elif sys.platform == "darwin":
        return PosixWatch(pid)
    else:
        try:
            return PidfdWatch(pidfd_open(pid))
        except OSError as error:
            if error.errno in (errno.EINVAL, errno.ENOENT):  # the number now belongs to a thread
                raise ProcessLookupError(errno.ESRCH, "the pid was reused") from error
            raise
