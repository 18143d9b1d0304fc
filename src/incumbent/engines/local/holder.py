"""Identifies the process that holds a session, and proves its death.

Pids are reused, but a pid with its start time is unique within one boot. A process in another pid namespace cannot be checked: there
only the TTL ends its session. A forked child has another pid, so it is not the holder. After exec a process is still the holder.

A wrong proof of death would give two leaders. So only two things count as proof: the kernel says "no such process", or the pid has
another start time. An unreadable start time, as with /proc mounted with hidepid, proves nothing.
"""

from __future__ import annotations

import errno
import os
import select
from dataclasses import dataclass
from pathlib import Path

from incumbent.system.process import process_start_ticks
from incumbent.system.syscalls import has_pidfd, pidfd_open

NAMESPACE = Path("/proc/self/ns/pid")


@dataclass(frozen=True, slots=True)
class HolderProcess:
    pid: int
    start_ticks: int
    namespace: str  # empty = unknown: this process cannot be proven dead
    detectable: bool = True  # False: its death alone must not end its sessions

    @property
    def recorded_namespace(self) -> str:
        """What the sessions of this process say, for others that look whether it is dead."""
        return self.namespace if self.detectable else ""

    @classmethod
    def this_process(cls) -> HolderProcess:
        try:
            namespace = str(NAMESPACE.readlink())
        except OSError:
            namespace = ""
        ticks = process_start_ticks(os.getpid())
        return cls(os.getpid(), ticks or 0, namespace if ticks else "")

    def open_pidfd(self, here: str) -> int | None:
        """A file descriptor that becomes readable when this process dies. The caller closes it.

        `here` is the caller's pid namespace. None: the process cannot be watched from there.
        Raises ProcessLookupError if the process is dead.
        """
        if not self.namespace or self.namespace != here or not has_pidfd():
            return None
        try:
            pidfd = pidfd_open(self.pid)
        except ProcessLookupError:
            raise
        except OSError as error:
            if error.errno in (errno.EINVAL, errno.ENOENT):
                # The number now belongs to a thread of another process, so the holder is dead.
                raise ProcessLookupError(errno.ESRCH, "the pid was reused") from error
            return None  # no free descriptor, or a kernel without pidfd
        ticks = process_start_ticks(
            self.pid
        )  # read after opening: while the pidfd is open, the pid is not reused
        if ticks is not None and ticks != self.start_ticks:
            os.close(pidfd)
            raise ProcessLookupError(errno.ESRCH, "the pid was reused")
        return pidfd

    def is_dead(self, here: str) -> bool:
        """Whether the kernel proves that the process is dead."""
        try:
            pidfd = self.open_pidfd(here)
        except ProcessLookupError:
            return True
        if pidfd is None:
            return False
        try:
            poller = select.poll()
            poller.register(pidfd, select.POLLIN)
            return bool(poller.poll(0))
        finally:
            os.close(pidfd)
