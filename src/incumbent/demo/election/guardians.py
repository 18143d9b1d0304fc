"""Ends the guardians of the demo's workers. A guardian outlives its worker, so the demo must end it separately."""

import os
import select
from collections.abc import Collection
from itertools import chain
from types import TracebackType

from incumbent.run.tree import children
from incumbent.system.process_control import KILL
from incumbent.system.syscalls import has_pidfd, pidfd_open, pidfd_send_signal


class GuardianProcesses:
    """The present children of some processes, to be killed after their parents. Kept as pidfds, because the kernel may reuse a pid."""

    def __init__(self, parents: Collection[int]) -> None:
        self._pidfds: list[int] = []
        self.add(parents)

    def add(self, parents: Collection[int]) -> None:
        """Remember the children of processes that are about to be killed, and forget those that have ended."""
        for pidfd in select.select(self._pidfds, [], [], 0)[0] if self._pidfds else []:
            self._pidfds.remove(pidfd)
            os.close(pidfd)
        for pid in chain.from_iterable(map(children, parents)) if has_pidfd() else []:
            try:
                pidfd = pidfd_open(pid)
            except OSError:
                continue  # it is dead
            self._pidfds.append(pidfd)

    def __enter__(self) -> GuardianProcesses:
        return self

    def __exit__(
        self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None
    ) -> None:
        while self._pidfds:
            os.close(self._pidfds.pop())

    def kill(self) -> None:
        for pidfd in self._pidfds:
            try:
                pidfd_send_signal(pidfd, KILL)
            except ProcessLookupError:
                continue  # it is dead
